//! Opening the node's engine and the store above it, and migrating an engine of the earlier format.

use super::listeners::Entrance;
use config::Config;
use encryption::Keys;
use host::bootstrap::WaitReason;
use host::datadir::{DataDir, create_private_dir};
use host::error::StartError;
use host::{HEADROOM_MIN_BYTES, cache_bytes, large_write_bytes};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, Instant};
use storage::{
    Engine, EngineError, EngineFormat, FjallEngine, FjallOptions, Migration, MigrationStep, Store, StoreOptions,
    TableEngine, TableOptions,
};
use tokio::sync::oneshot;

/// How often a migration logs its progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
/// Compaction gets one thread for each so many cores, and at most `COMPACTORS_MAX`.
const CORES_PER_COMPACTOR: f64 = 4.0;
const COMPACTORS_MAX: usize = 8;
/// Opening a table takes three small reads, so these threads mostly wait.
const OPENING_THREADS: usize = 32;

fn table_options(config: &Config) -> TableOptions {
    let reserve = config.limits.log.reserve_bytes;
    TableOptions {
        block_cache_bytes: config.limits.memory.block_cache_bytes as u64,
        open_files: config.limits.open_tables,
        compaction_threads: ((platform::cpu_limit() / CORES_PER_COMPACTOR) as usize).clamp(1, COMPACTORS_MAX),
        opening_threads: OPENING_THREADS,
        compression: config.compression,
        group_bytes: TableOptions::STORE_GROUP_BYTES,
        reserve_bytes: reserve / 2,
        // Before the logs are short of space, and until they have enough again.
        low_space_bytes: reserve.saturating_add(4 * HEADROOM_MIN_BYTES),
        ..TableOptions::default()
    }
}

/// Whether every shard of this node has a replica elsewhere.
pub(super) fn is_replicated(config: &Config, data: &DataDir) -> bool {
    config.peers.len() > 1 && !data.has_unreplicated_data(config.node)
}

/// Opens the applied state of all replicas.
pub(super) fn open_store(
    config: &Config,
    data: &DataDir,
    keys: &Arc<dyn Keys>,
    hash_seed: u64,
) -> Result<Store, StartError> {
    let memory = config.limits.memory;
    let options = StoreOptions {
        cache_bytes: cache_bytes(&memory, 0) as u64,
        flush_bytes: memory.active_table_bytes as u64,
        hash_seed,
    };
    let store = Store::open(open_engine(config, data, keys)?, options)?;
    store.allow_large_writes(large_write_bytes(&memory) as u64);
    Ok(store)
}

fn open_engine(config: &Config, data: &DataDir, keys: &Arc<dyn Keys>) -> Result<Arc<dyn Engine>, StartError> {
    let (path, options, format) = (data.engine(), table_options(config), data.engine_format()?);
    if keys.active().is_some() && format == EngineFormat::Fjall {
        return Err(StartError::EngineNotMigrated {
            why: format!("its cluster is at version {}", data.cluster_version()),
            remedy: "run `polder cluster upgrade --finish` first",
        });
    }
    create_private_dir(&path).map_err(|error| StartError::Directory { path: path.clone(), error })?;
    if format == EngineFormat::Fjall {
        let TableOptions { block_cache_bytes, reserve_bytes, low_space_bytes, .. } = options;
        let options = FjallOptions { block_cache_bytes, reserve_bytes, low_space_bytes, ..FjallOptions::default() };
        return Ok(Arc::new(FjallEngine::open(&path, &options)?));
    }
    let options = TableOptions { is_replicated: is_replicated(config, data), ..options };
    let engine = TableEngine::open(&path, &options, keys.clone())?;
    Migration::new(&path).remove_source()?;
    Ok(Arc::new(engine))
}

/// Completes or undoes an interrupted migration, and returns the one that is due, if any.
fn due_migration(data: &DataDir) -> Result<Option<Migration>, StartError> {
    let migration = Migration::new(&data.engine());
    migration.recover()?;
    let formats = (data.engine_format()?, data.preferred_engine_format());
    Ok((formats == (EngineFormat::Fjall, EngineFormat::Tables)).then_some(migration))
}

/// Refuses to turn encryption on if the migration that it needs would not fit. Call it before the key ring is written: from then on the node
/// cannot start without its key.
pub(super) fn check_space_to_encrypt(config: &Config, data: &DataDir) -> Result<(), StartError> {
    let Some(migration) = due_migration(data)?.filter(|_| config.encryption.key.is_some()) else { return Ok(()) };
    migration.check_space(&table_options(config)).map_err(|error| match error {
        EngineError::Full(why) => StartError::EngineNotMigrated {
            why,
            remedy: "free disk space, or leave encryption off until there is enough",
        },
        other => other.into(),
    })
}

/// Converts an engine of fjall once no earlier release can come back. If that fails, a node without encryption goes on with fjall.
pub(super) fn migrate_engine(
    config: &Config,
    data: &DataDir,
    keys: &Arc<dyn Keys>,
    entrance: &Entrance<'_>,
) -> Result<(), StartError> {
    let Some(migration) = due_migration(data)? else { return Ok(()) };
    tracing::info!(path = %data.engine().display(), "migrating the engine to the new table format");
    let began = Instant::now();
    let Err(error) = run_migration(&migration, &table_options(config), keys, entrance)? else {
        tracing::info!(event = "engine-migrated", seconds = began.elapsed().as_secs(), "the engine is migrated");
        return Ok(());
    };
    migration.recover()?;
    match error {
        _ if keys.active().is_none() => {
            tracing::warn!(%error, "the engine could not be migrated; it keeps its format until the next start");
            Ok(())
        }
        EngineError::Full(why) => {
            Err(StartError::EngineNotMigrated { why, remedy: "free disk space for a copy of it" })
        }
        other => Err(other.into()),
    }
}

/// Runs a migration on a thread of its own, so that the HTTP port tells its progress and a signal stops it.
fn run_migration(
    migration: &Migration,
    options: &TableOptions,
    keys: &Arc<dyn Keys>,
    entrance: &Entrance<'_>,
) -> Result<Result<(), EngineError>, StartError> {
    let (reason, (sender, receiver)) = (&WaitReason::default(), oneshot::channel());
    let work = move || {
        let mut logged = Instant::now();
        let result = migration.run(options, keys, &mut |step| {
            let progress = format!("migrating the engine: {}", describe(step));
            if logged.elapsed() >= PROGRESS_INTERVAL {
                tracing::info!("{progress}");
                logged = Instant::now();
            }
            *reason.lock() = vec![progress];
            if sender.is_closed() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        // The receiver is gone after a signal.
        let _ = sender.send(result.map(drop));
    };
    std::thread::scope(|scope| {
        std::thread::Builder::new().name("engine-migrate".into()).spawn_scoped(scope, work)?;
        entrance.wait(reason, receiver)?.map_err(|_| StartError::Failed("the engine's migration ended early".into()))
    })
}

fn describe(step: MigrationStep) -> String {
    match step {
        MigrationStep::Copying { written_bytes, source_bytes } => {
            format!("{} MiB of about {} MiB copied", written_bytes >> 20, source_bytes >> 20)
        }
        MigrationStep::Verifying { records, total } => format!("{records} of {total} records verified"),
        MigrationStep::Verified | MigrationStep::SetAside | MigrationStep::Switched => "switching to the copy".into(),
    }
}
