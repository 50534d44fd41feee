//! Finding out which keys a damaged table has lost, and rewriting it without them.
//!
//! The separators in a block's parent bound its keys, so a flipped bit costs the range of one block.

use super::cursor::{Direction, Merge};
use super::files::{table_name, table_number};
use super::format::Handle;
use super::manifest::MANIFEST;
use super::reader::Caching;
use super::tree::Tree;
use super::version::{Run, Table, overlapping};
use super::writer::RunWriter;
use crate::{DamagedTable, EngineError};
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

type Keys = Range<Vec<u8>>;

/// The levels of blocks above the data: the root, and the index partitions.
const INDEX_LEVELS: usize = 2;
/// The `DamagedTable::number` of the manifest. Files are numbered from 1.
const MANIFEST_NUMBER: u64 = 0;

/// A tree's state of salvaging.
#[derive(Default)]
pub(super) struct Salvage {
    /// The lost ranges of the tables that were examined.
    examined: Mutex<BTreeMap<u64, Vec<Keys>>>,
    /// Whether a table was replaced since the last step of compaction. The lock keeps the two apart.
    pub(super) is_plan_stale: Mutex<bool>,
}

/// An item of a walk through a table.
enum Found<'a> {
    Entry(&'a [u8], Option<Bytes>),
    Lost(Keys),
}

