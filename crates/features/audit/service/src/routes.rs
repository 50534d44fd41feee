//! The audit log in the admin API: its policy, queries and checkpoints.

use api::{
    AUDIT_PAGE_MAX, AuditKey, AuditPage, AuditPolicy, AuditQuery, AuditRule, CreateAuditRule, Error, ErrorCode,
    UpdateAuditPolicy,
};
use audit::{Checkpoint, Cursor, Event, Page, PublicKey, RecordLine, unescape};
use bytes::Bytes;
use cluster::{AdminCommand, AuditChange, ClusterMap, Feature, Refusal};
use command::glob;
use host::Node;
use host::admin::Scope;
use host::admin::handlers::{commit_policy, invalid};
use std::collections::BTreeSet;
use std::sync::Arc;
use stdx::WallMs;

const DEFAULT_LIMIT: u32 = 1_000;
/// The pages of the leader that one request examines: about 4 MiB.
const PAGES_MAX: usize = 16;
/// The most items in a list of a query, and the longest key pattern. Each record is compared with all of them.
const FILTER_MAX: usize = 256;

pub fn policy(node: &Node) -> AuditPolicy {
    let policy = AuditPolicy::from(&node.shared.table().map.audit);
    AuditPolicy { enabled: node.gateway.audit.is_enabled(), ..policy }
}

pub fn policy_within(node: &Node, scope: &Scope) -> AuditPolicy {
    let mut policy = policy(node);
    policy.rules.retain(|rule| rule.namespace.as_ref().is_none_or(|name| scope.has(name)));
    policy
}

pub async fn update(node: &Node, request: UpdateAuditPolicy) -> Result<AuditPolicy, Error> {
    let UpdateAuditPolicy { enabled, max_age_ms, max_bytes } = request;
    if enabled == Some(false) && node.config.audit.settings.required {
        let why = "this node keeps the audit log on; set audit.enabled = false on every node first";
        return Err(Error::new(ErrorCode::Conflict, why));
    }
    commit(node, AuditChange::Set { enabled, max_age_ms, max_bytes }).await?;
    Ok(policy(node))
}

pub async fn add_rule(node: &Node, request: CreateAuditRule) -> Result<AuditRule, Error> {
    let CreateAuditRule { namespace, keys, reads, writes } = request;
    let rule = cluster::AuditRule { namespace, keys: keys.unwrap_or_else(|| "*".to_owned()), reads, writes };
    commit(node, AuditChange::AddRule(rule.clone())).await?;
    let id = node.shared.table().map.audit.rules.iter().find(|(_, known)| **known == rule).map(|(id, _)| *id);
    let id = id.ok_or_else(|| Error::new(ErrorCode::Conflict, "the rule was added, and removed again meanwhile"))?;
    Ok(AuditRule { id, namespace: rule.namespace, keys: rule.keys, reads, writes })
}

pub async fn remove_rule(node: &Node, id: &str) -> Result<(), Error> {
    let unknown = |_| Error::new(ErrorCode::AuditRuleNotFound, format!("there is no audit rule {id:?}"));
    commit(node, AuditChange::RemoveRule(id.parse().map_err(unknown)?)).await
}

/// Commits a change, and waits until every reachable node applies it.
async fn commit(node: &Node, change: AuditChange) -> Result<(), Error> {
    commit_policy(node, "the audit policy", AdminCommand::Audit { change }).await
}

pub async fn checkpoint(node: &Node) -> Result<Checkpoint, Error> {
    signed(node).await.map(|(checkpoint, _)| checkpoint)
}

pub async fn key(node: &Node) -> Result<AuditKey, Error> {
    signed(node).await.map(|(checkpoint, public_key)| AuditKey { origin: checkpoint.origin, public_key })
}

async fn signed(node: &Node) -> Result<(Checkpoint, PublicKey), Error> {
    let signed = read(node, None, true).await?.signed;
    signed.ok_or_else(|| Error::new(ErrorCode::Internal, "the leader sent no checkpoint"))
}

pub async fn read(node: &Node, cursor: Option<Cursor>, sign: bool) -> Result<Page, Error> {
    if !node.shared.table().map.cluster_version.allows(Feature::Audit) {
        return Err((&Refusal::NotYet(Feature::Audit)).into());
    }
    node.read_audit_log(cursor, sign).await.map_err(|why| Error::new(ErrorCode::Unavailable, why))
}

pub async fn query(node: &Node, scope: &Scope, query: &AuditQuery) -> Result<AuditPage, Error> {
    if query.checkpoint && !scope.is_cluster() {
        return Err(Error::new(
            ErrorCode::PermissionDenied,
            "a checkpoint covers the whole log, and needs the right 'audit'; `polder audit query --format csv` exports your records",
        ));
    }
    let (filter, limit) = (Filter::new(node, scope, query)?, query.limit.unwrap_or(DEFAULT_LIMIT) as usize);
    let cursor =
        |seq| if query.newest_first { Cursor::Before(seq) } else { Cursor::After { seq, since: filter.since } };
    let start = query.cursor.unwrap_or(if query.newest_first { u64::MAX } else { 0 });
    let mut page = read(node, (limit > 0).then(|| cursor(start)), query.checkpoint).await?;
    let Page { base_seq, head_seq, bytes, .. } = page;
    // The sequence numbers that `next` takes at the start and at the end of the log.
    let (next, end) =
        if query.newest_first { (start.min(head_seq + 1), base_seq + 1) } else { (start.max(base_seq), head_seq) };
    let remains = |next: u64| if query.newest_first { next > end } else { next < end };
    let checkpoint = page.signed.take().map(|(checkpoint, _)| checkpoint);
    let bytes = if scope.is_cluster() { bytes } else { 0 };
    let mut result = AuditPage { records: Vec::new(), next, more: true, base_seq, head_seq, bytes, checkpoint };
    for pages in 1.. {
        let has_more = limit == 0 || examine(&page, query.newest_first, &filter, limit, &mut result)?;
        if !has_more && remains(result.next) {
            result.next = end;
        }
        if !remains(result.next) || result.records.len() >= limit || pages == PAGES_MAX {
            break;
        }
        page = read(node, Some(cursor(result.next)), false).await?;
    }
    result.more = remains(result.next);
    Ok(result)
}

