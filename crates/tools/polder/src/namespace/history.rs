//! The preview of `--history` and `--revisions`, whose lower values compact an etcd namespace's past.

use crate::admin::{Failure, Output};
use crate::cli::HistoryArgs;
use crate::clock::millis;
use crate::confirm::{Confirmation, Preview, in_words};
use crate::table::counted;
use api::Client;
use serde_json::json;
use server::EtcdLimits;

/// How much history is kept; `None` is no limit.
#[derive(Clone, Copy)]
struct Limits {
    history_ms: Option<u64>,
    revisions: Option<u64>,
}

impl Limits {
    /// These limits after a change, in which zero stands for none.
    fn with(self, history_ms: Option<u64>, revisions: Option<u64>) -> Limits {
        let [history_ms, revisions] =
            [history_ms.or(self.history_ms), revisions.or(self.revisions)].map(|limit| limit.filter(|it| *it > 0));
        Limits { history_ms, revisions }
    }

    fn is_below(self, other: Limits) -> bool {
        let is_lower = |own: Option<u64>, other: Option<u64>| own.unwrap_or(u64::MAX) < other.unwrap_or(u64::MAX);
        is_lower(self.history_ms, other.history_ms) || is_lower(self.revisions, other.revisions)
    }

    fn describe(self) -> String {
        let age = self.history_ms.map(|ms| in_words(ms.div_ceil(1_000)));
        let limits = Vec::from_iter(age.into_iter().chain(self.revisions.map(|count| counted(count, "revision"))));
        if limits.is_empty() { "all".to_owned() } else { format!("at most {}", limits.join(" and ")) }
    }
}

/// Asks before the etcd namespace that clients call `keyspace` keeps less. Returns the output of a dry run.
pub fn confirm(
    client: &Client,
    keyspace: &str,
    args: HistoryArgs,
    confirmation: Confirmation,
) -> Result<Option<Output>, Failure> {
    confirmation.check_with(client, "Shorten its history?", |client| {
        let (map, defaults) = (client.map()?, EtcdLimits::default());
        let own = map.keyspace(keyspace).map_err(|refusal| api::Error::from(&refusal))?.1.retention;
        let defaults = Limits { history_ms: defaults.keep_history.map(millis), revisions: defaults.keep_revisions };
        let before = defaults.with(own.history_ms, own.revisions);
        let after = before.with(args.ms(), args.revisions);
        let (shortens, was, will_be) = (after.is_below(before), before.describe(), after.describe());
        let loss = if shortens {
            "Older revisions are compacted, and cannot be read or watched any more. Current keys stay."
        } else {
            "No further revisions are compacted."
        };
        let text = format!("{keyspace} keeps {was} of its history, and would keep {will_be}.\n{loss}\n");
        let fields = json!({ "history_ms": after.history_ms, "revisions": after.revisions, "shortens": shortens });
        Ok(Preview::new(text, fields, shortens))
    })
}
