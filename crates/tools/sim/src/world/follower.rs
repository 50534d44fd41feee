//! A Redis replica of `default`, in the plans where that grows and shrinks. It only observes, and runs at the end.

use super::machines::Machines;
use crate::invariants::Broken;
use crate::invariants::backups::History;
use crate::invariants::replication::{Contents, contents, follow};
use crate::layers::Cases;
use crate::plan::Plan;
use cluster::{DEFAULT_NAMESPACE, bootstrap};
use stdx::{Rng, ShardId};

pub struct Follower {
    pub history: History,
    first_shard: ShardId,
    rng: Rng,
    has_followed_resize: bool,
}

impl Follower {
    pub fn new(plan: &Plan) -> Option<Follower> {
        let map = plan.has_transactions().then(|| bootstrap(crate::node::records(plan.shape.nodes, 0), 1))?;
        let (first_shard, _) = map.shards_of(DEFAULT_NAMESPACE).next()?;
        Some(Follower {
            history: History::default(),
            first_shard,
            rng: Rng::new(plan.seed),
            has_followed_resize: false,
        })
    }

    /// Compares the replica with the namespace, unless a restore has replaced that.
    pub fn check(&mut self, nodes: &Machines) -> Result<(), Broken> {
        let map = nodes.map();
        if !map.namespaces.contains_key(&DEFAULT_NAMESPACE) {
            return Ok(());
        }
        let Some(replica) = follow(&self.history, self.first_shard, &mut self.rng)? else { return Ok(()) };
        let mut own = Contents::new();
        for (shard, record) in map.shards_of(DEFAULT_NAMESPACE) {
            let tables = Vec::from_iter(nodes.processes().map(|process| process.table()));
            let replicas = tables.iter().filter_map(|table| table.shards.get(&shard));
            let latest = replicas.filter(|handle| handle.local.is_some()).max_by_key(|handle| handle.applied());
            let local = latest.and_then(|handle| handle.local.as_ref()).ok_or(format!("{shard} has no replica"))?;
            own.extend(contents(&local.replica.read(), record.slots));
            self.has_followed_resize |= shard != self.first_shard;
        }
        match own.keys().chain(replica.keys()).find(|key| own.get(*key) != replica.get(*key)) {
            Some(key) => Err(format!("replica: {key:?} is {:?}, not {:?}", replica.get(key), own.get(key))),
            None => Ok(()),
        }
    }

    pub fn cases(&self) -> Cases {
        Cases::from([("Redis replicas that have followed a resize", self.has_followed_resize.into())])
    }
}
