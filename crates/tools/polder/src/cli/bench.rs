//! The flags of `polder bench`. Their limits are checked by `bench::Plan`.

use super::ConnectionArgs;
use super::values::{byte_count, count, seconds};
use clap::{Args, ValueEnum};
use std::time::Duration;

const WORKLOAD: &str = "Workload";
const LOAD: &str = "Load";

const EXAMPLES: &str = "Examples:
  polder bench
  polder bench --workload get --pipeline 16
  polder bench --workload set --rate 5k --duration 1m
  polder bench --protocol etcd --profile staging --json

It writes only keys with a random prefix of its own, and deletes them at the end, also after Ctrl-C.

Exit codes: 0 measured · 4 requests failed, or the rate was not sustained · 130 interrupted · 1 nothing was measured, or keys were left behind · 2 mistake in the command line";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES, allow_negative_numbers = true)]
pub struct BenchArgs {
    /// Nodes to send the load to, as host:port or URL, separated by commas [default: the nodes that --http lists]
    #[arg(long, value_name = "ADDR", value_delimiter = ',')]
    pub to: Vec<String>,
    /// Which port of the nodes to measure
    #[arg(long, value_enum, default_value_t = BenchProtocol::Redis)]
    pub protocol: BenchProtocol,
    /// The namespace to use; without it, the one that the port and the login select
    #[arg(long, value_name = "NAME")]
    pub namespace: Option<String>,
    /// Print the report as JSON
    #[arg(long)]
    pub json: bool,

    /// The requests to send; before any reads, all keys are loaded
    #[arg(long, short = 'w', value_enum, ignore_case = true, default_value_t = BenchWorkload::Mixed, help_heading = WORKLOAD)]
    pub workload: BenchWorkload,
    /// The share of reads in the mixed workload [default: 50]
    #[arg(long, value_name = "PERCENT", value_parser = percent, help_heading = WORKLOAD)]
    pub reads: Option<u64>,
    /// Distinct keys, chosen uniformly
    #[arg(long, value_name = "N", default_value = "10k", value_parser = count, help_heading = WORKLOAD)]
    pub keys: u64,
    /// The size of each value, such as 128 or 4KiB
    #[arg(long, value_name = "SIZE", default_value = "128", value_parser = byte_count, help_heading = WORKLOAD)]
    pub value_size: u64,
    /// The start of every key; a random run ID follows it
    #[arg(long, value_name = "TEXT", default_value = "polder-bench:", help_heading = WORKLOAD)]
    pub prefix: String,
    /// Run even in a namespace where the benchmark's keys can evict others
    #[arg(long, help_heading = WORKLOAD)]
    pub allow_eviction: bool,

    /// Concurrent clients
    #[arg(long, short = 'c', value_name = "N", default_value = "50", value_parser = count, help_heading = LOAD)]
    pub clients: u64,
    /// Requests that each client may have in flight
    #[arg(long, short = 'P', value_name = "N", default_value = "1", value_parser = count, help_heading = LOAD)]
    pub pipeline: u64,
    /// Send this many requests per second in total, and measure latency from the scheduled send time [default: as fast as replies come]
    #[arg(long, value_name = "N", value_parser = count, help_heading = LOAD)]
    pub rate: Option<u64>,
    /// How long to measure
    #[arg(long, alias = "seconds", value_name = "DURATION", default_value = "10s", value_parser = seconds, help_heading = LOAD)]
    pub duration: Duration,
    /// How long the load runs before it is measured
    #[arg(long, alias = "warm-up", value_name = "DURATION", default_value = "2s", value_parser = seconds, help_heading = LOAD)]
    pub warmup: Duration,
    /// Count a request as failed after this long without a reply
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = seconds, help_heading = LOAD)]
    pub timeout: Duration,
    /// Threads of the load generator [default: half the cores, at most 4]
    #[arg(long, value_name = "N", value_parser = count, help_heading = LOAD)]
    pub threads: Option<u64>,

    #[command(flatten)]
    pub connection: ConnectionArgs,
}

#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
pub enum BenchProtocol {
    #[value(alias = "standalone")]
    Redis,
    #[value(alias = "cluster", alias = "sharded")]
    RedisCluster,
    Etcd,
}

#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
pub enum BenchWorkload {
    #[value(alias = "put")]
    Set,
    Get,
    #[value(alias = "mix")]
    Mixed,
}

fn percent(text: &str) -> Result<u64, String> {
    text.trim().trim_end_matches('%').parse().map_err(|_| "write a whole number from 0 to 100".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_times_are_read_as_people_write_them() {
        assert_eq!(["7", "20k", "1M", "10_000"].map(|text| count(text).unwrap()), [7, 20_000, 1_000_000, 10_000]);
        assert!(["", "k", "-1", "1.5", "5m"].iter().all(|text| count(text).is_err()));
        assert_eq!(["0", "0.5", "2m"].map(|text| seconds(text).unwrap().as_millis()), [0, 500, 120_000]);
        assert_eq!(percent("90%"), Ok(90));
    }
}
