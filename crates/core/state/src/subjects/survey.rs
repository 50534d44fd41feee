//! Counts the keys that a pattern matches, for a preview. etcd keys are read by the pattern's prefix. Redis keys are stored in the
//! order of their hashes, so all of them are read.

use crate::ctx::Ctx;
use crate::records::{Kind, Record, successor};
use crate::reply::{Outcome, fail_with};
use crate::sweep::{living, weight};
use bytes::Bytes;
use privacy::{Answer, Binary, Selector, Survey};
use std::ops::ControlFlow;

/// Records of one page: a millisecond or two of the shard's time.
const PAGE_RECORDS: usize = 2_000;

pub(super) fn page(ctx: &mut Ctx<'_>, pattern: &str, is_coordination: bool, from: Option<&Binary>) -> Outcome<Answer> {
    let selector = Selector::parse(pattern).or_else(|why| fail_with(format!("ERR {why}")))?;
    let prefix =
        if is_coordination { [&[Kind::Current as u8], selector.prefix()].concat() } else { vec![Kind::Meta as u8] };
    let (mut answer, mut records, mut visited) = (Answer::default(), Vec::new(), 0);
    let (start, end) = (from.map_or(&prefix[..], |from| (&from.0[..]).max(&prefix)), successor(&prefix));
    ctx.scan(start.min(&end), &end, &mut |record, value| {
        if visited >= PAGE_RECORDS {
            answer.next = Some(record.into());
            return ControlFlow::Break(());
        }
        visited += weight(record.len() + value.len());
        records.push((Bytes::copy_from_slice(record), value.clone()));
        ControlFlow::Continue(())
    })?;
    for (record, value) in records {
        if is_coordination {
            count(&mut answer.survey, pattern, &selector, &record[1..]);
        } else if let Some(name) = living(ctx, &record[1..])?
            && !Record::decode(&value)?.expired(ctx.env.now_ms)
        {
            count(&mut answer.survey, pattern, &selector, name.user());
        }
    }
    Ok(answer)
}

fn count(survey: &mut Survey, pattern: &str, selector: &Selector, key: &[u8]) {
    let prefix = selector.prefix();
    if !selector.matches(key) {
        if !prefix.is_empty()
            && (key.starts_with(prefix) || key.strip_prefix(b"{").is_some_and(|k| k.starts_with(prefix)))
        {
            survey.similar.add(key, None);
        }
    } else if let Some(tally) = survey.matched.get_mut(pattern) {
        tally.add(key, selector.subject_of(key));
    } else {
        survey.matched.entry(pattern.to_owned()).or_default().add(key, selector.subject_of(key));
    }
}
