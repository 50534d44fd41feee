//! Watch events: the changes of whole revisions, in order.

use super::keyspace::Keyspace;

use super::{header, key_value};
use crate::records::coordination::{Change, revision_key};
use crate::records::damaged;
use etcd::etcdserverpb::WatchResponse;
use etcd::mvccpb::event::EventType;
use etcd::mvccpb::{Event, KeyValue};
use storage::EngineError;

/// The events after revision `after`, in whole revisions until they reach `max_bytes`, and at least one revision if
/// there is any. The header names the last revision that is included. Beyond `inline_bytes`, events omit `prev_kv`. The
/// response carries the compacted revision, and is canceled if some of the events were compacted.
pub(crate) fn events(
    space: &Keyspace<'_>,
    after: i64,
    max_bytes: usize,
    inline_bytes: usize,
) -> Result<WatchResponse, EngineError> {
    let mut answer = WatchResponse { compact_revision: space.head.compacted, ..WatchResponse::default() };
    let first = after.max(0).saturating_add(1);
    if first < space.head.compacted {
        answer.canceled = true;
        answer.header = header(space.head.revision);
        return Ok(answer);
    }
    let (mut last, mut bytes) = (after.min(space.head.revision), 0);
    // Revision 1 is the empty keyspace, and has no record.
    for revision in first..=space.head.revision {
        if bytes > 0 && bytes >= max_bytes {
            break;
        }
        last = revision;
        let Some(changes) = space.view.get(&revision_key(revision))? else {
            if revision == 1 {
                continue;
            }
            return Err(damaged("a revision of a coordination keyspace is missing"));
        };
        for change in Change::decode_all(&changes)? {
            let event = event(space, revision, change, bytes < inline_bytes)?;
            bytes += prost::Message::encoded_len(&event);
            answer.events.push(event);
        }
    }
    answer.header = header(last);
    Ok(answer)
}

/// One event; `with_prev` says whether `prev_kv` fits.
fn event(space: &Keyspace<'_>, revision: i64, change: Change, with_prev: bool) -> Result<Event, EngineError> {
    let Change { key, deleted, replaced, .. } = change;
    let before = if replaced == 0 || !with_prev { None } else { space.written(&key, replaced)? };
    let prev_kv = before.map(|stored| key_value(key.clone(), stored));
    if deleted {
        let kv = KeyValue { key, mod_revision: revision, ..KeyValue::default() };
        return Ok(Event { r#type: EventType::Delete as i32, kv: Some(kv), prev_kv });
    }
    let stored = space.written(&key, revision)?;
    let stored =
        stored.ok_or_else(|| damaged("a version that a revision of a coordination keyspace wrote is missing"))?;
    Ok(Event { r#type: EventType::Put as i32, kv: Some(key_value(key, stored)), prev_kv })
}
