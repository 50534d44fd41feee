//! `WAIT`, `WAITAOF` and `min-replicas-to-write`. A replica in their sense is a follower. `POLDER WAITSITES` counts other sites instead.

use super::{NOT_AN_INTEGER, integer};
use crate::consistency::Position;
use crate::context::Context;
use crate::redis::namespaces::NamespaceView;
use crate::redis::sentinel::replica_nodes;
use crate::redis::sites::first_shard;
use cluster::{NamespaceId, Unblock};
use command::{Command, Reply, Spec};
use node::ShardHandle;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use stdx::{Mono, NodeId, ShardId};

/// A longer timeout counts as none.
const TIMEOUT_MS_MAX: u64 = 1 << 40;

/// The arguments of `WAIT` or `WAITAOF`.
#[derive(Clone, Copy, Debug)]
struct WaitArgs {
    replicas: usize,
    timeout: Option<Duration>,
    /// `WAITAOF`: a replica counts only once the writes are on its disk.
    needs_fsync: bool,
    counts_sites: bool,
}

impl WaitArgs {
    fn parse(command: &Command) -> Result<WaitArgs, Reply> {
        let needs_fsync = command.spec.name == "waitaof";
        if needs_fsync && !(0..=1).contains(&integer(&command.args[1]).ok_or(NOT_AN_INTEGER)?) {
            return Err(Reply::error("ERR value is out of range, value must between 0 and 1"));
        }
        let rest = &command.args[command.args.len() - 2..];
        let replicas = integer(&rest[0]).ok_or(NOT_AN_INTEGER)?;
        if needs_fsync && replicas < 0 {
            return Err(Reply::error("ERR value is out of range, must be positive"));
        }
        let ms = integer(&rest[1]).ok_or(Reply::error("ERR timeout is not an integer or out of range"))?;
        let ms = u64::try_from(ms).map_err(|_| Reply::error("ERR timeout is negative"))?;
        let timeout = (1..=TIMEOUT_MS_MAX).contains(&ms).then(|| Duration::from_millis(ms));
        Ok(WaitArgs {
            replicas: usize::try_from(replicas).unwrap_or(0),
            timeout,
            needs_fsync,
            counts_sites: command.spec.name == "polder|waitsites",
        })
    }

    /// An acknowledged write is always on the leader's disk, so the local count of `WAITAOF` is 1.
    fn reply(self, replicas: usize) -> Reply {
        let replicas = Reply::Integer(replicas as i64);
        if self.needs_fsync { Reply::Array(vec![Reply::Integer(1), replicas]) } else { replicas }
    }
}

/// A `WAIT` that the majority does not satisfy.
#[derive(Debug)]
pub(crate) struct ReplicaWait {
    args: WaitArgs,
    /// For each shard, the log index that covers the connection's writes; `None` until it is known.
    targets: Vec<(ShardId, Option<u64>)>,
    /// For `POLDER WAITSITES`: the number in each shard's feed that covers them.
    feed_numbers: BTreeMap<ShardId, i64>,
    /// The namespace, and its generation when the targets were chosen.
    layout: (NamespaceId, u64),
    /// The shard with its first slot when the wait began.
    first_shard: Option<ShardId>,
    /// The most followers that were seen to have the writes.
    reached: usize,
    pub(crate) deadline: Option<Mono>,
    pub(crate) unblocked: Option<Unblock>,
}

/// The reply without waiting: the number of followers that every acknowledged write has reached.
pub(crate) fn wait(namespace: &NamespaceView, command: &Command, cx: Context<'_>) -> Reply {
    match WaitArgs::parse(command) {
        Ok(args) if args.counts_sites && namespace.site.is_none() => Reply::error("ERR this namespace has no sites"),
        Ok(args) => args.reply(if args.counts_sites { 0 } else { guaranteed_followers(namespace, cx) }),
        Err(refusal) => refusal,
    }
}

