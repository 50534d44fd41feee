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
