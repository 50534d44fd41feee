//! Pages of one subject's keys. A page reads only that subject's records, whatever else the shard holds.
//! Where a `*` precedes the subject in a rule for etcd keys, it also reads one record for each text in place of the `*`.

use super::{Matcher, tags};
use crate::coordination;
use crate::ctx::Ctx;
use crate::records::privacy::{INDEX_HEADER, Tag, index_prefix, indexed_key, tag_key};
use crate::records::{Kind, Name, Record, keyspace_of_record, successor};
use crate::reply::Outcome;
use crate::sweep::{living, weight};
use bytes::Bytes;
use privacy::{Answer, Binary, Found, Survey, bare, spellings};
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

/// The records of a page, and where the next one begins.
#[derive(Default)]
struct Page {
    records: Vec<Bytes>,
    /// The records that were read, weighted by their size.
    visited: usize,
    next: Option<Binary>,
}

impl Page {
    /// Counts a record that was read. Returns `false` if the page is full, and the record begins the next.
    fn visit(&mut self, record: &[u8]) -> bool {
        if self.visited >= PAGE_RECORDS {
            self.next = Some(record.into());
        }
        self.visited += weight(record.len());
        self.next.is_none()
    }

    /// Adds the records with a prefix that are at or after `from`.
    fn add_prefix(&mut self, ctx: &Ctx<'_>, prefix: &[u8], from: &[u8]) -> Outcome<()> {
        let (start, end) = (prefix.max(from), successor(prefix));
        if start >= &end[..] || self.next.is_some() {
            return Ok(());
        }
        ctx.scan(start, &end, &mut |record, _| {
            if !self.visit(record) {
                return ControlFlow::Break(());
            }
            self.records.push(Bytes::copy_from_slice(record));
            ControlFlow::Continue(())
        })?;
        Ok(())
    }

    fn finish(self) -> (Vec<Bytes>, Answer) {
        (self.records, Answer { next: self.next, ..Answer::default() })
    }
}

fn position(from: Option<&Binary>) -> &[u8] {
    from.map_or(&[], |from| &from.0)
}

pub(super) struct Search<'a> {
    pub subject: &'a [u8],
    pub matcher: &'a Matcher,
    pub is_coordination: bool,
    pub sessions: Option<&'a SessionKeys>,
}

