//! The commands that repeat a change of a stream on a [replica](crate::replication).
//!
//! `XCLAIM` makes only existing entries pending. So entries are added first, with a placeholder for each pending one that is already
//! deleted, and removed last.

use super::groups::{Group, Pending};
use super::id::Id;
use super::stream::{Meta, Stream};
use crate::packed;
use crate::records::{Part, Record, damaged};
use crate::replication::{Change, Commands, Discontinuity, Parts, Translated};
use bytes::Bytes;
use std::collections::BTreeMap;

/// The consumer groups that a replica's stream has, by name.
#[derive(Default)]
pub(crate) struct KnownGroups(BTreeMap<Bytes, KnownGroup>);

#[derive(Clone, Copy)]
struct KnownGroup {
    number: u64,
    last: Id,
    read: Option<u64>,
    consumers: u64,
}

impl KnownGroups {
    /// Takes a Group record, or its deletion.
    pub(crate) fn note(&mut self, name: &[u8], record: Option<&Bytes>) -> Translated {
        match record.map(Group::decode).transpose()? {
            Some(Group { number, last, read, consumers, .. }) => {
                self.0.insert(Bytes::copy_from_slice(name), KnownGroup { number, last, read, consumers })
            }
            None => self.0.remove(name),
        };
        Ok(())
    }

    /// The name of the group whose number begins a record's suffix, and the rest of the suffix.
    fn owner<'s>(&self, suffix: &'s [u8]) -> Option<(&Bytes, &'s [u8])> {
        let (number, rest) = suffix.split_first_chunk()?;
        self.0.iter().find(|(_, group)| group.number == u64::from_be_bytes(*number)).map(|(name, _)| (name, rest))
    }
}

/// The groups whose records have changed, as they were; `None` for a new one.
type ChangedGroups<'a> = BTreeMap<&'a [u8], Option<KnownGroup>>;

/// Their records; `None` for a placeholder.
type AddedEntries<'a> = BTreeMap<Id, Option<&'a Bytes>>;

fn id_of(bytes: &[u8]) -> Result<Id, Discontinuity> {
    Ok(Id::of_bytes(bytes).ok_or_else(|| damaged("a record of a stream without its ID"))?)
}

fn holds(meta: &Meta, id: Id) -> bool {
    meta.count > 0 && (meta.first..=meta.last).contains(&id)
}

pub(crate) fn replicate(change: Change<'_>, groups: &mut KnownGroups, out: &mut Commands) -> Translated {
    let (key, parts) = (change.name.user(), change.parts);
    let meta = |record: &Record| Stream::of(change.name.clone(), record.clone()).map(|stream| stream.meta);
    let (old, new) = (change.old.map(meta).transpose()?.unwrap_or_default(), meta(change.new)?);
    let (added, mut deleted) = changed_entries(parts, &old, &new)?;
    let live = added.values().flatten().count() as u64;
    // XSETID can free IDs, but not all of them on a replica.
    if added.keys().next().is_some_and(|id| *id <= old.last) || (change.old.is_none() && live != new.count) {
        return Err(Discontinuity::Rewritten);
    }
    if change.old.is_none() && added.is_empty() {
        out.push(&[b"XGROUP", b"CREATE", key, &out.marker(0), b"0", b"MKSTREAM"]);
        out.push(&[b"XGROUP", b"DESTROY", key, &out.marker(0)]);
    }
    for (id, entry) in &added {
        let words = entry.map_or(Ok(vec![Bytes::new(); 2]), packed::decode)?;
        out.push_with(&[b"XADD", key, id.to_string().as_bytes()], &words);
        deleted.extend((entry.is_none() && holds(&new, *id)).then_some(*id));
    }
    let changed = replace_groups(key, parts, groups, out)?;
    change_consumers(key, parts, groups, &changed, out);
    change_pending(key, parts, groups, out)?;

    out.push_each(&[b"XDEL", key], &Vec::from_iter(deleted.iter().map(Id::to_string)));
    let first = (old.count > 0).then_some(old.first).or(added.keys().next().copied());
    if new.count == 0 && first.is_some() {
        out.push(&[b"XTRIM", key, b"MAXLEN", b"0"]);
    } else if first.is_some_and(|first| first < new.first) {
        out.push(&[b"XTRIM", key, b"MINID", new.first.to_string().as_bytes()]);
    }
    let reached =
        (added.keys().last().copied().unwrap_or(old.last), old.added.wrapping_add(added.len() as u64), old.max_deleted);
    if reached != (new.last, new.added, new.max_deleted) || !deleted.is_empty() {
        let [last, count, max_deleted] = [new.last.to_string(), new.added.to_string(), new.max_deleted.to_string()];
        out.push_with(&[b"XSETID", key], &[&last[..], "ENTRIESADDED", &count, "MAXDELETEDID", &max_deleted]);
    }
    // Last, because Redis caps the entries read at those added.
    for (name, before) in changed {
        let Some(KnownGroup { last, read, .. }) = groups.0.get(name).copied() else { continue };
        if before.is_none_or(|before| (before.last, before.read) != (last, read)) {
            let read = read.map_or("-1".to_owned(), |read| read.to_string());
            out.push(&[b"XGROUP", b"SETID", key, name, last.to_string().as_bytes(), b"ENTRIESREAD", read.as_bytes()]);
        }
    }
    Ok(())
}

