//! Seals what one task of a backup uploads.

use crate::key_store::KeyStore;
use crate::owners::Owners;
use crate::parcel::Packer;
use crate::redact::{nameless_len, redact};
use crate::subjects::{Rules, Subjects};
use backup::{Error, Lack, Sealer};
use cluster::ClusterMap;
use encryption::Salt;
use std::cell::RefCell;
use stdx::ShardId;
use storage::{Batch, EngineError, View};

/// See the module.
pub struct SubjectSealer<'a> {
    store: &'a KeyStore,
    map: &'a ClusterMap,
    packer: RefCell<Packer>,
}

impl<'a> SubjectSealer<'a> {
    /// Reads the current keys. That happens before any record is read, so a task that is delayed past an erasure seals the subject's
    /// records with the destroyed key. `salt` must be random.
    ///
    /// # Errors
    /// The keys cannot be read.
    pub fn new(
        store: &'a KeyStore,
        map: &'a ClusterMap,
        salt: Salt,
        compress: bool,
    ) -> Result<SubjectSealer<'a>, Error> {
        Ok(SubjectSealer { store, map, packer: RefCell::new(Packer::new(store.read()?, salt, compress)) })
    }

    fn seal_with(&self, subjects: &Subjects, view: &dyn View, batches: &mut [Batch]) -> Result<(), EngineError> {
        let (mut owners, mut packer) = (Owners::new(subjects, view, batches)?, self.packer.borrow_mut());
        for batch in batches {
            owners.learn(batch);
            let (mut owner, mut run) = (None, Batch::default());
            for op in std::mem::take(&mut batch.ops) {
                let Some(op) = redact(op)? else { continue };
                let next = owners.of(&op)?;
                if let Some(ended) = owner.filter(|_| next != owner) {
                    batch.ops.push(packer.pack(ended, &std::mem::take(&mut run)));
                }
                owner = next;
                if owner.is_some() { &mut run.ops } else { &mut batch.ops }.push(op);
            }
            batch.ops.extend(owner.map(|owner| packer.pack(owner, &run)));
        }
        Ok(())
    }
}

impl Sealer for SubjectSealer<'_> {
    fn seal_entries(&self, shard: ShardId, view: &dyn View, batches: &mut [Batch]) -> Result<(), Lack> {
        if shard == ShardId::SYSTEM {
            return Ok(());
        }
        let namespace = self.map.shards.get(&shard.0).ok_or(Lack::Behind)?.namespace;
        let sealed = self.seal_with(&Rules::of(self.map).subjects(self.store, namespace), view, batches);
        sealed.map_err(|error| Lack::Unreadable(error.to_string()))
    }

    fn seal_records(&self, shard: ShardId, view: &dyn View, records: &mut Batch) -> Result<(), Lack> {
        // After an erasure the records may be those of a subject who has returned, and need the new key.
        let current = self.store.read().map_err(|error| Lack::Unreadable(error.to_string()))?;
        if !current.is_same(self.packer.borrow().keys()) {
            return Err(Lack::Behind);
        }
        self.seal_entries(shard, view, std::slice::from_mut(records))
    }

    fn nameless_len(&self, position: &[u8]) -> usize {
        nameless_len(position)
    }
}
