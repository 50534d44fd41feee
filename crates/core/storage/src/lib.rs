//! What a node keeps: the replicated log (fsynced before a write is acknowledged) and the engine that holds applied
//! state, over a `Disk` that the server makes real and the simulator makes cruel.
//!
//! ```text
//!   consensus side ─ WriteSet ─▶ log::LogWriter ─▶ segments on Disk          (durable: fsynced)
//!   state side ─ Batch ─▶ Replica: active table ─▶ frozen ─▶ flush ─▶ Engine (may lag; the log covers the gap)
//!   readers ─ View ──────▶ Replica: active, frozen, cache, Engine
//! ```
//!
//! Invariants: knows nothing of commands or Raft; never decides, only keeps. Not here: who may read, what a key means.

mod batch;
mod disk;
mod disk_real;
mod engine;
pub mod log;
mod lookups;
mod memdisk;
mod replica;
mod view;
mod waiting;

pub use batch::{Batch, Op};
pub use disk::{Disk, DiskFile};
pub use disk_real::{RealDisk, RealFile};
pub use engine::{
    Change, DamagedTable, Engine, EngineFormat, EngineStats, Fault, FjallEngine, FjallOptions, MAX_ENGINE_KEY_BYTES,
    MIGRATION_EXTENSIONS, MemEngine, Migration, MigrationStep, Purpose, SteppedCompactor, TableEngine, TableOptions,
};
pub use lookups::Lookups;
pub use memdisk::{DiskStats, MemDisk, MemFile, SECTOR_BYTES};
pub use replica::{
    Applied, CacheShare, Checksum, Chunk, Finding, FlushReport, GarbageReport, Install, MemoryUse, PREFETCH_KEYS,
    ReadGuard, Replica, ReplicaSnapshot, Store, StoreOptions, Summed,
};
pub use view::{EngineError, View};
pub use waiting::{Miss, allow_waiting, before_waiting, counted_waits, counting_waits, without_waiting};
