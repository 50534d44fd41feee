//! The commands that repeat a change of a sorted set on a [replica](crate::replication).

use super::body::{InlineEntries, stored_score};
use crate::members::ChangedNames;
use crate::replication::{Change, Commands, Translated};
use command::double;

pub(crate) fn replicate(change: Change<'_>, out: &mut Commands) -> Translated {
    let (key, mut added) = (change.name.user(), Vec::new());
    let mut add = |score: f64, member: &[u8]| added.extend([double::to_text(score), member.to_vec()]);
    let names = ChangedNames::of(change)?;
    match &names {
        Some(names) => {
            names.written.iter().try_for_each(|(member, score)| stored_score(score).map(|score| add(score, member)))?
        }
        None => {
            let entries = InlineEntries::of(change.new.body.clone())?;
            entries.items()?.iter().for_each(|entry| add(f64::from_be_bytes(entry.prefix), entry.name));
        }
    }
    out.push_each(&[b"ZADD", key], &added);
    out.push_each(&[b"ZREM", key], &names.unwrap_or_default().removed);
    Ok(())
}
