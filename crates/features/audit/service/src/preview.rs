//! The records that a change of the retention would remove. Like retention, the count goes by whole blocks.

use crate::routes::{damaged, read};
use api::{AuditPolicy, AuditRemoval, Error, UpdateAuditPolicy};
use audit::{Cursor, Page};
use cluster::{AdminCommand, AuditChange};
use host::control::namespaces::catch_up;
use host::{Node, clock};
use std::time::Duration;
use stdx::WallMs;

/// Counting ends after this time, well before a client gives up.
const COUNT_TIME: Duration = Duration::from_secs(5);

pub async fn of_policy(node: &Node, request: UpdateAuditPolicy) -> Result<AuditRemoval, Error> {
    let (UpdateAuditPolicy { enabled, max_age_ms, max_bytes }, map) = (request, catch_up(node).await);
    let command = AdminCommand::Audit { change: AuditChange::Set { enabled, max_age_ms, max_bytes } };
    let after = map.after(&command).map_err(|refusal| Error::from(&refusal))?;
    let policy = AuditPolicy::from(after.as_ref().map_or(&map.audit, |after| &after.audit));
    let shortens = policy.max_age_ms < map.audit.max_age_ms || policy.max_bytes < map.audit.max_bytes;

    let since = WallMs(clock::wall().0.saturating_sub(policy.max_age_ms));
    let log = read(node, Some(Cursor::After { seq: 0, since }), false).await?;
    let by_age = log.blocks.first().map_or(log.head_seq, |block| block.previous.seq);
    let (by_size, is_estimate) = last_beyond_size(node, &log, policy.max_bytes).await?;
    let last = by_age.max(by_size).min(log.head_seq);
    let newest = read(node, Some(Cursor::Before(last + 1)), false).await?.blocks.first().map(|block| block.newest.0);
    let (records, removed) = (log.head_seq - log.base_seq, last.saturating_sub(log.base_seq));
    Ok(AuditRemoval { policy, shortens, records, removed, is_estimate, until_ms: newest.filter(|_| removed > 0) })
}

/// The last record that goes until the log fits, and whether that is an estimate.
async fn last_beyond_size(node: &Node, log: &Page, max_bytes: u64) -> Result<(u64, bool), Error> {
    let (started, mut seq, mut bytes) = (clock::now(), log.base_seq, log.bytes);
    while bytes > max_bytes {
        if clock::now().since(started) > COUNT_TIME {
            let left = u128::from(log.head_seq.saturating_sub(seq));
            return Ok((seq + (left * u128::from(bytes - max_bytes) / u128::from(bytes)) as u64, true));
        }
        let page = read(node, Some(Cursor::After { seq, since: WallMs(0) }), false).await?;
        let Some(last) = page.blocks.last() else { break };
        for block in &page.blocks {
            if bytes <= max_bytes {
                return Ok((block.previous.seq, false));
            }
            bytes = bytes.saturating_sub(block.stored_bytes());
        }
        seq = last.previous.seq + last.records().map_err(damaged)?.len() as u64;
    }
    Ok((seq, false))
}
