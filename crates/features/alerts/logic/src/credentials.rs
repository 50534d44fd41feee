//! The rules on master keys and client certificates, and their inputs.

use crate::Facts;
use crate::evaluate::{DAY_SECONDS, Verdict, listed};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use stdx::escape;

/// What one node knows about credentials.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Credentials {
    /// What failed in its latest trial of the master keys.
    pub master_key_problem: Option<String>,
    /// The users that have shown it a certificate.
    pub users: BTreeMap<String, UserCertificates>,
}

/// The seconds that a user's certificates have left.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct UserCertificates {
    /// The most, among those that the user has shown.
    pub newest: u64,
    /// The least, among those of open connections.
    pub connected: Option<u64>,
}

pub(crate) fn master_key_failing(node: u64, facts: &Facts, _: f64) -> Verdict {
    let problem = facts.credentials.master_key_problem.as_ref();
    problem
        .map_or(Verdict::Clear, |why| Verdict::Holds(format!("A master key failed its trial on node {node}: {why}.")))
}

/// A user is named until some node has seen a later certificate, and no connection uses the expiring one.
pub(crate) fn expiring_users(facts: &BTreeMap<u64, &Facts>, threshold_days: f64) -> Verdict {
    let mut users: BTreeMap<&String, (u64, u64)> = BTreeMap::new();
    for (user, seen) in facts.values().flat_map(|facts| &facts.credentials.users) {
        let (newest, connected) = users.entry(user).or_insert((0, u64::MAX));
        (*newest, *connected) = (seen.newest.max(*newest), seen.connected.unwrap_or(u64::MAX).min(*connected));
    }
    let left = users.into_iter().map(|(user, (newest, connected))| (newest.min(connected), user));
    let mut expiring: Vec<_> = left.filter(|(seconds, _)| *seconds as f64 <= threshold_days * DAY_SECONDS).collect();
    if expiring.is_empty() {
        return Verdict::Clear;
    }
    expiring.sort_unstable();
    let named = expiring.into_iter().map(|(seconds, user)| match seconds {
        0 => format!("{} (expired)", escape(user)),
        _ => format!("{} (in {:.1} days)", escape(user), seconds as f64 / DAY_SECONDS),
    });
    Verdict::Holds(format!("Client certificates expire: {}.", listed(named)))
}
