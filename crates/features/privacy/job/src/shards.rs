//! Carries an action about a subject to all shards that may hold its data.

use crate::Leaders;
use erasure::Message;
use futures_util::future::join_all;
use privacy::{Action, Answer, Binary, Request, Target};
use std::collections::BTreeMap;

/// Shards that are asked at once.
pub const CONCURRENT_SHARDS: usize = 32;

/// Sends one request to a shard.
///
/// # Errors
/// A phrase that names the shard and says why it gave no answer.
pub async fn ask(cluster: &impl Leaders, target: &Target, subject: &str, action: Action) -> Result<Answer, String> {
    let message = Message::Subject(Request { target: target.clone(), subject: subject.to_owned(), action });
    let answer = cluster.ask(target.shard, message.encode()).await;
    let answer = answer.and_then(|json| serde_json::from_slice(&json).map_err(|_| "a malformed answer".to_owned()));
    let site = target.site.as_ref().map_or_else(String::new, |site| format!(" at site {site}"));
    answer.map_err(|why| format!("shard {} of namespace {}{site}: {why}", target.shard, target.namespace))
}

/// Runs an action on every page of every target. Returns the counts that are not 0 by namespace, and why some could not finish.
pub(crate) async fn apply(
    cluster: &impl Leaders,
    targets: &[Target],
    subject: &str,
    action: fn(Option<Binary>) -> Action,
) -> (BTreeMap<String, u64>, Vec<String>) {
    let (mut counts, mut failures) = (BTreeMap::new(), Vec::new());
    for some in targets.chunks(CONCURRENT_SHARDS) {
        let running = Vec::from_iter(some.iter().map(|target| all_pages(cluster, target, subject, action)));
        for ((count, failure), target) in join_all(running).await.into_iter().zip(some) {
            if count > 0 {
                *counts.entry(target.namespace.clone()).or_default() += count;
            }
            failures.extend(failure);
        }
    }
    (counts, failures)
}

async fn all_pages(
    cluster: &impl Leaders,
    target: &Target,
    subject: &str,
    action: fn(Option<Binary>) -> Action,
) -> (u64, Option<String>) {
    let (mut total, mut from) = (0, None);
    loop {
        match ask(cluster, target, subject, action(from)).await {
            Ok(Answer { count, next: None, .. }) => return (total + count, None),
            Ok(Answer { count, next, .. }) => (total, from) = (total + count, next),
            Err(why) => return (total, Some(why)),
        }
    }
}
