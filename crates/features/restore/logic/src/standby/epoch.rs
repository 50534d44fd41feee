//! One epoch of a follower: its changes to the standby's shards and checkpoint. After a failed call their state is unknown, and the
//! follower begins a new epoch.

use super::checkpoint::{Checkpoint, Mirror};
use crate::connection::Connection;
use crate::load::Loader;
use crate::{Error, Options, request};
use api::{
    ArrangeStandby, BegunRestore, ClaimStandbyShard, KeptShard, LoadedPart, LoadedShard, Opaque, Operation, Restore,
    SaveStandby, StandbyCheckpoint, TakeOverStandby,
};
use backup::Plan;
use cluster::RestoreMessage;
use std::collections::{BTreeMap, BTreeSet};

/// By the source's shard.
pub type Mirrors = BTreeMap<u32, Mirror>;

/// See the module.
pub struct EpochWriter<'a> {
    pub connection: &'a Connection<'a>,
    pub options: &'a Options,
    pub identity: TakeOverStandby,
    pub restore: u32,
    /// As the cluster has it; `None` if the shards hold no restore point.
    pub checkpoint: Option<Checkpoint>,
    /// Numbers arrangements and checkpoints.
    sequence: u64,
    /// Whether the shards are known to be arranged as the checkpoint says.
    is_settled: bool,
}

