//! Restores from a destination that has subject keys, by way of an encrypted temporary store.

use crate::{Error, Options};
use backup::{Archive, Plan};
use encryption::ThrowawayKey;
use shredding::{Apply, KeyStore, LeftOut};
use std::sync::Arc;
use stdx::escape;
use storage::{EngineError, Store, StoreOptions, TableEngine, TableOptions};

/// Opens the subject keys. Once any backup at a destination is sealed, all need them, or an older one would bring erased subjects back.
pub fn open_keys(archive: &Archive, plan: &Plan, options: &Options) -> Result<Option<KeyStore>, Error> {
    if let Some(store) = &options.subject_keys {
        let keys = KeyStore::open(store.clone(), plan.map.backups.source)?;
        keys.read()?;
        return Ok(Some(keys));
    }
    let others = || archive.timelines().map(|all| all.into_iter().flatten().rev().find_map(|t| t.summary.subject_keys));
    // The URL comes from the store, so it is shown and never opened.
    match plan.timeline.summary.subject_keys.clone().map_or_else(others, |url| Ok(Some(url)))? {
        Some(url) => Err(Error::Usage(format!(
            "these backups need their subject keys, which were at {}; name them with --subject-keys URL",
            escape(&url)
        ))),
        None => Ok(None),
    }
}

pub fn replay(archive: &Archive, plan: &Plan, keys: &KeyStore, apply: Apply<'_, Error>) -> Result<LeftOut, Error> {
    let folder = tempfile::Builder::new().prefix("polder-restore-").tempdir();
    let (folder, mut secret) = (folder.map_err(|error| EngineError::Io(error.to_string()))?, [0; 32]);
    if !platform::fill_secret(&mut secret) {
        return Err(Error::Failed("the system gives no random numbers".to_owned()));
    }
    let key = Arc::new(ThrowawayKey::new(secret));
    let engine = TableEngine::open(&folder.path().join("engine"), &TableOptions::default(), key)?;
    let scratch = Store::open(Arc::new(engine), StoreOptions::default())?;
    shredding::replay(archive, plan, keys, &scratch, apply)
}

pub fn notes(LeftOut { erased, incomplete_keys }: LeftOut) -> impl Iterator<Item = String> {
    let erased = erased.then(|| "the data of erased subjects was left out".to_owned());
    let incomplete = (incomplete_keys > 0).then(|| {
        format!("keys left out because some of their contents were sealed with a destroyed key: {incomplete_keys}")
    });
    erased.into_iter().chain(incomplete)
}
