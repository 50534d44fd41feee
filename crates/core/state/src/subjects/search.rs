//! Pages of one subject's keys. A page reads only that subject's records, whatever else the shard holds.

use super::{Matcher, tags};
use crate::coordination;
use crate::ctx::Ctx;
use crate::records::privacy::{INDEX_HEADER, Tag, index_prefix, indexed_key, tag_key};
use crate::records::{Kind, Name, Record, keyspace_of_record, successor};
use crate::reply::Outcome;
use crate::sweep::{living, weight};
use bytes::Bytes;
use privacy::{Answer, Binary, Found};
use std::ops::ControlFlow;

/// Records of one page: a millisecond or two of the shard's time.
const PAGE_RECORDS: usize = 256;
/// A page of etcd values ends once they have this many bytes.
const PAGE_BYTES: usize = 1 << 20;

/// The key prefixes of a subject's sessions. The two keys of a session have the same suffix.
#[derive(Debug)]
pub struct SessionKeys {
    /// The prefix of their records.
    pub records: String,
    /// The prefix of their data.
    pub data: String,
}

/// A range of records.
type Range = (Vec<u8>, Vec<u8>);

fn with_prefix(prefix: &[u8]) -> Range {
    (prefix.to_vec(), successor(prefix).to_vec())
}

/// The keys of the first records in disjoint ranges, and an answer that says where the rest begins.
fn page(ctx: &Ctx<'_>, mut ranges: Vec<Range>, from: Option<&Binary>) -> Outcome<(Vec<Bytes>, Answer)> {
    let (mut records, mut taken, mut next) = (Vec::new(), 0, None);
    ranges.sort();
    for (start, end) in &ranges {
        let start = from.map_or(&start[..], |from| (&start[..]).max(&from.0[..]));
        if start >= &end[..] || next.is_some() {
            continue;
        }
        ctx.scan(start, end, &mut |key, _| {
            if taken >= PAGE_RECORDS {
                next = Some(key.into());
                return ControlFlow::Break(());
            }
            taken += weight(key.len());
            records.push(Bytes::copy_from_slice(key));
            ControlFlow::Continue(())
        })?;
    }
    Ok((records, Answer { next, ..Answer::default() }))
}

pub(super) struct Search<'a> {
    pub subject: &'a [u8],
    pub matcher: &'a Matcher,
    pub is_coordination: bool,
    pub sessions: Option<&'a SessionKeys>,
}