type Visit<'a> = &'a mut dyn FnMut(Found<'_>) -> Result<(), EngineError>;

impl Tree {
    /// See [`crate::Engine::damaged_tables`].
    pub(super) fn damaged_tables(&self) -> Result<Vec<DamagedTable>, EngineError> {
        let damaged = self.files.damaged.lock().clone();
        let (version, mut found) = (self.current(), BTreeMap::new());
        for (name, why) in damaged {
            let Some(number) = table_number(&name) else {
                found.insert(usize::MAX, DamagedTable { number: MANIFEST_NUMBER, why, lost: Vec::new() });
                continue;
            };
            match version.tables().enumerate().find(|(_, table)| table.number() == number) {
                Some((age, table)) => drop(found.insert(age, DamagedTable { number, why, lost: self.examine(table)? })),
                // Only a snapshot can still read it.
                None => self.clear_damage(number),
            }
        }
        Ok(found.into_values().rev().collect())
    }

    fn examine(&self, table: &Table) -> Result<Vec<Keys>, EngineError> {
        if let Some(lost) = self.salvage.examined.lock().get(&table.number()) {
            return Ok(lost.clone());
        }
        let mut lost = Vec::new();
        walk(table, &mut |found| {
            if let Found::Lost(keys) = found {
                lost.push(keys);
            }
            Ok(())
        })?;
        self.salvage.examined.lock().insert(table.number(), lost.clone());
        Ok(lost)
    }

    fn clear_damage(&self, number: u64) {
        self.files.damaged.lock().remove(&table_name(number));
        self.salvage.examined.lock().remove(&number);
    }

    /// See [`crate::Engine::salvage`].
    pub(super) fn salvage(&self, damaged: &DamagedTable) -> Result<(), EngineError> {
        if damaged.number == MANIFEST_NUMBER {
            return self.commit(|_| {}).map(|()| drop(self.files.damaged.lock().remove(MANIFEST)));
        }
        let mut is_plan_stale = self.salvage.is_plan_stale.lock();
        let (version, is_damaged) = (self.current(), |table: &Table| table.number() == damaged.number);
        let mut runs = version.runs();
        let Some(table) = runs.find_map(|run| run.iter().find(|table| is_damaged(table))) else { return Ok(()) };
        // A lost flush can span the whole engine. Older tables inside a lost range are dropped, which bounds the tombstones.
        let mut older = Vec::from_iter(runs.cloned());
        let is_lost = |table: &mut Table| damaged.lost.iter().any(|lost| lies_within(table, lost));
        let mut dropped = BTreeSet::new();
        for run in &mut older {
            dropped.extend(run.extract_if(.., is_lost).map(|table| table.number()));
        }
        let salvaged = self.rewrite(table, &older, damaged)?;
        *is_plan_stale = true;
        let committed = self.commit(|version| {
            for run in version.ingested.iter_mut().chain(&mut version.levels) {
                run.retain(|table| !dropped.contains(&table.number()));
                if let Some(at) = run.iter().position(is_damaged) {
                    run.splice(at..=at, salvaged.iter().cloned());
                }
            }
            version.ingested.retain(|run| !run.is_empty());
        });
        // A purge takes new files for purged ones, so it has to start again.
        *self.purge.lock() = None;
        committed.map(|()| self.clear_damage(damaged.number))
    }

    /// Copies the readable entries, and writes tombstones for the keys of `older` runs in the lost ranges.
    fn rewrite(&self, table: &Table, older: &[Run], damaged: &DamagedTable) -> Result<Run, EngineError> {
        let mut writer = RunWriter::new(&self.files, self.options.layout());
        let mut confirmed = 0;
        let mut add = |key: &[u8], value: Option<&[u8]>| writer.cut_before(key).and_then(|()| writer.add(key, value));
        walk(table, &mut |found| match found {
            Found::Entry(key, value) => add(key, value.as_deref()),
            Found::Lost(keys) if damaged.lost.contains(&keys) => {
                confirmed += 1;
                let runs = older.iter().map(|run| &run[overlapping(run, &keys.start, &keys.end)]);
                let mut merge = Merge::new(runs, &keys.start, Direction::Forward, Caching::Uncached)?;
                while let Some(top) = merge.top().filter(|top| top.key() < &keys.end[..]) {
                    add(top.key(), None)?;
                    merge.advance()?;
                }
                Ok(())
            }
            Found::Lost(_) => Err(self.examine_again(damaged)),
        })?;
        if confirmed < damaged.lost.len() {
            // A read error was transient.
            return Err(self.examine_again(damaged));
        }
        writer.finish()
    }

    fn examine_again(&self, damaged: &DamagedTable) -> EngineError {
        self.salvage.examined.lock().remove(&damaged.number);
        EngineError::Damaged(damaged.why.clone())
    }

    /// See [`crate::Engine::next_readable_key`].
    pub(super) fn next_readable_key(&self, start: &[u8]) -> Result<Option<Vec<u8>>, EngineError> {
        let mut least: Option<Vec<u8>> = None;
        for table in self.current().tables().filter(|table| table.last_key() >= start) {
            if least.as_ref().is_some_and(|least| least[..] <= table.first_key[..]) {
                continue;
            }
            least = least.into_iter().chain(first_readable_key(table, start)?).min();
        }
        Ok(least)
    }
}

/// The first readable key of a table from `start` on.
fn first_readable_key(table: &Table, start: &[u8]) -> Result<Option<Vec<u8>>, EngineError> {
    match Merge::new(std::iter::once(std::slice::from_ref(table)), start, Direction::Forward, Caching::Cached) {
        Err(EngineError::Damaged(_)) => {}
        merge => return Ok(merge?.top().map(|top| top.key().to_vec())),
    }
    let mut first = None;
    walk(table, &mut |found| {
        if let Found::Entry(key, _) = found
            && key >= start
        {
            first.get_or_insert_with(|| key.to_vec());
        }
        Ok(())
    })?;
    Ok(first)
}

fn lies_within(table: &Table, keys: &Keys) -> bool {
    keys.start[..] <= table.first_key[..] && table.last_key() < &keys.end[..]
}

fn successor(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}

/// Reads a table from its file in key order, and continues after damage.
fn walk(table: &Table, visit: Visit<'_>) -> Result<(), EngineError> {
    walk_block(table, table.file.root, INDEX_LEVELS, table.first_key.to_vec()..successor(table.last_key()), visit)
}

/// Walks the `keys` of a block that is `height` levels above the data.
fn walk_block(table: &Table, handle: Handle, height: usize, keys: Keys, visit: Visit<'_>) -> Result<(), EngineError> {
    let file = &table.file;
    let block = match file.load(handle, Caching::Uncached) {
        Err(EngineError::Damaged(_)) => return visit(Found::Lost(keys)),
        loaded => loaded?,
    };
    let entry_at = |index| {
        let (entry, mut key) = (file.well_formed(block.entry(index))?, Vec::new());
        block.copy_key(&entry, &mut key);
        Ok::<_, EngineError>((entry, key))
    };
    for index in 0..block.len() {
        let (entry, key) = entry_at(index)?;
        if height > 0 {
            let end = if index + 1 < block.len() { entry_at(index + 1)?.1 } else { keys.end.clone() };
            let keys = key.max(keys.start.clone())..end;
            if !keys.is_empty() {
                walk_block(table, file.child_handle(&block, index)?, height - 1, keys, visit)?;
            }
        } else if keys.contains(&key) {
            match file.value(&block, &entry) {
                Err(EngineError::Damaged(_)) => visit(Found::Lost(key.clone()..successor(&key)))?,
                value => visit(Found::Entry(&key, value?))?,
            }
        }
    }
    Ok(())
}