impl<'a> EpochWriter<'a> {
    /// Fences the previous follower. Whatever that has sent is covered by the checkpoint's `sent_ms`.
    pub fn begin(
        connection: &'a Connection<'a>,
        options: &'a Options,
        identity: TakeOverStandby,
    ) -> Result<EpochWriter<'a>, Error> {
        let stored: StandbyCheckpoint = connection.post(Operation::TakeOverStandby, None, &identity)?;
        let restore = stored.restore;
        let mut writer =
            EpochWriter { connection, options, identity, restore, checkpoint: None, sequence: 0, is_settled: false };
        let described = connection.await_shards(&writer.describe()?)?;
        if let Some(mut checkpoint) = Checkpoint::decode(stored)?
            && writer.claim(&described, &mut checkpoint.position.mirrors)?
        {
            writer.checkpoint = Some(checkpoint);
        }
        Ok(writer)
    }

    /// Returns whether every shard still has the parts that it had.
    fn claim(&self, restore: &Restore, mirrors: &mut Mirrors) -> Result<bool, Error> {
        let (epoch, existing) = (self.identity.epoch, BTreeSet::from_iter(restore.shards.iter().map(|shard| shard.id)));
        for mirror in mirrors.values_mut() {
            if !existing.contains(&mirror.shard) {
                return Ok(false);
            }
            let request = ClaimStandbyShard { epoch, shard: LoadedShard { id: mirror.shard, parts: mirror.parts } };
            let claimed: LoadedPart =
                self.connection.post(Operation::ClaimStandbyShard, Some(self.restore), &request)?;
            if claimed.next_part != RestoreMessage::first_part(epoch) {
                return Ok(false);
            }
            mirror.parts = claimed.next_part;
        }
        Ok(true)
    }

    /// The standby's map. Fails if its cluster version is too low for the plan's records.
    pub fn target_for(&self, plan: &Plan) -> Result<cluster::ClusterMap, Error> {
        let target = self.connection.call(None, |client| client.map())?;
        crate::check_formats(&plan.map, &target).map(|()| target)
    }

    /// Fails if the epoch has ended.
    pub fn describe(&self) -> Result<Restore, Error> {
        self.check_epoch(self.connection.renew(self.restore)?)
    }

    fn check_epoch(&self, restore: Restore) -> Result<Restore, Error> {
        let is_own = restore.standby.is_some_and(|standby| standby.epoch == self.identity.epoch);
        if is_own { Ok(restore) } else { Err(Error::Failed("another follower has taken over the standby".to_owned())) }
    }

    /// Gives the standby the namespaces of a plan. Returns empty mirrors for the shards that `continued` lacks.
    ///
    /// The checkpoint's shards all stay, so it can be promoted until a later one is saved.
    pub fn arrange(&mut self, plan: &Plan, continued: &Mirrors) -> Result<Mirrors, Error> {
        let saved = self.checkpoint.iter().flat_map(|checkpoint| checkpoint.position.mirrors.values());
        let mut kept: BTreeMap<u32, Option<u16>> = saved.map(|mirror| (mirror.shard, None)).collect();
        kept.extend(plan.shards.iter().filter_map(|s| Some((continued.get(&s.id.0)?.shard, Some(s.slots.start)))));
        let selections = request::selections(plan, self.options)?;
        let target = self.target_for(plan)?;
        (self.sequence, self.is_settled) = (self.sequence + 1, false);
        let request = ArrangeStandby {
            epoch: self.identity.epoch,
            number: self.sequence,
            restore: request::begin(plan, &selections, &target, self.options),
            kept: kept.iter().map(|(id, first_slot)| KeptShard { id: *id, first_slot: *first_slot }).collect(),
        };
        let begun: BegunRestore = self.connection.post(Operation::ArrangeStandby, Some(self.restore), &request)?;
        let mut restore = self.check_epoch(self.connection.await_shards(&begun.restore)?)?;
        if restore.standby.is_none_or(|standby| standby.arrangement != request.number) {
            return Err(Error::Failed("a node of the standby has an outdated cluster map".to_owned()));
        }
        restore.shards.retain(|shard| !kept.contains_key(&shard.id));
        let new = request::targets(&plan.filter(|shard| !continued.contains_key(&shard.0)), &selections, &restore)?;
        Ok(new.into_iter().map(|(source, shard)| (source.0, Mirror { shard, ..Mirror::default() })).collect())
    }

    /// Arranges the standby as its checkpoint says, unless it is. That deletes the shards that the checkpoint does not name.
    pub fn settle(&mut self) -> Result<(), Error> {
        let Some(checkpoint) = self.checkpoint.as_ref().filter(|_| !self.is_settled) else { return Ok(()) };
        let (plan, mirrors) = (checkpoint.plan(), checkpoint.position.mirrors.clone());
        let new = self.arrange(&plan, &mirrors)?;
        assert!(new.is_empty(), "a checkpoint has a mirror for each of its shards");
        self.is_settled = true;
        Ok(())
    }

    /// Loads what `feed` adds, and returns when it is durable.
    pub fn load(
        &self,
        mirrors: &mut Mirrors,
        feed: impl FnOnce(&mut Loader, &mut Mirrors) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let shards = loaded_shards(mirrors).into_iter();
        let loaded = Loader::resume(self.connection, shards, |loader| feed(loader, mirrors))?;
        let parts: BTreeMap<u32, u64> = loaded.iter().map(|shard| (shard.id, shard.parts)).collect();
        mirrors.values_mut().for_each(|mirror| mirror.parts = parts[&mirror.shard]);
        Ok(())
    }

    pub fn save(&mut self, new: Checkpoint) -> Result<(), Error> {
        let same_map = self.checkpoint.as_ref().filter(|old| old.map == new.map);
        let is_system_saved = same_map.is_some_and(|old| old.system == new.system);
        self.is_settled &= same_map.is_some_and(|old| old.position.mirrors.len() == new.position.mirrors.len());
        self.sequence += 1;
        let request = SaveStandby {
            epoch: self.identity.epoch,
            sequence: self.sequence,
            time_ms: new.position.cursor.time_ms,
            erased_ms: new.position.erased_ms,
            position: Opaque(new.encode_position()),
            system: Opaque(if is_system_saved { Vec::new() } else { new.encode_system() }),
        };
        self.connection.post::<()>(Operation::SaveStandby, Some(self.restore), &request)?;
        self.checkpoint = Some(new);
        Ok(())
    }
}

pub fn loaded_shards(mirrors: &Mirrors) -> Vec<LoadedShard> {
    mirrors.values().map(|mirror| LoadedShard { id: mirror.shard, parts: mirror.parts }).collect()
}