fn guaranteed_followers(namespace: &NamespaceView, cx: Context<'_>) -> usize {
    let shards = cx.table.shards_of(namespace.id);
    shards.map(|shard| replica_nodes(shard, &cx.table.map).count() / 2).min().unwrap_or(0)
}

/// The state of a wait; `None` if the command can be answered at once.
pub(crate) fn replica_wait(
    namespace: &NamespaceView,
    position: &Position,
    command: &Command,
    cx: Context<'_>,
) -> Option<ReplicaWait> {
    let args = WaitArgs::parse(command).ok().filter(|args| !args.counts_sites || namespace.site.is_some())?;
    let reached = if position.is_empty() || args.counts_sites { 0 } else { guaranteed_followers(namespace, cx) };
    if (1..=reached).contains(&args.replicas) {
        return None;
    }
    let all = cx.table.shards_of(namespace.id).map(|shard| (shard.id, position.floor(shard.id)));
    let targets = all.filter(|(_, index)| position.is_empty() || *index != Some(0)).collect();
    let deadline = args.timeout.map(|timeout| cx.now + timeout);
    let layout = (namespace.id, generation(namespace.id, cx));
    let first_shard = first_shard(&cx.table.map, namespace.id);
    Some(ReplicaWait {
        args,
        targets,
        feed_numbers: BTreeMap::new(),
        layout,
        first_shard,
        reached,
        deadline,
        unblocked: None,
    })
}

fn generation(namespace: NamespaceId, cx: Context<'_>) -> u64 {
    cx.table.map.namespaces.get(&namespace).map_or(0, |record| record.generation)
}

/// Refuses a write while fewer followers are reachable than `min-replicas-to-write` asks for.
pub(crate) fn check_min_replicas(namespace: &NamespaceView, spec: &Spec, cx: Context<'_>) -> Result<(), Reply> {
    let wanted = cx.gateway.settings.min_replicas();
    if wanted == 0 || !spec.may_write() || !spec.served_by.is_data() {
        return Ok(());
    }
    let alive = |shard: &ShardHandle| replica_nodes(shard, &cx.table.map).filter(|n| cx.gateway.alive(*n)).count();
    if cx.table.shards_of(namespace.id).all(|shard| alive(shard) > wanted) {
        return Ok(());
    }
    Err(Reply::error("NOREPLICAS Not enough good replicas to write."))
}

impl ReplicaWait {
    pub(crate) fn shards(&self) -> Vec<ShardId> {
        self.targets.iter().map(|(shard, _)| *shard).collect()
    }

    /// Takes the answers to `Query::Progress`. Returns the reply if the wait is over.
    pub(crate) fn observe(&mut self, answers: &[(NodeId, Reply)], cx: Context<'_>) -> Option<Reply> {
        if self.args.counts_sites && first_shard(&cx.table.map, self.layout.0) != self.first_shard {
            // The site was removed or restored, so its writes will get no further.
            return Some(self.args.reply(self.reached));
        }
        let reached = if self.args.counts_sites { self.sites(answers, cx) } else { self.followers(answers, cx) };
        self.reached = self.reached.max(reached);
        let is_late = self.deadline.is_some_and(|deadline| cx.now >= deadline);
        match self.unblocked {
            Some(Unblock::Error) => Unblock::Error.answer().ok(),
            None if !is_late && self.reached < self.args.replicas => None,
            _ => Some(self.args.reply(self.reached)),
        }
    }

    fn followers(&mut self, answers: &[(NodeId, Reply)], cx: Context<'_>) -> usize {
        let needs_fsync = self.args.needs_fsync;
        let followers = self.targets.iter_mut().enumerate().filter_map(|(at, (shard, target))| {
            // A shard that was merged since has no replicas to wait for.
            let term = cx.table.shards.get(shard)?.term();
            let replicas = || answers.iter().filter_map(move |(_, answer)| Progress::decode(answer, at));
            *target = target.or_else(|| replicas().map(|replica| replica.applied).max());
            let has_writes = |replica: &Progress| target.is_some_and(|index| replica.has(index, term, needs_fsync));
            Some(replicas().filter(has_writes).count().saturating_sub(1))
        });
        followers.min().unwrap_or(0)
    }

