//! The commands that repeat a change of a list on a [replica](crate::replication).
//!
//! Elements that were not written keep their order. Between them lie *gaps*, in which old elements give way to new ones. Redis inserts
//! and removes in the middle only by value, so an old element of the gap is first overwritten with a marker.

use super::Spilled;
use super::runs::Runs;
use crate::inline::InlineNames;
use crate::records::{Part, damaged};
use crate::replication::{Change, Commands, Discontinuity, Translated};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::Range;

/// The old positions that are replaced, and the elements in their place.
#[derive(Default)]
struct Gap<'a> {
    removed: Range<u64>,
    added: Vec<&'a Bytes>,
}

pub(crate) fn replicate(change: Change<'_>, out: &mut Commands) -> Translated {
    let key = change.name.user();
    let Some(new) = Spilled::decode(change.name, change.new)? else {
        let elements = InlineNames::of(change.new.body.clone())?;
        out.push_each(&[b"RPUSH", key], &Vec::from_iter(elements.items()?.iter().map(|element| element.name)));
        return Ok(());
    };
    let old = change.old.map(|old| Spilled::decode(change.name, old)).transpose()?.flatten();
    let mut written = BTreeMap::new();
    for (index, element) in change.parts.of(Part::Element) {
        let index = index.try_into().map_err(|_| damaged("an element without an index"))?;
        written.extend(element.map(|element| (u64::from_be_bytes(index), element)));
    }
    let mut gaps = gaps(&old.map(|old| old.runs).unwrap_or_default(), &new.runs, &written)?.into_iter();
    let (left, right) = (gaps.next().unwrap_or_default(), gaps.next_back());
    let Some(right) = right else {
        // Nothing is kept. The list must not become empty, which would end its TTL.
        out.push_each(&[b"RPUSH", key], &left.added);
        pop(b"LPOP", key, &left, out);
        return Ok(());
    };
    // From right to left, so that the old positions stay valid.
    pop(b"RPOP", key, &right, out);
    out.push_each(&[b"RPUSH", key], &right.added);
    let marked = gaps.rev().map(|gap| fill(key, &gap, out)).sum::<Result<usize, _>>()?;
    if marked > 0 {
        out.push(&[b"LREM", key, marked.to_string().as_bytes(), &out.marker(0)]);
    }
    pop(b"LPOP", key, &left, out);
    out.push_each(&[b"LPUSH", key], &Vec::from_iter(left.added.iter().rev()));
    Ok(())
}

/// The gaps before, between and after the stretches of kept elements.
fn gaps<'a>(old: &Runs, new: &Runs, written: &BTreeMap<u64, &'a Bytes>) -> Result<Vec<Gap<'a>>, Discontinuity> {
    let (mut gaps, mut gap) = (Vec::new(), Gap::default());
    for mut run in new.iter() {
        while !run.is_empty() {
            let next_written = written.range(run.clone()).next();
            if let Some((_, element)) = next_written.filter(|(index, _)| **index == run.start) {
                gap.added.push(*element);
                run.start += 1;
                continue;
            }
            let positions = old.positions_from(run.start).ok_or(Discontinuity::Rewritten)?;
            let kept =
                (next_written.map_or(run.end, |(index, _)| *index) - run.start).min(positions.end - positions.start);
            assert!(gap.removed.start <= positions.start, "elements that are not written keep their order");
            gap.removed.end = positions.start;
            let after = positions.start + kept;
            gaps.push(std::mem::replace(&mut gap, Gap { removed: after..after, added: Vec::new() }));
            run.start += kept;
        }
    }
    gap.removed.end = old.len();
    gaps.push(gap);
    Ok(gaps)
}

fn pop(command: &[u8], key: &[u8], gap: &Gap<'_>, out: &mut Commands) {
    if !gap.removed.is_empty() {
        out.push(&[command, key, (gap.removed.end - gap.removed.start).to_string().as_bytes()]);
    }
}

/// Fills a gap in the middle. Returns how many elements it has marked for removal.
fn fill(key: &[u8], Gap { removed, added }: &Gap<'_>, out: &mut Commands) -> Result<usize, Discontinuity> {
    let set =
        |out: &mut Commands, at: u64, element: &[u8]| out.push(&[b"LSET", key, at.to_string().as_bytes(), element]);
    let (room, gone, pivot) = (removed.clone().count(), out.marker(0), out.marker(1));
    let (inserted, replacing) = added.split_at(added.len().saturating_sub(room));
    if !inserted.is_empty() {
        set(out, removed.clone().next().ok_or(Discontinuity::Rewritten)?, &pivot);
        inserted.iter().for_each(|element| out.push(&[b"LINSERT", key, b"BEFORE", &pivot, element]));
    }
    let elements = replacing.iter().map(|element| &element[..]).chain(std::iter::repeat(&gone[..]));
    removed.clone().zip(elements).for_each(|(at, element)| set(out, at + inserted.len() as u64, element));
    Ok(room - replacing.len())
}
