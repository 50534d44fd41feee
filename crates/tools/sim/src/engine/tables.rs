//! The table engine on a simulated disk: its starts and ends, its compaction, and the faults of its files.

use super::TableShape;
use super::checked::{CheckedEngine, Model};
use crate::fault::{Counts, Kind};
use crate::invariants::Broken;
use encryption::{KeyId, Keys, MemKeys};
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use stdx::Rng;
use storage::{Disk, Engine, EngineError, MemDisk, SteppedCompactor, TableEngine};

/// The engine's directory in messages.
const PATH: &str = "engine";
/// The name under which a manifest is written.
const NEW_MANIFEST: &str = "MANIFEST.new";
/// An offset in a table's first data block.
const FIRST_BLOCK_OFFSET: u64 = 50;
/// Compaction that has had no work for so many ticks looks for that of an idle engine.
const CALM_TICKS: u64 = 40;
/// A power cut comes after up to so many changes of the disk: about those of a flush and a step of compaction.
const CUT_CHANGES_MAX: u64 = 30;
/// One power cut in so many is followed by another, within so many changes of the next start.
const SECOND_CUT_ONE_IN: u64 = 4;
const START_CHANGES_MAX: u64 = 4;
/// At one end of a process in so many, the engine's unsynced writes stay in the page cache. A later power cut may still lose them.
const CACHE_SURVIVES_ONE_IN: u64 = 4;

/// A temporary fault of the disk.
#[derive(Clone, Copy)]
pub enum DiskFault {
    /// It holds only so many bytes.
    Capacity(u64),
    /// No manifest can be written.
    ManifestWrites,
    /// So many syncs of files fail.
    FileSyncs(u32),
    /// Every nth sync of the directory fails, which can leave a commit in doubt.
    DirectorySyncs(u32),
}

impl DiskFault {
    /// One of the I/O errors.
    pub fn error(rng: &mut Rng) -> DiskFault {
        match rng.below(4) {
            0 => DiskFault::ManifestWrites,
            1 => DiskFault::FileSyncs(rng.range(1, 5) as u32),
            _ => DiskFault::DirectorySyncs(rng.range(1, 6) as u32),
        }
    }
}

/// A flipped bit.
struct Rot {
    name: String,
    offset: u64,
    mask: u8,
}

/// The engine of a process.
struct Running {
    engine: Arc<CheckedEngine>,
    compactor: Arc<SteppedCompactor>,
    keys: Arc<MemKeys>,
    idle_ticks: u64,
}

/// The directory of a node's table engine.
pub struct TableDisk {
    /// Its files.
    pub disk: MemDisk,
    shape: TableShape,
    model: Model,
    running: Option<Running>,
    rotten: Vec<Rot>,
    /// The data keys that the last process could not have retired.
    needed_keys: Option<BTreeSet<KeyId>>,
    /// The power fails again after so many changes of the next start.
    second_cut: Option<u64>,
    is_cut_in_compaction: bool,
    /// The violation that was found when the engine was opened.
    broken: Option<Broken>,
}

impl TableDisk {
    pub(super) fn new(shape: TableShape) -> TableDisk {
        TableDisk {
            disk: MemDisk::new(),
            shape,
            model: Model::new(),
            running: None,
            rotten: Vec::new(),
            needed_keys: None,
            second_cut: None,
            is_cut_in_compaction: false,
            broken: None,
        }
    }

    pub(super) fn open(&mut self, keys: &Arc<MemKeys>) -> Result<Arc<dyn Engine>, EngineError> {
        if let Some(changes) = self.second_cut.take() {
            self.disk.halt_after(changes);
        }
        let (inner, compactor) =
            TableEngine::open_stepped(self.disk.clone(), Path::new(PATH), self.shape.options(), keys.clone())?;
        if self.disk.is_halted() {
            return Err(EngineError::Io("the power has failed".into()));
        }
        // The name of a table that no manifest has listed may be used again.
        let names = self.names();
        self.rotten.retain(|rot| names.contains(&rot.name));
        let checked = self.check_damage(&inner).and_then(|()| self.check_keys(&inner));
        self.broken = self.broken.take().or(checked.and_then(|()| self.model.compare_reopened(&inner)).err());
        let engine = Arc::new(CheckedEngine { inner, model: self.model.clone() });
        self.running = Some(Running { engine: engine.clone(), compactor, keys: keys.clone(), idle_ticks: 0 });
        Ok(engine)
    }

    pub(super) fn engine(&self) -> Option<&dyn Engine> {
        Some(self.running.as_ref()?.engine.as_ref())
    }

    /// The process dies, and usually the machine loses power too.
    pub fn crash(&mut self, rng: &mut Rng) {
        if self.disk.is_halted() {
            let kind = match &self.running {
                None => Kind::CutInStart,
                Some(_) if self.is_cut_in_compaction => Kind::CutInCompaction,
                Some(_) => Kind::PowerCut,
            };
            self.model.count(kind, 1);
            self.second_cut = rng.one_in(SECOND_CUT_ONE_IN).then(|| rng.range(1, START_CHANGES_MAX + 1));
        }
        self.is_cut_in_compaction = false;
        if let Some(Running { engine, keys, .. }) = self.running.take() {
            let active = keys.active().map_or(KeyId::PLAINTEXT, |key| key.id);
            self.needed_keys = Some(engine.bytes_by_key().into_keys().chain([active]).collect());
        }
        if rng.one_in(CACHE_SURVIVES_ONE_IN) {
            return self.disk.kill();
        }
        let before = self.disk.stats();
        self.disk.crash(rng);
        let after = self.disk.stats();
        self.model.count(Kind::TornEngineFile, u64::from(after.lost_sectors > before.lost_sectors));
        self.model.count(Kind::LostName, after.lost_names - before.lost_names);
    }