    /// The other sites that have the writes to all shards.
    fn sites(&mut self, answers: &[(NodeId, Reply)], cx: Context<'_>) -> usize {
        let (namespace, present) = (self.layout.0, generation(self.layout.0, cx));
        if std::mem::replace(&mut self.layout.1, present) != present {
            // After a split or a merge, any shard may have the writes.
            self.targets = cx.table.shards_of(namespace).map(|shard| (shard.id, None)).collect();
            self.feed_numbers.clear();
            return 0;
        }
        let reached = self.targets.iter().enumerate().map(|(at, (shard, index))| {
            let leaders = answers
                .iter()
                .filter_map(|(_, answer)| Progress::decode(answer, at))
                .filter(|replica| !replica.feed.is_empty() && Some(replica.applied) >= *index);
            let leader = leaders.max_by_key(|leader| leader.last_term)?;
            let [last, is_settled, acks @ ..] = &leader.feed[..] else { return None };
            if *is_settled == 1 {
                // A later leader may lack numbers that were only proposed.
                self.feed_numbers.entry(*shard).and_modify(|number| *number = *last.min(number)).or_insert(*last);
            }
            let number = self.feed_numbers.get(shard)?;
            Some(BTreeSet::from_iter(
                acks.as_chunks().0.iter().filter(|[_, reached]| reached >= number).map(|[site, _]| *site),
            ))
        });
        reached.map(Option::unwrap_or_default).reduce(|a, b| &a & &b).map_or(0, |sites| sites.len())
    }
}

/// How far one replica has come.
struct Progress {
    applied: u64,
    last_term: u64,
    last_index: u64,
    /// On the leader of a site: its feed's last number, whether that is settled, and each other site with the number that it has.
    feed: Vec<i64>,
}

impl Progress {
    /// Applied entries are on disk. A log that ends in the current term is a prefix of the leader's, but may not be
    /// synced yet.
    fn has(&self, index: u64, term: u64, needs_fsync: bool) -> bool {
        self.applied >= index || (!needs_fsync && self.last_term >= term && self.last_index >= index)
    }

    fn decode(answer: &Reply, at: usize) -> Option<Progress> {
        let Reply::Array(shards) = answer else { return None };
        let Reply::Array(numbers) = shards.get(at)? else { return None };
        let [Reply::Integer(applied), Reply::Integer(term), Reply::Integer(index), ref feed @ ..] = numbers[..] else {
            return None;
        };
        let feed = feed
            .iter()
            .map_while(|number| if let Reply::Integer(number) = number { Some(*number) } else { None })
            .collect();
        Some(Progress { applied: applied as u64, last_term: term as u64, last_index: index as u64, feed })
    }
}

/// The answer to `Query::Progress`: for each shard, its local replica's progress, or null.
pub(crate) fn progress(shards: &[ShardId], cx: Context<'_>) -> Reply {
    let of = |id: &ShardId| {
        let shard = cx.table.shards.get(id).filter(|shard| shard.local.is_some() && !shard.is_quarantined());
        shard.map_or(Reply::Null, |shard| {
            let end = shard.log_end();
            let mut numbers = vec![shard.applied(), end.term, end.index];
            if let Some(status) = &*shard.site_status.lock() {
                numbers.extend([status.last, status.is_settled.into()]);
                let delivered = |site: &u32| Some([(*site).into(), status.delivered(*site)?]);
                numbers.extend(status.membership().peers.iter().filter_map(delivered).flatten());
            }
            Reply::Array(numbers.into_iter().map(|n| Reply::Integer(n as i64)).collect())
        })
    };
    Reply::Array(shards.iter().map(of).collect())
}