impl Search<'_> {
    pub fn find(&self, ctx: &mut Ctx<'_>, from: Option<&Binary>) -> Outcome<Answer> {
        let (records, mut answer) = page(ctx, self.ranges(Kind::Current), from)?;
        let mut bytes = 0;
        for record in records {
            if bytes >= PAGE_BYTES {
                answer.next = Some(Binary(record));
                break;
            }
            let found =
                if self.is_coordination { self.find_etcd(ctx, &record)? } else { self.find_redis(ctx, &record)? };
            bytes += match &found {
                Some(Found::Redis { key, .. }) => key.0.len(),
                Some(Found::Etcd(key, value) | Found::Session(key, _, value)) => key.0.len() + value.0.len(),
                None => 0,
            };
            answer.found.extend(found.map(|found| (Binary(record), found)));
        }
        Ok(answer)
    }

    pub fn delete(&self, ctx: &mut Ctx<'_>, from: Option<&Binary>) -> Outcome<Answer> {
        let (records, mut answer) = page(ctx, self.ranges(Kind::Current), from)?;
        let (mut keys, mut session_data) = (Vec::new(), Vec::new());
        for record in records {
            if self.is_coordination {
                let Some(key) = self.etcd_key(ctx, &record)? else { continue };
                session_data.extend(self.data_key(&key));
                keys.push(key);
            } else if let Some(name) = self.redis_key(ctx, &record)?
                && let Some(stored) = ctx.open(&name)?
            {
                ctx.remove(&name, &stored)?;
                answer.count += 1;
            }
        }
        if !keys.is_empty() {
            let deleted = coordination::delete_keys(ctx.txn()?, keys.iter().chain(&session_data))?;
            answer.count = deleted.saturating_sub(session_data.len() as u64);
        }
        Ok(answer)
    }

    pub fn compact(&self, ctx: &mut Ctx<'_>, from: Option<&Binary>) -> Outcome<Answer> {
        let (records, answer) = page(ctx, self.ranges(Kind::Deleted), from)?;
        let mut last = None;
        for record in records {
            let Some(key) = self.etcd_key(ctx, &record)? else { continue };
            last = last.max(coordination::deleted_in(ctx.txn()?, &key)?);
        }
        // Compaction keeps the changes of the revision at which it ends, but not their Deleted records.
        if last.is_none() && from.is_none() {
            let (revision, keys) = coordination::oldest_changes(ctx.txn()?)?;
            for key in keys {
                let is_tagged = tags::read(ctx, &tag_key(0, &key))?.is_some_and(|tag| tag.subject == self.subject);
                if is_tagged || self.is_matched(&key) || self.data_key(&key).is_some() {
                    last = Some(revision);
                    break;
                }
            }
        }
        if let Some(revision) = last {
            coordination::compact_past(ctx.txn()?, revision)?;
        }
        Ok(answer)
    }

    pub fn drop_tags(&self, ctx: &mut Ctx<'_>, from: Option<&Binary>) -> Outcome<Answer> {
        let (records, mut answer) = page(ctx, vec![self.index(Kind::Tagged)], from)?;
        for record in records {
            if self.tag(ctx, &record)?.is_some() {
                tags::delete(ctx.txn()?, self.subject, &indexed_key(Kind::Tag, &record));
                answer.count += 1;
            }
        }
        Ok(answer)
    }

    fn index(&self, kind: Kind) -> Range {
        with_prefix(&index_prefix(kind, self.subject))
    }

    /// The records that lead to the subject's keys. `etcd_kind` chooses between present and deleted etcd keys.
    fn ranges(&self, etcd_kind: Kind) -> Vec<Range> {
        if !self.is_coordination {
            return vec![self.index(Kind::Subject), self.index(Kind::Tagged)];
        }
        let by_rules = self.matcher.subjects.iter().filter_map(|pattern| pattern.keys_of(self.subject));
        let sessions = self.sessions.map(|sessions| (sessions.records.clone().into_bytes(), true));
        let ranges = by_rules.chain(sessions).map(|(key, is_prefix)| {
            let start = [&[etcd_kind as u8], &key[..]].concat();
            if is_prefix { with_prefix(&start) } else { (start.clone(), [start, vec![0]].concat()) }
        });
        ranges.chain([self.index(Kind::Tagged)]).collect()
    }

    fn is_matched(&self, key: &[u8]) -> bool {
        self.matcher.subject_of(key) == Some(self.subject)
    }

    fn tag(&self, ctx: &Ctx<'_>, tagged: &[u8]) -> Outcome<Option<Tag>> {
        Ok(tags::read(ctx, &indexed_key(Kind::Tag, tagged))?.filter(|tag| tag.subject == self.subject))
    }

    /// The key of a Tagged record, unless a rule leads to it too.
    fn tagged_key(&self, ctx: &Ctx<'_>, tagged: &[u8]) -> Outcome<Option<Bytes>> {
        Ok(self.tag(ctx, tagged)?.map(|tag| tag.key).filter(|key| !self.is_matched(key)))
    }

    fn redis_key(&self, ctx: &mut Ctx<'_>, record: &[u8]) -> Outcome<Option<Name>> {
        if record[0] == Kind::Subject as u8 {
            return Ok(living(ctx, &record[INDEX_HEADER..])?.filter(|name| self.is_matched(name.user())));
        }
        let Some((key, keyspace)) = self.tagged_key(ctx, record)?.zip(keyspace_of_record(record)) else {
            return Ok(None);
        };
        living(ctx, &Name::new(0, keyspace, &key).record()[1..])
    }

    fn etcd_key(&self, ctx: &Ctx<'_>, record: &Bytes) -> Outcome<Option<Bytes>> {
        if record[0] == Kind::Tagged as u8 { self.tagged_key(ctx, record) } else { Ok(Some(record.slice(1..))) }
    }

    /// The key of a session's data, if `key` is the key of its record.
    fn data_key(&self, key: &[u8]) -> Option<Bytes> {
        let SessionKeys { records, data } = self.sessions?;
        Some([data.as_bytes(), key.strip_prefix(records.as_bytes())?].concat().into())
    }

    fn find_redis(&self, ctx: &mut Ctx<'_>, record: &[u8]) -> Outcome<Option<Found>> {
        let Some(name) = self.redis_key(ctx, record)? else { return Ok(None) };
        Ok(ctx.read_uncounted(&name)?.map(|Record { head, .. }| Found::Redis {
            db: name.db(),
            key: name.user().into(),
            kind: head.kind.name().to_owned(),
            expire_ms: head.expire_ms,
        }))
    }

    fn find_etcd(&self, ctx: &mut Ctx<'_>, record: &Bytes) -> Outcome<Option<Found>> {
        let Some(key) = self.etcd_key(ctx, record)? else { return Ok(None) };
        let Some(value) = coordination::value_of(ctx.txn()?, &key)? else { return Ok(None) };
        Ok(Some(match self.data_key(&key) {
            Some(data_key) => {
                let data = coordination::value_of(ctx.txn()?, &data_key)?.unwrap_or_default();
                Found::Session(Binary(key), Binary(value), Binary(data))
            }
            None => Found::Etcd(Binary(key), Binary(value)),
        }))
    }
}
