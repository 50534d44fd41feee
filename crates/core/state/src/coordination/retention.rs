//! Retention rules for etcd keys. A key has a revision but no time, so each rule notes the revision at intervals. When a note
//! is as old as the rule allows, one pass over the rule's keys deletes those that were last written before it.

use super::erasure::delete_keys;
use super::keyspace::Keyspace;
use super::span::Span;
use crate::ctx::Ctx;
use crate::records::successor;
use crate::reply::Outcome;
use crate::staging::Staging;
use crate::subjects::{Note, Policy};
use crate::sweep::weight;
use bytes::Bytes;
use privacy::Selector;
use std::ops::ControlFlow;
use storage::EngineError;

/// Notes per maximum age. A key outlives its rule by up to one interval between notes.
const NOTES: u64 = 32;
/// How long notes may lie in the future, in milliseconds.
const FUTURE_NOTES_MS: u64 = 3_600_000;
/// Keys below this one begin with a zero byte and belong to layers, which have their own expiry.
const FIRST_KEY: &[u8] = &[1];

/// A pass in progress. It names a key, so it is not stored: a new leader begins it again.
#[derive(Debug)]
pub(crate) struct RetentionPass {
    selector: Selector,
    note: Note,
    next: Bytes,
}

/// Visits about `max` keys. Returns whether more may be due.
pub(crate) fn enforce_retention(ctx: &mut Ctx<'_>, policy: &mut Policy, max: usize) -> Outcome<bool> {
    if policy.notes.is_empty() {
        return Ok(false);
    }
    let (now_ms, staging) = (ctx.env.now_ms, ctx.staging()?);
    let (rules, revision) = (staging.matcher()?.retention.clone(), Keyspace::open(staging)?.head.revision);
    redate_future_notes(&mut policy.notes, &mut staging.overlay.numbers.future_notes_since_ms, now_ms);
    let mut due = Vec::new();
    for ((selector, max_age_ms), notes) in rules.into_iter().zip(&mut policy.notes) {
        // The first note is that of the last finished pass. It keeps an idle namespace from writing new ones.
        if notes.is_empty() {
            notes.push((0, 0));
        }
        let is_wanted =
            |(at_ms, noted): &Note| *noted < revision && (*at_ms == 0 || now_ms >= at_ms + max_age_ms / NOTES);
        if notes.last().is_some_and(is_wanted) && notes.len() as u64 <= 2 * NOTES {
            notes.push((now_ms, revision));
        }
        let old = notes[1..].partition_point(|(at_ms, _)| now_ms >= at_ms + max_age_ms);
        due.extend((old > 0).then(|| (notes[1].0 + max_age_ms, selector, notes, old)));
    }
    // The rule that has been due for longest stays so until its pass ends.
    let Some((_, selector, notes, old)) = due.into_iter().min_by_key(|(since_ms, ..)| *since_ms) else {
        return Ok(false);
    };
    let running = staging.overlay.numbers.retention_pass.take();
    let running = running.filter(|pass| pass.selector == selector && notes[1..=old].contains(&pass.note));
    let next = Bytes::copy_from_slice(selector.prefix().max(FIRST_KEY));
    let pass = running.unwrap_or(RetentionPass { selector, note: notes[old], next });
    match delete_old_keys(staging, &pass, max)? {
        Some(next) => staging.overlay.numbers.retention_pass = Some(RetentionPass { next, ..pass }),
        None => notes.retain(|note| note.1 >= pass.note.1),
    }
    Ok(true)
}

/// Notes from before a rewind of the shard's time would hold up their rule. They move to the present only after a while: if the clocks
/// went back by mistake, their correction would make all keys look old.
fn redate_future_notes(notes: &mut [Vec<Note>], since_ms: &mut Option<u64>, now_ms: u64) {
    if notes.iter().filter_map(|notes| notes.last()).all(|(at_ms, _)| *at_ms <= now_ms) {
        *since_ms = None;
    } else if now_ms.abs_diff(*since_ms.get_or_insert(now_ms)) >= FUTURE_NOTES_MS {
        notes.iter_mut().flatten().for_each(|(at_ms, _)| *at_ms = now_ms.min(*at_ms));
    }
}

/// Takes one step of a pass, and returns the key to resume at.
fn delete_old_keys(staging: &mut Staging<'_>, pass: &RetentionPass, max: usize) -> Result<Option<Bytes>, EngineError> {
    let end = Some(Bytes::copy_from_slice(&successor(pass.selector.prefix()))).filter(|end| !end.is_empty());
    let (mut old, mut visited, mut next) = (Vec::new(), 0, None);
    let space = Keyspace::open(staging)?.without_values();
    space.walk(&Span::Range { start: pass.next.clone(), end }, space.head.revision, &mut |key, stored| {
        if visited >= max {
            next = Some(Bytes::copy_from_slice(key));
            return ControlFlow::Break(());
        }
        visited += weight(key.len());
        if stored.modified <= pass.note.1 && pass.selector.matches(key) {
            old.push(Bytes::copy_from_slice(key));
        }
        ControlFlow::Continue(())
    })?;
    delete_keys(staging, old.iter())?;
    Ok(next)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn future_notes_are_redated_once_the_earlier_time_has_lasted() {
        let (mut notes, mut since_ms) = ([vec![(5, 1), (1 << 40, 2)]], None);
        redate_future_notes(&mut notes, &mut since_ms, 10);
        redate_future_notes(&mut notes, &mut since_ms, FUTURE_NOTES_MS);
        assert_eq!(notes[0], [(5, 1), (1 << 40, 2)]);
        redate_future_notes(&mut notes, &mut since_ms, 10 + FUTURE_NOTES_MS);
        assert_eq!(notes[0], [(5, 1), (10 + FUTURE_NOTES_MS, 2)]);
    }
}
