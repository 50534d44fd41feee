//! Carries an action about a subject to all shards that may hold its data.

use crate::job::Cluster;
use crate::{Coverage, Message};
use futures_util::future::join_all;
use privacy::{Action, Answer, Binary, Request, Target};

/// Shards that are asked at once.
pub const CONCURRENT_SHARDS: usize = 32;
/// Rules that a certificate names. It counts the others.
const RULES_NAMED_MAX: usize = 16;

/// Sends one request to a shard.
///
/// # Errors
/// A phrase that names the shard and says why it gave no answer.
pub async fn ask(cluster: &impl Cluster, target: &Target, subject: &str, action: Action) -> Result<Answer, String> {
    let message = Message::Subject(Request { target: target.clone(), subject: subject.to_owned(), action });
    let answer = cluster.ask(target.shard, message.encode()).await;
    let answer = answer.and_then(|json| serde_json::from_slice(&json).map_err(|_| "a malformed answer".to_owned()));
    answer.map_err(|why| format!("shard {} of namespace {}: {why}", target.shard, target.namespace))
}

/// Runs an action on every page of every target. Returns the sum of their counts, and why some could not finish.
pub(crate) async fn apply(
    cluster: &impl Cluster,
    targets: &[Target],
    subject: &str,
    action: fn(Option<Binary>) -> Action,
) -> (u64, Vec<String>) {
    let (mut total, mut failures) = (0, Vec::new());
    for some in targets.chunks(CONCURRENT_SHARDS) {
        let running = Vec::from_iter(some.iter().map(|target| all_pages(cluster, target, subject, action)));
        for (count, failure) in join_all(running).await {
            total += count;
            failures.extend(failure);
        }
    }
    (total, failures)
}

async fn all_pages(
    cluster: &impl Cluster,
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

/// What a deletion from these targets covers.
pub(crate) fn coverage(targets: &[Target]) -> Coverage {
    let mut covered = Vec::new();
    for Target { namespace, patterns, .. } in targets.chunk_by(|a, b| a.namespace == b.namespace).map(|all| &all[0]) {
        covered.extend(patterns.iter().map(|pattern| format!("Keys that match {pattern} in namespace {namespace}.")));
    }
    if covered.len() > RULES_NAMED_MAX {
        let more = covered.drain(RULES_NAMED_MAX..).count();
        covered.push(format!("Keys that match the cluster's {more} other privacy rules."));
    }
    covered.push("The subject's sessions and tagged keys, in all namespaces.".to_owned());
    let tagged = "What backups stored of a tagged key while it had no tag, or while a rule gave it to another subject.";
    Coverage { covered, not_covered: vec![tagged.to_owned()] }
}
