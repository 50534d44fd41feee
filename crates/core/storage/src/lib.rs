//! A node's persistent state: the Raft log (fsynced before a write is acknowledged) and the engine that holds applied state. Both use a
//! `Disk`: the file system in the server, memory with injected faults in the simulator.
//!
//! ```text
//!   consensus side ─ WriteSet ─▶ log::LogWriter ─▶ segments on Disk          (durable: fsynced)
//!   state side ─ Batch ─▶ Replica: active table ─▶ frozen ─▶ flush ─▶ Engine (may lag; the log covers the gap)
//!   readers ─ View ──────▶ Replica: active, frozen, cache, Engine
//! ```
//!
//! Invariant: it stores data, and knows nothing of commands or the Raft protocol. Not here: access control, the meaning of keys.

mod batch;
mod disk;
mod disk_real;
mod engine;
pub mod log;
mod lookups;
mod memdisk;
mod op_ref;
mod replica;
pub mod source;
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
pub use op_ref::{OpRef, SharedSlice};
pub use replica::{
    Applied, CacheShare, Checksum, Chunk, Finding, FlushReport, GarbageReport, Install, MemoryUse, PREFETCH_KEYS,
    PREFETCH_KEYS_MIN, ReadGuard, Replica, ReplicaSnapshot, SpanChecksum, Store, StoreOptions,
};
pub use view::{EngineError, View, Visit};
pub use waiting::{Miss, allow_waiting, before_waiting, counted_waits, counting_waits, without_waiting};
