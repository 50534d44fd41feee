//! Opening the node's engine, and the store above it.

use crate::config::Config;
use crate::datadir::{DataDir, create_private_dir};
use crate::error::StartError;
use crate::node::{HEADROOM_MIN_BYTES, cache_bytes, large_write_bytes};
use encryption::Keys;
use std::sync::Arc;
use storage::{FjallEngine, FjallOptions, Store, StoreOptions};

/// Opens the applied state of all replicas.
pub(super) fn open_store(
    config: &Config,
    data: &DataDir,
    _keys: &Arc<dyn Keys>,
    hash_seed: u64,
) -> Result<Store, StartError> {
    let memory = config.limits.memory;
    let reserve = config.limits.log.reserve_bytes;
    let options = FjallOptions {
        block_cache_bytes: memory.block_cache_bytes as u64,
        reserve_bytes: reserve / 2,
        // Before the logs are short of room, and until they have enough again.
        scarce_bytes: reserve.saturating_add(4 * HEADROOM_MIN_BYTES),
        ..FjallOptions::default()
    };
    let path = data.engine();
    create_private_dir(&path).map_err(|error| StartError::Directory { path: path.clone(), error })?;
    let engine = FjallEngine::open(&path, &options)?;
    let options = StoreOptions {
        cache_bytes: cache_bytes(&memory, 0) as u64,
        flush_bytes: memory.active_table_bytes as u64,
        hash_seed,
    };
    let store = Store::open(Arc::new(engine), options)?;
    store.allow_large_writes(large_write_bytes(&memory) as u64);
    Ok(store)
}
