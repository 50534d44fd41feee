//! The disks of a node's logs and engine, which outlive its processes, and their faults.

use super::Identity;
use crate::engine::{DiskFault, EngineDisk, TableDisk, TableShape};
use encryption::MemKeys;
use node::KnownTime;
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use stdx::{Mono, Rng, ShardId};
use storage::{Disk, Engine, EngineError, Fault, MemDisk, SECTOR_BYTES, Store, StoreOptions};

/// A disk without an injected capacity reports more free bytes than this.
const FREE_ALWAYS: u64 = 1 << 40;
/// The table engine gets this part (1/n) of a log's free space when the disks fill up, because it writes less.
const ENGINE_SPACE_DIVISOR: u64 = 4;

/// The disks of a node.
pub struct Disks {
    /// One log per worker.
    pub logs: Vec<MemDisk>,
    /// The engine.
    pub engine: EngineDisk,
    /// The data keys of the logs and the tables.
    pub keys: Arc<MemKeys>,
    /// The identity of the data directory; `None` while the disks are empty.
    pub identity: Option<Identity>,
    /// What the last process knew of the time at its end.
    pub saved_time: Option<(Mono, KnownTime)>,
    /// The engine's active faults, by their number in the plan.
    wrong: BTreeMap<usize, EngineFault>,
}

/// Damage to a log at rest.
#[derive(Clone, Copy)]
pub struct LogDamage {
    /// It lies in the last synced write of its segment, so recovery may take it for a torn write.
    pub looks_torn: bool,
}

impl LogDamage {
    fn at(disk: &MemDisk, name: &str, offset: usize) -> LogDamage {
        LogDamage { looks_torn: disk.is_in_last_sync(name, offset) }
    }
}

/// A fault that ends, for either kind of engine.
enum EngineFault {
    Memory(Fault),
    Tables(DiskFault),
}

impl Disks {
    /// Empty disks for so many workers, and for the table engine if there is a shape.
    pub fn new(workers: usize, tables: Option<TableShape>) -> Disks {
        Disks {
            logs: (0..workers).map(|_| MemDisk::new()).collect(),
            engine: EngineDisk::new(tables),
            keys: Arc::new(MemKeys::new(0)),
            identity: None,
            saved_time: None,
            wrong: BTreeMap::new(),
        }
    }

    /// Opens the engine, and the store above it.
    ///
    /// # Errors
    /// The engine's error message.
    pub fn open_store(&mut self, options: StoreOptions) -> Result<Store, String> {
        self.engine.open(&self.keys).and_then(|engine| Store::open(engine, options)).map_err(|e| e.to_string())
    }

    /// The power fails. Returns how many sectors the logs have lost.
    pub fn crash(&mut self, rng: &mut Rng) -> u64 {
        if let Some(tables) = self.engine.tables_mut() {
            tables.crash(rng);
        }
        let lost = |disk: &MemDisk| disk.stats().lost_sectors;
        let before: u64 = self.logs.iter().map(lost).sum();
        self.logs.iter().for_each(|disk| disk.crash(rng));
        self.logs.iter().map(lost).sum::<u64>() - before
    }

    /// Ends all errors and capacity limits.
    pub fn heal(&mut self) {
        self.end_log_errors();
        self.lift_log_capacity();
        self.wrong.clear();
        self.apply_engine_faults();
        if let Some(tables) = self.engine.tables_mut() {
            tables.keep_power();
        }
    }

    /// Ends errors of the logs.
    pub fn end_log_errors(&self) {
        self.logs.iter().for_each(MemDisk::heal);
    }

    /// The logs may grow again.
    pub fn lift_log_capacity(&self) {
        self.logs.iter().for_each(|disk| disk.set_capacity(None));
    }

    /// Ends the engine's fault with this number.
    pub fn end_engine(&mut self, number: usize) {
        if self.wrong.remove(&number).is_some() {
            self.apply_engine_faults();
        }
    }

    fn break_engine(&mut self, number: usize, fault: EngineFault) {
        self.wrong.insert(number, fault);
        self.apply_engine_faults();
    }

    /// Injects the active faults into the engine, and removes all others.
    fn apply_engine_faults(&self) {
        match &self.engine {
            EngineDisk::Memory(engine) => engine.heal(),
            EngineDisk::Tables(tables) => tables.heal(),
        }
        for fault in self.wrong.values() {
            match (&self.engine, fault) {
                (EngineDisk::Memory(engine), EngineFault::Memory(fault)) => engine.inject(fault.clone()),
                (EngineDisk::Tables(tables), EngineFault::Tables(fault)) => tables.inject(*fault),
                _ => unreachable!("a fault is made for the engine that it hits"),
            }
        }
    }

    /// Changes a byte of a log segment, if there is one.
    pub fn rot(&self, rng: &mut Rng) -> Option<LogDamage> {
        let (disk, name, length) = self.segment(rng)?;
        let offset = rng.below(length.max(1));
        disk.rot(&name, offset, 1 << rng.below(8)).then(|| LogDamage::at(disk, &name, offset as usize))
    }

    /// Copies a sector of a log segment over another, as a misdirected write does. `None` if that changed nothing.
    pub fn misdirect(&self, rng: &mut Rng) -> Option<LogDamage> {
        let (disk, name, _) = self.segment(rng)?;
        let mut bytes = disk.contents(&name)?;
        let sectors = (bytes.len() / SECTOR_BYTES) as u64;
        let (from, to) = (rng.below(sectors) as usize * SECTOR_BYTES, rng.below(sectors) as usize * SECTOR_BYTES);
        if sectors == 0 || bytes[from..from + SECTOR_BYTES] == bytes[to..to + SECTOR_BYTES] {
            return None;
        }
        let damage = LogDamage::at(disk, &name, to);
        bytes.copy_within(from..from + SECTOR_BYTES, to);
        disk.set_contents(&name, bytes);
        Some(damage)
    }