impl Search<'_> {
    pub fn find(&self, ctx: &mut Ctx<'_>, from: Option<&Binary>) -> Outcome<Answer> {
        let (records, mut answer) = self.page(ctx, Kind::Current, from)?;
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

    /// `patterns` are the texts of the matcher's rules.
    pub fn count(&self, ctx: &mut Ctx<'_>, patterns: &[String], from: Option<&Binary>) -> Outcome<Answer> {
        let (records, mut answer) = self.page(ctx, Kind::Current, from)?;
        for record in records {
            let found =
                if self.is_coordination { self.find_etcd(ctx, &record)? } else { self.find_redis(ctx, &record)? };
            let (source, key) = match found {
                None => continue,
                Some(Found::Session(key, ..)) => (Survey::SESSIONS, key.0),
                Some(Found::Redis { key, .. } | Found::Etcd(key, _)) => {
                    let rule = self.matcher.subjects.iter().position(|pattern| pattern.locate(&key.0).is_some());
                    (rule.filter(|_| self.is_matched(&key.0)).map_or(Survey::TAGS, |rule| &patterns[rule]), key.0)
                }
            };
            answer.survey.matched.entry(source.to_owned()).or_default().add(&key, Some(self.subject));
        }
        Ok(answer)
    }

    pub fn delete(&self, ctx: &mut Ctx<'_>, from: Option<&Binary>) -> Outcome<Answer> {
        let (records, mut answer) = self.page(ctx, Kind::Current, from)?;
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
            let deleted = coordination::delete_keys(ctx.staging()?, keys.iter().chain(&session_data))?;
            answer.count = deleted.saturating_sub(session_data.len() as u64);
        }
        Ok(answer)
    }

    pub fn compact(&self, ctx: &mut Ctx<'_>, from: Option<&Binary>) -> Outcome<Answer> {
        let (records, answer) = self.page(ctx, Kind::Deleted, from)?;
        let mut last = None;
        for record in records {
            let Some(key) = self.etcd_key(ctx, &record)? else { continue };
            last = last.max(coordination::deleted_in(ctx.staging()?, &key)?);
        }
        // Compaction keeps the changes of the revision at which it ends, but not their Deleted records.
        if last.is_none() && from.is_none() {
            let (revision, keys) = coordination::oldest_changes(ctx.staging()?)?;
            for key in keys {
                let is_tagged = tags::read(ctx, &tag_key(0, &key))?.is_some_and(|tag| tag.subject == self.subject);
                if is_tagged || self.is_matched(&key) || self.data_key(&key).is_some() {
                    last = Some(revision);
                    break;
                }
            }
        }
        if let Some(revision) = last {
            coordination::compact_past(ctx.staging()?, revision)?;
        }
        Ok(answer)
    }

    pub fn drop_tags(&self, ctx: &mut Ctx<'_>, from: Option<&Binary>) -> Outcome<Answer> {
        let mut page = Page::default();
        page.add_prefix(ctx, &index_prefix(Kind::Tagged, self.subject), position(from))?;
        let (records, mut answer) = page.finish();
        for record in records {
            if let Some(tag) = self.tag(ctx, &record)? {
                tags::delete(ctx, &tag, &indexed_key(Kind::Tag, &record))?;
                answer.count += 1;
            }
        }
        Ok(answer)
    }

    /// The records that lead to the subject's keys. `etcd_kind` chooses between present and deleted etcd keys.
    fn page(&self, ctx: &Ctx<'_>, etcd_kind: Kind, from: Option<&Binary>) -> Outcome<(Vec<Bytes>, Answer)> {
        let by_rules = spellings(self.subject).map(|name| index_prefix(Kind::Subject, &name));
        let mut prefixes = Vec::from_iter(by_rules.into_iter().filter(|_| !self.is_coordination));
        prefixes.push(index_prefix(Kind::Tagged, self.subject));
        prefixes.sort_unstable();
        let mut page = Page::default();
        prefixes.iter().try_for_each(|prefix| page.add_prefix(ctx, prefix, position(from)))?;
        if self.is_coordination {
            let from = position(from).strip_prefix(&[etcd_kind as u8]).unwrap_or_default();
            self.add_etcd_records(ctx, etcd_kind, from.to_vec(), &mut page)?;
        }
        Ok(page.finish())
    }

    /// Reads the subject's keys from the key `from` on, and seeks again after each key of somebody else.
    fn add_etcd_records(&self, ctx: &Ctx<'_>, kind: Kind, from: Vec<u8>, page: &mut Page) -> Outcome<()> {
        let mut from = page.next.is_none().then_some(from);
        while let Some(bound) = from.take().and_then(|from| self.seek(&from)) {
            ctx.scan(&[&[kind as u8], &bound[..]].concat(), &[kind as u8 + 1], &mut |record, _| {
                let key = &record[1..];
                if !page.visit(record) {
                    return ControlFlow::Break(());
                }
                if self.is_matched(key) || self.data_key(key).is_some() {
                    page.records.push(Bytes::copy_from_slice(record));
                    return ControlFlow::Continue(());
                }
                from = Some([key, &[0]].concat());
                ControlFlow::Break(())
            })?;
        }
        Ok(())
    }

    /// The first etcd key at or after `from` that may be the subject's.
    fn seek(&self, from: &[u8]) -> Option<Vec<u8>> {
        let names = spellings(self.subject);
        let rules = self.matcher.subjects.iter();
        let by_rules = rules.flat_map(|pattern| names.iter().filter_map(move |name| pattern.seek(name, from)));
        let sessions = self.sessions.map(|sessions| sessions.records.as_bytes());
        let session = sessions.and_then(|prefix| Some(from.max(prefix)).filter(|bound| bound.starts_with(prefix)));
        by_rules.chain(session.map(<[u8]>::to_vec)).min()
    }

    fn is_matched(&self, key: &[u8]) -> bool {
        self.matcher.subject_of(key).is_some_and(|subject| bare(subject) == bare(self.subject))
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
        let Some(value) = coordination::value_of(ctx.staging()?, &key)? else { return Ok(None) };
        Ok(Some(match self.data_key(&key) {
            Some(data_key) => {
                let data = coordination::value_of(ctx.staging()?, &data_key)?.unwrap_or_default();
                Found::Session(Binary(key), Binary(value), Binary(data))
            }
            None => Found::Etcd(Binary(key), Binary(value)),
        }))
    }
}
