# A Sidekiq job that fails at its first attempt, so that Sidekiq keeps it in its sorted set of retries.
require "digest"
require "sidekiq"

Sidekiq.options[:average_scheduled_poll_interval] = 1

class Checksum
  include Sidekiq::Worker
  sidekiq_retry_in { 1 }

  def perform(text)
    raise "the first attempt fails" if Sidekiq.redis { |redis| redis.incr("attempts") } == 1

    Sidekiq.redis { |redis| redis.set("checksum", Digest::SHA256.hexdigest(text)) }
  end
end

# A job that counts its runs.
class Tally
  include Sidekiq::Worker

  # Pushes jobs until standard input ends, and prints their number.
  def self.drive
    pushed = 0
    perform_async(pushed += 1) until IO.select([$stdin], nil, nil, 0.02)
    puts pushed
  end

  def perform(number)
    Sidekiq.redis { |redis| redis.hincrby("tally", number, 1) }
  end
end
