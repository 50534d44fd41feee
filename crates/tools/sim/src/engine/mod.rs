//! The engine below a node's store: a map in memory, or the server's table engine on a simulated disk.

mod checked;
mod shape;
mod tables;

pub use shape::{FIRST_TABLE_SEED, TableShape};
pub use tables::{DiskFault, TableDisk};

use encryption::MemKeys;
use std::sync::Arc;
use storage::{Engine, EngineError, MemEngine};

/// The part of a node's disks that holds applied state.
pub enum EngineDisk {
    /// Whatever it accepts is durable. Faults are errors that it returns on request.
    Memory(MemEngine),
    /// Faults hit its files.
    Tables(Box<TableDisk>),
}

impl EngineDisk {
    /// An empty disk, for the table engine if there is a shape.
    pub fn new(tables: Option<TableShape>) -> EngineDisk {
        match tables {
            Some(shape) => EngineDisk::Tables(Box::new(TableDisk::new(shape))),
            None => EngineDisk::Memory(MemEngine::new()),
        }
    }

    /// Opens the engine for a process that starts.
    ///
    /// # Errors
    /// The engine's error.
    pub fn open(&mut self, keys: &Arc<MemKeys>) -> Result<Arc<dyn Engine>, EngineError> {
        match self {
            EngineDisk::Memory(engine) => Ok(Arc::new(engine.clone())),
            EngineDisk::Tables(tables) => tables.open(keys),
        }
    }

    /// The engine, if it can be read now. Tables can only while a process has them open.
    pub fn readable(&self) -> Option<&dyn Engine> {
        match self {
            EngineDisk::Memory(engine) => Some(engine),
            EngineDisk::Tables(tables) => tables.engine(),
        }
    }

    /// The table engine's disk; `None` for the engine in memory.
    pub fn tables(&self) -> Option<&TableDisk> {
        match self {
            EngineDisk::Memory(_) => None,
            EngineDisk::Tables(tables) => Some(tables),
        }
    }

    /// See [`EngineDisk::tables`].
    pub fn tables_mut(&mut self) -> Option<&mut TableDisk> {
        match self {
            EngineDisk::Memory(_) => None,
            EngineDisk::Tables(tables) => Some(tables),
        }
    }
}
