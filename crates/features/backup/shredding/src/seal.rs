//! Seals what one task of a backup uploads.

use crate::key_store::KeyStore;
use crate::names::{collection_of_sub, is};
use crate::owners::Owners;
use crate::parcel::{Contents, Packer, Seal};
use crate::redact::{nameless_len, redact};
use crate::subjects::{Seals, patterns};
use backup::{Error, Lack, Sealer};
use cluster::{ClusterMap, Feature, NamespaceId};
use encryption::Salt;
use state::records::Kind;
use std::cell::RefCell;
use stdx::{ShardId, WallMs};
use storage::{Batch, EngineError, Op, View};

/// See the module.
pub struct SubjectSealer<'a> {
    store: &'a KeyStore,
    map: &'a ClusterMap,
    /// An erasure came after the task was issued. The task could seal the subject's old records with the new key.
    is_overtaken: bool,
    packer: RefCell<Packer>,
}

impl<'a> SubjectSealer<'a> {
    /// Reads the current keys, before any record is read. `issued` is when the job issued the task, and `salt` must be random.
    ///
    /// # Errors
    /// The keys cannot be read.
    pub fn new(
        store: &'a KeyStore,
        map: &'a ClusterMap,
        issued: WallMs,
        clock: fn() -> WallMs,
        salt: Salt,
        compress: bool,
    ) -> Result<SubjectSealer<'a>, Error> {
        let keys = store.read()?;
        // An erasure by a clock that was far ahead must not stop backups until that time.
        let is_overtaken = keys.last_shredded().is_some_and(|shredded| (issued..=clock()).contains(&shredded));
        Ok(SubjectSealer { store, map, is_overtaken, packer: RefCell::new(Packer::new(keys, salt, compress)) })
    }

    fn seal_with(&self, namespace: NamespaceId, view: &dyn View, batches: &mut [Batch]) -> Result<(), EngineError> {
        let record =
            self.map.namespaces.get(&namespace).filter(|_| self.map.cluster_version.allows(Feature::NamespaceSeals));
        let seals = Seals { store: self.store, namespace: record.map(|record| record.name.as_str()) };
        let patterns = patterns(self.map, namespace);
        let mut owners = Owners::new(seals, &patterns, view, batches)?;
        for batch in batches {
            owners.learn(batch)?;
            let (mut owner, mut run) = (None, Batch::default());
            for op in std::mem::take(&mut batch.ops) {
                let Some(op) = redact(op)? else { continue };
                let next = owners.of(&op)?;
                if let Some(ended) = owner.filter(|_| next != owner) {
                    batch.ops.push(self.pack(&owners, ended, &std::mem::take(&mut run)));
                }
                owner = next;
                if owner.is_some() { &mut run.ops } else { &mut batch.ops }.push(op);
            }
            batch.ops.extend(owner.map(|owner| self.pack(&owners, owner, &run)));
        }
        Ok(())
    }

    fn pack(&self, owners: &Owners<'_>, owner: Seal, changes: &Batch) -> Op {
        let mut contents = Contents::default();
        for op in &changes.ops {
            let (Op::Put(key, _) | Op::Delete(key)) = op else { continue };
            contents.collections.extend(collection_of_sub(key));
            contents.tags.extend(is(key, Kind::Tag).then(|| key.clone()));
            contents.tagged_keys.extend(owners.deciding_tag(key));
        }
        self.packer.borrow_mut().pack(owner, &contents, changes)
    }
}

impl Sealer for SubjectSealer<'_> {
    fn seal_entries(&self, shard: ShardId, view: &dyn View, batches: &mut [Batch]) -> Result<(), Lack> {
        if shard == ShardId::SYSTEM {
            return Ok(());
        }
        if self.is_overtaken {
            return Err(Lack::Behind);
        }
        let namespace = self.map.parent_of(self.map.shards.get(&shard.0).ok_or(Lack::Behind)?.namespace);
        let sealed = self.seal_with(namespace, view, batches);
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
