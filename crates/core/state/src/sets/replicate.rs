//! The commands that repeat a change of a set on a [replica](crate::replication).

use crate::inline::InlineNames;
use crate::members::ChangedNames;
use crate::replication::{Change, Commands, Translated};

pub(crate) fn replicate(change: Change<'_>, out: &mut Commands) -> Translated {
    let key = change.name.user();
    let Some(ChangedNames { written, removed }) = ChangedNames::of(change)? else {
        let members = InlineNames::of(change.new.body.clone())?;
        out.push_each(&[b"SADD", key], &Vec::from_iter(members.items()?.iter().map(|member| member.name)));
        return Ok(());
    };
    out.push_each(&[b"SADD", key], &Vec::from_iter(written.iter().map(|(member, _)| *member)));
    out.push_each(&[b"SREM", key], &removed);
    Ok(())
}