/// The entries to add, and those to delete that no trim covers.
fn changed_entries<'a>(parts: &'a Parts, old: &Meta, new: &Meta) -> Result<(AddedEntries<'a>, Vec<Id>), Discontinuity> {
    let (mut added, mut deleted) = (BTreeMap::new(), Vec::new());
    for (suffix, _) in parts.of(Part::Pending).filter(|(_, record)| record.is_some()) {
        let id = id_of(suffix.get(size_of::<u64>()..).unwrap_or_default())?;
        added.extend((id > old.last).then_some((id, None)));
    }
    for (suffix, entry) in parts.of(Part::Entry) {
        let id = id_of(suffix)?;
        match entry {
            Some(entry) => added.extend(holds(new, id).then_some((id, Some(entry)))),
            None => deleted.extend((holds(old, id) && new.count > 0 && id > new.first).then_some(id)),
        }
    }
    Ok((added, deleted))
}

/// Destroys and creates groups.
fn replace_groups<'a>(
    key: &[u8],
    parts: &'a Parts,
    groups: &mut KnownGroups,
    out: &mut Commands,
) -> Result<ChangedGroups<'a>, Discontinuity> {
    let mut changed = ChangedGroups::new();
    for (name, record) in parts.of(Part::Group) {
        let before = groups.0.get(name).copied();
        groups.note(name, record)?;
        let kept = before.filter(|before| groups.0.get(name).is_some_and(|group| group.number == before.number));
        if before.is_some() && kept.is_none() {
            out.push(&[b"XGROUP", b"DESTROY", key, name]);
        }
        if record.is_some() && kept.is_none() {
            out.push(&[b"XGROUP", b"CREATE", key, name, b"0"]);
        }
        changed.insert(name, kept);
    }
    Ok(changed)
}

fn change_consumers(key: &[u8], parts: &Parts, groups: &KnownGroups, changed: &ChangedGroups<'_>, out: &mut Commands) {
    let has_deletions = parts.of(Part::Consumer).any(|(_, record)| record.is_none());
    for (suffix, record) in parts.of(Part::Consumer) {
        let Some((group, consumer)) = groups.owner(suffix) else { continue };
        // Every read rewrites its consumer's record, which must not cost a command.
        let has_more =
            |before: &Option<KnownGroup>| before.is_none_or(|before| before.consumers != groups.0[group].consumers);
        if record.is_none() {
            out.push(&[b"XGROUP", b"DELCONSUMER", key, group, consumer]);
        } else if has_deletions || changed.get(&group[..]).is_some_and(has_more) {
            out.push(&[b"XGROUP", b"CREATECONSUMER", key, group, consumer]);
        }
    }
}

fn change_pending(key: &[u8], parts: &Parts, groups: &KnownGroups, out: &mut Commands) -> Translated {
    for (suffix, record) in parts.of(Part::Pending) {
        let Some((group, id)) = groups.owner(suffix) else { continue };
        let id = id_of(id)?.to_string();
        let Some(Pending { delivered_ms, count, consumer }) = record.map(Pending::decode).transpose()? else {
            out.push(&[b"XACK", key, group, id.as_bytes()]);
            continue;
        };
        let options =
            ["0", &id, "TIME", &delivered_ms.to_string(), "RETRYCOUNT", &count.to_string(), "FORCE", "JUSTID"];
        out.push_with(&[b"XCLAIM", key, group, &consumer], &options);
    }
    Ok(())
}
