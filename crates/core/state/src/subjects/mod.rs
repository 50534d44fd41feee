//! A shard's part in privacy: finding and deleting the keys of a data subject, tags, and retention.
//!
//! ```text
//!   cluster map ─▶ policy: the shard's copy of the rules ─▶ index: Redis keys by subject, and their longest TTL
//!                                                        └▶ coordination::retention: old etcd keys
//!   privacy::Request ─▶ search: pages of index records, tags, or ranges of etcd keys ─▶ privacy::Answer
//! ```
//!
//! etcd keys are stored in order, so those of a subject are a range and need no index.
//!
//! Invariants:
//! - Writes follow the rules in the shard's own log, never those of a leader's cluster map.
//! - Once the backfill has ended, the index holds exactly the keys that the rules match. No request is answered before.

mod index;
mod policy;
pub(crate) mod retention;
mod search;
mod survey;
pub(crate) mod tags;

pub use index::verify_index;
pub use search::SessionKeys;

pub(crate) use policy::{Matcher, Note, Policy};

use crate::coordination;
use crate::ctx::Ctx;
use crate::env::Env;
use crate::proposal::{Evaluated, LeaderContext, ProposalBuilder};
use crate::records::{Flags, Record};
use crate::reply::{Outcome, fail};
use bytes::Bytes;
use command::{Command, Reply};
use privacy::{Action, Answer, Request, Rules};
use search::Search;
use storage::EngineError;

/// A namespace's privacy settings in the cluster map.
#[derive(Clone, Debug, Default)]
pub struct Published {
    /// The version of the privacy policy; 0 if there has never been one.
    pub version: u64,
    /// The namespace's rules.
    pub rules: Rules,
    /// Whether it holds etcd keys.
    pub is_coordination: bool,
}

impl ProposalBuilder {
    /// Adopts newer rules, and applies the rules to about `max` existing records. Returns whether more are left.
    ///
    /// # Errors
    /// When the engine cannot read.
    pub fn apply_privacy_rules(
        &mut self,
        on: &mut LeaderContext<'_>,
        env: Env,
        published: &Published,
        max: usize,
    ) -> Result<bool, EngineError> {
        let mut more = false;
        self.run(on, env, |ctx| {
            let stored = Policy::read(ctx.staging()?)?;
            let mut policy = stored.clone();
            if policy.adopt(published) {
                policy.write(ctx.staging()?)?;
            }
            more = if published.is_coordination {
                coordination::enforce_retention(ctx, &mut policy, max)?
            } else {
                index::backfill(ctx, &mut policy, max)?
            };
            if policy != stored {
                policy.write(ctx.staging()?)?;
            }
            Ok(Reply::Null)
        })?;
        Ok(more)
    }

    /// Evaluates a request about a subject. The reply is an [`Answer`] in JSON, or an error if the shard cannot give a complete one yet.
    ///
    /// # Errors
    /// When the engine cannot read.
    pub fn serve_subject(
        &mut self,
        on: &mut LeaderContext<'_>,
        env: Env,
        request: &Request,
        sessions: Option<&SessionKeys>,
    ) -> Result<Evaluated, EngineError> {
        self.run(on, env, |ctx| {
            let (target, subject) = (&request.target, request.subject.as_bytes());
            if ctx.held()?.is_some_and(|held| (held.start, held.end) != target.slots) {
                return fail("ERR it is being split or merged");
            }
            let policy = Policy::read(ctx.staging()?)?;
            let is_indexed = policy.rules.subjects == target.patterns && policy.backfill.is_none();
            if !is_indexed && !matches!(request.action, Action::Survey(..) | Action::CheckTags(..)) {
                return fail("ERR it is applying the privacy rules to its keys");
            }
            let matcher = Matcher::new(&policy.rules)?;
            let search = Search { subject, matcher: &matcher, is_coordination: target.is_coordination, sessions };
            let answer = match &request.action {
                Action::Status => Answer {
                    has_tags: tags::exist(ctx.staging()?)?,
                    has_sessions: sessions.is_some(),
                    ..Answer::default()
                },
                Action::Find(from) => search.find(ctx, from.as_ref())?,
                Action::Count(from) => search.count(ctx, &target.patterns, from.as_ref())?,
                Action::Survey(pattern, from) => survey::page(ctx, pattern, target.is_coordination, from.as_ref())?,
                Action::Delete(from) => search.delete(ctx, from.as_ref())?,
                Action::Compact(from) => search.compact(ctx, from.as_ref())?,
                Action::DropTags(from) => search.drop_tags(ctx, from.as_ref())?,
                Action::CheckTombstones(from) => crate::sites::check_tombstones(ctx, &matcher, subject, from.as_ref())?,
                Action::CheckTags(pattern, from) => tags::check(ctx, pattern, from.as_ref())?,
                Action::Tag(db, key) => tags::add(ctx, &matcher, subject, *db, &key.0)?,
                Action::Untag(db, key) => tags::remove(ctx, subject, *db, &key.0)?,
            };
            Ok(Reply::Bulk(serde_json::to_vec(&answer).expect("numbers and strings have a JSON form").into()))
        })
    }
}

/// Logs the Meta records of a command's large keys again, after it wrote Sub records. Sub records do not name their
/// key, and a backup must know their subject even if the key is gone when it archives the entry.
#[inline(never)]
pub(crate) fn log_owners(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome<()> {
    let staging = ctx.staging()?;
    let has_tags = match staging.overlay.numbers.has_tags {
        Some(known) => known,
        None => *staging.overlay.numbers.has_tags.insert(tags::exist(staging.base)?),
    };
    if !has_tags && staging.matcher()?.subjects.is_empty() {
        return Ok(());
    }
    for key in cmd.keys() {
        let name = ctx.name(key)?;
        let Some(value) = ctx.get(name.record())? else { continue };
        if Record::decode(&value)?.head.flags.has(Flags::SPILLED) {
            ctx.staging()?.put(Bytes::copy_from_slice(name.record()), value);
        }
    }
    Ok(())
}