    /// Reads of one log segment fail until healed. Whether there was one.
    pub fn fail_reads(&self, rng: &mut Rng) -> bool {
        let Some((disk, name, length)) = self.segment(rng) else { return false };
        disk.fail_reads(&name, 0..length);
        true
    }

    /// Writes to all logs fail until healed.
    pub fn fail_writes(&self) {
        for disk in &self.logs {
            for name in disk.list().unwrap_or_default() {
                disk.fail_writes(&name, 0..u64::MAX);
            }
        }
    }

    /// The next sync of each log fails.
    pub fn fail_syncs(&self) {
        self.logs.iter().for_each(|disk| disk.fail_syncs(1));
    }

    /// Limits the logs to `free_bytes` more bytes, and the engine's space too.
    pub fn fill_up(&mut self, number: usize, free_bytes: u64) {
        for disk in &self.logs {
            disk.set_capacity(Some(disk.used_bytes() + free_bytes));
        }
        let fault = match self.engine.tables() {
            Some(tables) => {
                EngineFault::Tables(DiskFault::Capacity(tables.disk.used_bytes() + free_bytes / ENGINE_SPACE_DIVISOR))
            }
            None => EngineFault::Memory(Fault::Ingests(EngineError::Full("no room (injected)".into()))),
        };
        self.break_engine(number, fault);
    }

    /// The engine cannot write until healed.
    pub fn fail_engine(&mut self, number: usize, rng: &mut Rng) {
        let fault = match self.engine.tables() {
            Some(_) => EngineFault::Tables(DiskFault::error(rng)),
            None => EngineFault::Memory(Fault::Ingests(EngineError::Io("write failed (injected)".into()))),
        };
        self.break_engine(number, fault);
    }

    /// Damages one pair of a replica's data until healed, or one table for good. Whether there was one.
    pub fn damage_engine(&mut self, number: usize, whole_replica: bool, rng: &mut Rng) -> bool {
        let engine: &dyn Engine = match &mut self.engine {
            EngineDisk::Memory(engine) => engine,
            EngineDisk::Tables(tables) => return tables.rot(whole_replica, rng),
        };
        let mut keys: Vec<Vec<u8>> = Vec::new();
        let all = engine.scan(&[0], &[u8::MAX; 4], &mut |key, _| {
            // This fault spares the metadata of replicas and of the node.
            if key.get(4..8).is_some_and(|incarnation| incarnation != [0; 4]) {
                keys.push(key.to_vec());
            }
            ControlFlow::Continue(())
        });
        if all.is_err() || keys.is_empty() {
            return false;
        }
        let key = keys.swap_remove(rng.below(keys.len() as u64) as usize);
        let (start, end) = match key.first_chunk() {
            Some(replica) if whole_replica => {
                (replica.to_vec(), u64::from_be_bytes(*replica).saturating_add(1).to_be_bytes().to_vec())
            }
            _ => (key.clone(), [key.as_slice(), &[0]].concat()),
        };
        self.break_engine(number, EngineFault::Memory(Fault::Damage(start.into(), end.into())));
        true
    }

    /// One of the keys that the engine holds for a shard's data.
    pub fn key_of(&self, shard: ShardId, rng: &mut Rng) -> Option<Vec<u8>> {
        let (start, mut keys) = (u64::from(shard.0) << 32 | 1, Vec::new());
        let scanned =
            self.engine.readable()?.scan(&start.to_be_bytes(), &(shard.0 + 1).to_be_bytes(), &mut |key, _| {
                keys.push(key.to_vec());
                ControlFlow::Continue(())
            });
        (scanned.is_ok() && !keys.is_empty()).then(|| keys.swap_remove(rng.below(keys.len() as u64) as usize))
    }

    /// Whether the engine has corruption that healing does not end.
    pub fn is_corrupt(&self) -> bool {
        self.engine.readable().is_some_and(|engine| engine.damage().is_some())
            || self.engine.tables().is_some_and(TableDisk::is_rotten)
    }

    /// Whether the power has failed within a write of the engine.
    pub fn is_engine_halted(&self) -> bool {
        self.engine.tables().is_some_and(|tables| tables.disk.is_halted())
    }

    /// Whether a disk stands still because of a fault.
    pub fn is_halted(&self) -> bool {
        self.logs.iter().any(MemDisk::is_halted) || self.is_engine_halted()
    }

    /// Whether the engine has an active fault.
    pub fn is_engine_broken(&self) -> bool {
        !self.wrong.is_empty()
    }

    /// Whether an active fault makes calls fail.
    pub fn refuses(&self) -> bool {
        !self.wrong.is_empty() || self.logs.iter().any(|disk| disk.free_bytes().is_ok_and(|free| free < FREE_ALWAYS))
    }

    /// Calls that failed because of a fault.
    pub fn faults(&self) -> u64 {
        self.logs.iter().map(|disk| disk.stats().faults).sum()
    }

    fn segment(&self, rng: &mut Rng) -> Option<(&MemDisk, String, u64)> {
        let disk = &self.logs[rng.below(self.logs.len() as u64) as usize];
        let mut files = disk.list().ok()?;
        files.retain(|name| name.ends_with(".log"));
        files.sort();
        let name = files.get(rng.below(files.len() as u64) as usize)?.clone();
        let length = disk.contents(&name)?.len() as u64;
        Some((disk, name, length))
    }
}