    /// One tick of the compaction thread; `round` counts the ticks.
    pub fn compact(&mut self, round: u64) {
        let Some(running) = &mut self.running else { return };
        running.idle_ticks = if running.compactor.is_awake() { 0 } else { running.idle_ticks + 1 };
        if running.idle_ticks >= CALM_TICKS {
            running.compactor.wake_idle();
        }
        if round.is_multiple_of(self.shape.round_ticks) && !self.disk.is_halted() {
            if running.compactor.step() {
                self.model.count(Kind::Compaction, 1);
                self.model.count(Kind::EncryptedCompaction, u64::from(running.keys.active().is_some()));
            }
            self.is_cut_in_compaction = self.disk.is_halted();
        }
    }

    /// The power fails in one of the engine's next writes.
    pub fn cut_power_soon(&self, rng: &mut Rng) {
        if !self.disk.is_halted() {
            self.disk.halt_after(rng.range(1, CUT_CHANGES_MAX + 1));
        }
    }

    /// Calls off the power cuts that have not happened yet.
    pub fn keep_power(&mut self) {
        self.second_cut = None;
        if !self.disk.is_halted() {
            self.disk.halt_after(u64::MAX);
        }
    }

    /// Adds a fault.
    pub fn inject(&self, fault: DiskFault) {
        match fault {
            DiskFault::Capacity(bytes) => self.disk.set_capacity(Some(bytes)),
            DiskFault::ManifestWrites => self.disk.fail_writes(NEW_MANIFEST, 0..u64::MAX),
            DiskFault::FileSyncs(count) => self.disk.fail_syncs(count),
            DiskFault::DirectorySyncs(nth) => self.disk.fail_directory_syncs(nth),
        }
    }

    /// Removes all injected faults.
    pub fn heal(&self) {
        self.disk.heal();
        self.disk.set_capacity(None);
    }

    /// Flips a bit of a table, anywhere or where every scan meets it. Returns whether there was a table that the node could repair.
    pub fn rot(&mut self, is_in_data: bool, rng: &mut Rng) -> bool {
        let mut names = self.names();
        names.retain(|name| name.ends_with(".table"));
        if names.is_empty() || self.engine().and_then(Engine::protected_records).is_none() {
            return false;
        }
        let name = names.swap_remove(rng.below(names.len() as u64) as usize);
        let bytes = self.disk.contents(&name).map_or(0, |bytes| bytes.len() as u64);
        let (offset, mask) = (if is_in_data { FIRST_BLOCK_OFFSET } else { rng.below(bytes.max(1)) }, 1 << rng.below(8));
        let is_done = self.disk.rot(&name, offset, mask);
        self.rotten.extend(is_done.then_some(Rot { name, offset, mask }));
        is_done
    }

    /// Whether a table has a flipped bit, noticed or not.
    pub fn is_rotten(&self) -> bool {
        !self.rotten.is_empty() && self.names().iter().any(|name| self.rotten.iter().any(|rot| rot.name == *name))
    }

    /// Flips back the bits that the engine has not noticed. They may never be read, so the cluster would never become intact.
    pub fn undo_unnoticed_rot(&mut self) {
        if !self.rotten.is_empty() && self.engine().is_some_and(|engine| engine.damage().is_none()) {
            for Rot { name, offset, mask } in self.rotten.drain(..) {
                self.disk.rot(&name, offset, mask);
            }
        }
    }

    /// The counts since the previous call.
    pub fn take_counts(&self) -> Counts {
        self.model.take_counts()
    }

    /// The rules that are cheap to check, and those of the last start.
    pub fn check(&mut self) -> Result<(), Broken> {
        self.broken.take().map_or(Ok(()), Err)?;
        self.running.as_ref().map_or(Ok(()), |running| self.check_damage(&running.engine.inner))
    }

    /// Reads the whole engine, and compares it with its model.
    pub fn check_contents(&self) -> Result<(), Broken> {
        self.running.as_ref().map_or(Ok(()), |running| self.model.compare(&running.engine.inner))
    }

    /// Only rot damages a file. No power cut, failed write or full disk may.
    fn check_damage(&self, engine: &TableEngine) -> Result<(), Broken> {
        let is_injected =
            |why: &String| self.rotten.iter().any(|rot| why.starts_with(&format!("{PATH}/{} ", rot.name)));
        engine.damage().filter(|why| !is_injected(why)).map_or(Ok(()), |why| Err(format!("{why}, without any rot")))
    }

    /// A data key that the engine no longer lists may be destroyed, so no power cut may bring back a file that needs it.
    fn check_keys(&self, engine: &TableEngine) -> Result<(), Broken> {
        let is_retired = |key: &KeyId| self.needed_keys.as_ref().is_some_and(|needed| !needed.contains(key));
        let retired = engine.bytes_by_key().into_keys().find(is_retired);
        retired.map_or(Ok(()), |key| Err(format!("the engine needs data key {key}, which it had reported as unused")))
    }

    fn names(&self) -> Vec<String> {
        self.disk.list().unwrap_or_default()
    }
}
