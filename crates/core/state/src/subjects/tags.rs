//! Explicit tags. A tag belongs to the name of a key, so no command needs to look for one.

use super::Matcher;
use crate::ctx::Ctx;
use crate::records::Kind;
use crate::records::privacy::{Tag, tag_key, tagged_key};
use crate::reply::Outcome;
use crate::txn::Txn;
use bytes::Bytes;
use privacy::{Answer, bare};
use std::ops::ControlFlow;
use storage::View;

pub(super) fn read(ctx: &Ctx<'_>, record: &[u8]) -> Outcome<Option<Tag>> {
    Ok(ctx.get(record)?.as_ref().map(Tag::decode).transpose()?)
}

pub(super) fn add(ctx: &mut Ctx<'_>, matcher: &Matcher, subject: &[u8], db: u16, key: &Bytes) -> Outcome<Answer> {
    let conflict = |why: &str| Ok(Answer { conflict: Some(why.to_owned()), ..Answer::default() });
    if matcher.subject_of(key).is_some_and(|owner| bare(owner) != bare(subject)) {
        return conflict("a privacy rule gives the key to another subject");
    }
    let record = tag_key(ctx.keyspace(db)?, key);
    let tag = Tag { subject: Bytes::copy_from_slice(subject), key: key.clone() };
    match read(ctx, &record)? {
        Some(known) if known == tag => Ok(Answer::default()),
        Some(_) => conflict("the key is tagged with another subject"),
        None => {
            ctx.txn()?.register_database(db)?;
            ctx.txn()?.overlay.numbers.has_tags = Some(true);
            ctx.txn()?.put(tagged_key(subject, &record), Bytes::new());
            ctx.txn()?.put(record, tag.encode());
            Ok(Answer { count: 1, ..Answer::default() })
        }
    }
}

pub(super) fn remove(ctx: &mut Ctx<'_>, subject: &[u8], db: u16, key: &Bytes) -> Outcome<Answer> {
    let record = tag_key(ctx.keyspace(db)?, key);
    let is_own = read(ctx, &record)?.is_some_and(|tag| tag.subject == subject && tag.key == key);
    if is_own {
        delete(ctx.txn()?, subject, &record);
    }
    Ok(Answer { count: is_own.into(), ..Answer::default() })
}

pub(super) fn delete(txn: &mut Txn<'_>, subject: &[u8], record: &[u8]) {
    txn.delete(tagged_key(subject, record));
    txn.delete(Bytes::copy_from_slice(record));
}

pub(super) fn exist(view: &dyn View) -> Outcome<bool> {
    let mut is_found = false;
    view.scan(&[Kind::Tag as u8], &[Kind::Tag as u8 + 1], &mut |_, _| {
        is_found = true;
        ControlFlow::Break(())
    })?;
    Ok(is_found)
}
