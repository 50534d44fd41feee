//! The arguments of `polder quota`, and the limits that `polder namespace set` shares with it.

use super::values;
use crate::clock::millis;
use api::UpdateQuota;
use clap::{ArgGroup, Args, Subcommand, ValueEnum};
use server::config::{parse_duration, parse_size};

/// The flags of `LimitArgs`.
pub const LIMIT_FLAGS: [&str; 8] =
    ["rate", "burst", "bandwidth", "connections", "script_time", "storage", "cache", "weight"];

#[derive(Subcommand, Debug)]
pub enum QuotaCommand {
    /// List every limit and its use (the default)
    List,
    /// Change a quota; omitted limits keep their values, and `none` removes one
    #[command(group = ArgGroup::new("change").required(true).multiple(true).args(LIMIT_FLAGS))]
    Set {
        /// Whose quota it is
        kind: HolderKind,
        /// The namespace or the user
        name: String,
        #[command(flatten)]
        limits: LimitArgs,
    },
    /// Remove all limits of a namespace or a user
    Remove {
        /// Whose quota it is
        kind: HolderKind,
        /// The namespace or the user
        name: String,
    },
    /// Turn fair shares on or off; they slow heavy tenants down while lighter ones wait
    FairShares {
        /// Whether they apply
        state: Switch,
    },
}

#[derive(ValueEnum, Clone, Copy, Debug)]
pub enum HolderKind {
    /// All users of a namespace together
    Namespace,
    /// One user, in all namespaces together
    User,
}

#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
pub enum Switch {
    /// Share the cluster by weight under overload
    On,
    /// Serve requests in order of arrival
    Off,
}

/// A limit, or `None` for `none`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limit(pub Option<u64>);

#[derive(Args, Debug)]
pub struct LimitArgs {
    /// Requests per second, on all nodes together
    #[arg(long, value_name = "N", value_parser = count, allow_hyphen_values = true)]
    rate: Option<Limit>,
    /// Requests that may arrive at once after a pause [default: one second of the rate]
    #[arg(long, value_name = "N", value_parser = count, allow_hyphen_values = true)]
    burst: Option<Limit>,
    /// Bytes per second, received and sent together, such as 10MB
    #[arg(long, value_name = "SIZE", value_parser = size, allow_hyphen_values = true)]
    bandwidth: Option<Limit>,
    /// Open connections, on all nodes together
    #[arg(long, value_name = "N", value_parser = count, allow_hyphen_values = true)]
    connections: Option<Limit>,
    /// Time that scripts may run in each second, such as 200ms
    #[arg(long, value_name = "DURATION", value_parser = time, allow_hyphen_values = true)]
    script_time: Option<Limit>,
    /// Logical size of a namespace's keys and values, such as 10GiB
    #[arg(long, value_name = "SIZE", value_parser = size, allow_hyphen_values = true)]
    storage: Option<Limit>,
    /// A namespace's own part of each node's value cache, such as 20%
    #[arg(long, value_name = "PERCENT", value_parser = percent, allow_hyphen_values = true)]
    cache: Option<Limit>,
    /// Relative share of the cluster under overload [default: 1]
    #[arg(long, value_name = "N", value_parser = count, allow_hyphen_values = true)]
    weight: Option<Limit>,
}

impl LimitArgs {
    /// The request for the named limits.
    pub fn request(&self) -> UpdateQuota {
        let value = |limit: Option<Limit>| limit.map(|Limit(value)| value);
        UpdateQuota {
            rate: value(self.rate),
            burst: value(self.burst),
            bandwidth: value(self.bandwidth),
            connections: value(self.connections),
            script_time: value(self.script_time),
            storage: value(self.storage),
            cache: value(self.cache),
            weight: value(self.weight),
        }
    }
}

/// Reads `none`, or an amount above zero that may end with `/s`.
fn limit(text: &str, amount: impl FnOnce(&str) -> Result<u64, String>) -> Result<Limit, String> {
    let text = text.trim();
    if ["none", "unlimited", "off"].iter().any(|word| text.eq_ignore_ascii_case(word)) {
        return Ok(Limit(None));
    }
    if text.starts_with('-') {
        return Err("a limit cannot be negative; `none` removes it".to_owned());
    }
    match amount(text.strip_suffix("/s").unwrap_or(text).trim_end())? {
        0 => Err("a limit is at least 1; `none` removes it".to_owned()),
        amount => Ok(Limit(Some(amount))),
    }
}

fn count(text: &str) -> Result<Limit, String> {
    limit(text, values::count)
}

fn percent(text: &str) -> Result<Limit, String> {
    limit(text, |text| {
        text.trim_end_matches(['%', ' ']).parse().map_err(|_| "write a percentage such as 20%".to_owned())
    })
}

/// A size, a size per second, or `none`.
pub fn size(text: &str) -> Result<Limit, String> {
    limit(text, |text| {
        values::warn_of_missing_unit(text);
        parse_size(text).map_err(|why| format!("it {why}"))
    })
}

fn time(text: &str) -> Result<Limit, String> {
    limit(text, |text| parse_duration(text).map(millis).map_err(|why| format!("it {why}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_read_as_people_write_them() {
        let read = [count("20k"), count(" 20_000/s"), size("20 kB/s"), time("20s"), percent("20 %"), count("None")];
        let wanted = [Some(20_000), Some(20_000), Some(20_000), Some(20_000), Some(20), None];
        assert_eq!(read, wanted.map(|limit| Ok(Limit(limit))));
        for (refused, cause) in [(count("-5"), "negative"), (size("0"), "at least 1"), (count("1,5"), "whole number")] {
            assert!(refused.as_ref().is_err_and(|why| why.contains(cause)), "{refused:?}");
        }
    }
}