pub fn damaged(error: impl std::fmt::Display) -> Error {
    Error::new(ErrorCode::Internal, format!("an audit record does not decode: {error}"))
}

/// Adds the matching records of a page to `result`. Returns whether later pages can hold more.
fn examine(page: &Page, backwards: bool, filter: &Filter, limit: usize, result: &mut AuditPage) -> Result<bool, Error> {
    for block in &page.blocks {
        if backwards && block.newest < filter.since {
            return Ok(false);
        }
        let mut records = block.records().map_err(damaged)?;
        if backwards {
            records.reverse();
        }
        for record in records {
            let seq = record.position.seq;
            if result.records.len() >= limit || (seq > result.head_seq && !backwards) {
                return Ok(true);
            }
            let is_beyond_cursor = if backwards { seq < result.next } else { seq > result.next };
            if is_beyond_cursor {
                result.next = seq;
                result.records.extend(filter.passes(&record.event).then(|| RecordLine::from(&record)));
            }
        }
    }
    Ok(!page.blocks.is_empty())
}

/// The filters of a query. Names are written as in records, with `\xNN` for any byte.
struct Filter<'a> {
    query: &'a AuditQuery,
    since: WallMs,
    users: Vec<Bytes>,
    actions: Vec<String>,
    /// The pattern as it was given, and with the pseudonym of the subject that it names under a privacy rule.
    keys: BTreeSet<Bytes>,
    scope: &'a Scope,
    map: Arc<ClusterMap>,
}

impl<'a> Filter<'a> {
    fn new(node: &Node, scope: &'a Scope, query: &'a AuditQuery) -> Result<Filter<'a>, Error> {
        let AuditQuery { users, actions, namespaces, categories, outcomes, keys, limit, .. } = query;
        let pattern = keys.as_ref().map_or(0, String::len);
        let sizes = [users.len(), actions.len(), namespaces.len(), categories.len(), outcomes.len(), pattern];
        if sizes.iter().any(|size| *size > FILTER_MAX) {
            let why = format!("a filter has at most {FILTER_MAX} items, and a key pattern as many bytes");
            return Err(invalid(why));
        }
        if limit.is_some_and(|limit| limit > AUDIT_PAGE_MAX) {
            return Err(invalid(format!("`limit` is at most {AUDIT_PAGE_MAX}")));
        }
        Ok(Filter {
            query,
            since: WallMs(query.since_ms.unwrap_or(0)),
            users: users.iter().map(|user| unescape(user)).collect(),
            actions: actions.iter().map(|action| action.trim().replace(' ', "|")).collect(),
            keys: keys.as_deref().map(|pattern| spellings(node, unescape(pattern))).unwrap_or_default(),
            scope,
            map: node.shared.table().map.clone(),
        })
    }

    /// A tenant has the records that name only its namespaces.
    fn is_visible(&self, event: &Event) -> bool {
        let is_own = |name: &str| self.scope.has_record(&self.map, name, event.time);
        self.scope.is_cluster()
            || event.namespace.split(|byte| *byte == b',').all(|name| str::from_utf8(name).is_ok_and(is_own))
    }

    fn passes(&self, event: &Event) -> bool {
        fn any<T>(list: &[T], is_equal: impl Fn(&T) -> bool) -> bool {
            list.is_empty() || list.iter().any(is_equal)
        }
        let container = event.action.split(|byte| *byte == b'|').next().unwrap_or_default();
        let is_action =
            |name: &String| [&event.action, container].iter().any(|a| a.eq_ignore_ascii_case(name.as_bytes()));
        event.time >= self.since
            && self.query.until_ms.is_none_or(|until| event.time.0 < until)
            && any(&self.users, |user| *user == event.actor.user)
            && any(&self.actions, is_action)
            && any(&self.query.namespaces, |name| {
                event.namespace.split(|byte| *byte == b',').any(|own| own == name.as_bytes())
            })
            && any(&self.query.categories, |category| *category == event.category)
            && any(&self.query.outcomes, |outcome| *outcome == event.outcome)
            && self.is_visible(event)
            && (self.keys.is_empty()
                || self.keys.iter().any(|pattern| event.keys.iter().any(|key| glob::matches(pattern, key))))
    }
}

fn spellings(node: &Node, pattern: Bytes) -> BTreeSet<Bytes> {
    let map = node.shared.table().map.clone();
    let namespaces = map.privacy.rules.values().filter_map(|rule| map.namespaces.get(&rule.namespace));
    let names = BTreeSet::from_iter(namespaces.map(|namespace| &namespace.name));
    names.into_iter().map(|name| node.gateway.audit.key_name(name, &pattern)).chain([pattern.clone()]).collect()
}
