//! The layout of keys and values. Values are JSON. Keys begin with a zero byte, like those of the other layers.
//!
//! ```text
//!   \0metering/settings                       CostSettings
//!   \0metering/enabled                        exists while metering is on
//!   \0metering/writer/ID                      Cursor: the writer's last batch
//!   \0metering/journal/ID/SEQUENCE            [UsageRecord]: a batch that is not folded yet
//!   \0metering/folded                         rewritten by every fold
//!   \0metering/hour/START_MS/NAMESPACE/USER   Usage
//!   \0metering/day/START_MS/NAMESPACE/USER    Usage
//! ```

use crate::{Account, Period, UsageRecord};
use layer::{Error, KeyValue, Span};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::ops::Range;

pub const SETTINGS: &str = "\0metering/settings";
pub const ENABLED: &str = "\0metering/enabled";
pub const WRITERS: &str = "\0metering/writer/";
pub const JOURNAL: &str = "\0metering/journal/";
pub const FOLDED: &str = "\0metering/folded";

/// How far one writer has come.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct Cursor {
    /// The number of its last batch; 0 before the first.
    pub sequence: u64,
    /// Its wall clock at that time.
    pub written_ms: u64,
}

pub fn writer(id: u128) -> String {
    format!("{WRITERS}{id:032x}")
}

pub fn batch(id: u128, sequence: u64) -> String {
    format!("{JOURNAL}{id:032x}/{sequence:020}")
}

fn period_prefix(period: Period, start_ms: u64) -> String {
    let name = match period {
        Period::Hour => "hour",
        Period::Day => "day",
    };
    format!("\0metering/{name}/{start_ms:020}/")
}

/// The record that covers a time.
pub fn record(period: Period, time_ms: u64, account: &Account) -> String {
    format!("{}{}/{}", period_prefix(period, period.start_ms(time_ms)), account.namespace, account.user)
}

/// The records that start within these times.
pub fn records(period: Period, times_ms: &Range<u64>) -> Span {
    Span::between(period_prefix(period, times_ms.start), period_prefix(period, times_ms.end))
}

pub fn decode_record(entry: &KeyValue) -> Result<UsageRecord, Error> {
    // A namespace's name has no slash, and a user's may.
    let parse = || {
        let mut parts = str::from_utf8(&entry.key).ok()?.splitn(5, '/').skip(2);
        Some((parts.next()?.parse().ok()?, Account::new(parts.next()?, parts.next()?)))
    };
    let (start_ms, account) = parse().ok_or_else(|| malformed(entry, "the key names no account"))?;
    Ok(UsageRecord { start_ms, account, usage: decode(entry)? })
}

pub fn decode<T: DeserializeOwned>(entry: &KeyValue) -> Result<T, Error> {
    serde_json::from_slice(&entry.value).map_err(|error| malformed(entry, &error.to_string()))
}

pub fn encode(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("numbers, strings and lists always have a JSON form")
}

fn malformed(entry: &KeyValue, why: &str) -> Error {
    Error::Malformed(format!("{}: {why}", stdx::escape(&entry.key)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Usage;

    #[test]
    fn golden_record_and_batch() {
        let (account, usage) = (Account::new("shop", "oidc/ann"), Usage { requests: 7, ..Usage::default() });
        let key = record(Period::Hour, 7_300_000, &account);
        assert_eq!(key, "\0metering/hour/00000000000007200000/shop/oidc/ann");
        let value = r#"{"requests":7,"refused":0,"cpu_ns":0,"bytes_in":0,"bytes_out":0,"bytes_between_zones":0,"storage_kib_seconds":0}"#;
        let stored = decode_record(&KeyValue { key: key.into(), value: value.into(), ..KeyValue::default() }).unwrap();
        assert_eq!(stored, UsageRecord { start_ms: 7_200_000, account, usage });
        let batch = format!(r#"[{{"start_ms":7200000,"namespace":"shop","user":"oidc/ann","usage":{value}}}]"#);
        assert_eq!(encode(&[stored]), batch.as_bytes());
    }
}
