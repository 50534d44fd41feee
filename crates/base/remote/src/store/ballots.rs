//! Creating an object only once, on a store without conditional writes.
//!
//! The writers of one name agree on its content by single-decree Paxos, with the store as shared memory (Gafni and Lamport, "Disk
//! Paxos"). No clock is involved, and a writer that dies blocks nobody.
//!
//! ```text
//!   put KEY-BALLOT.prepare ─▶ list ─▶ put KEY-BALLOT.accept ─▶ list ─▶ the object is still absent ─▶ put it ─▶ delete KEY-*
//! ```
//!
//! A writer that lists a higher ballot starts again above it. One that lists an accepted content proposes the highest in place of
//! its own. Ballots are deleted only once the object exists, so the last look at the object catches a writer that missed them.
//!
//! Invariant: all writers that put the object put the same bytes, if reads and listings show every completed write.

use backup::{Store, StoreError};
use bytes::Bytes;
use ring::rand::SystemRandom;
use std::collections::BTreeSet;
use std::time::Duration;

/// Holds the ballots in progress. Listings leave it out.
pub(super) const FOLDER: &str = ".ballots";
/// How often a writer may be outbid before it leaves the retry to its caller.
const ATTEMPTS_MAX: u32 = 12;
/// The longest pause after the first lost ballot; it grows with each one.
const PAUSE_MS: u64 = 50;

/// A store whose `create` uses ballots.
#[derive(Debug)]
pub(super) struct Ballots<S>(pub S);

impl<S: Store> Store for Ballots<S> {
    fn put(&self, name: &str, bytes: Bytes) -> Result<(), StoreError> {
        self.0.put(name, bytes)
    }

    fn create(&self, name: &str, bytes: Bytes) -> Result<(), StoreError> {
        create(&self.0, name, &bytes)
    }

    fn get(&self, name: &str) -> Result<Bytes, StoreError> {
        self.0.get(name)
    }

    fn get_all(&self, names: &[String]) -> Vec<Result<Bytes, StoreError>> {
        self.0.get_all(names)
    }

    fn list(&self, folder: &str) -> Result<BTreeSet<String>, StoreError> {
        self.0.list(folder)
    }

    fn delete(&self, names: &[String]) -> Result<(), StoreError> {
        self.0.delete(&[&left_for(&self.0, names)?, names].concat())
    }
}

/// As [`Store::create`], with `store`'s other methods.
pub(super) fn create(store: &dyn Store, name: &str, bytes: &Bytes) -> Result<(), StoreError> {
    let exists = || StoreError::Exists(name.to_owned());
    if read(store, name)?.is_some() {
        return Err(exists());
    }
    let mut round = 1;
    for attempt in 1..=ATTEMPTS_MAX {
        let writer = random().map_err(StoreError::Unavailable)?;
        if let Some(content) = propose(store, name, bytes, &mut round, writer)? {
            store.delete(&left_for(store, &[name.to_owned()])?)?;
            return if content == bytes { Ok(()) } else { Err(exists()) };
        }
        std::thread::sleep(Duration::from_millis(writer % (PAUSE_MS * u64::from(attempt))));
    }
    Err(StoreError::Unavailable(format!("other writers keep competing for {name}")))
}

/// One ballot. Returns the object's content once it exists; otherwise raises `round` for the next ballot.
fn propose(
    store: &dyn Store,
    name: &str,
    own: &Bytes,
    round: &mut u32,
    writer: u64,
) -> Result<Option<Bytes>, StoreError> {
    let key = key(name);
    // Names sort as their ballots do.
    let ballot = format!("{FOLDER}/{key}-{round:010}-{writer:016x}");
    let mut list_unless_outbid = || -> Result<_, StoreError> {
        let listed = left_for(store, &[name.to_owned()])?;
        let rounds = listed.iter().filter_map(|other| other.split('-').nth(1)?.parse::<u32>().ok());
        *round = rounds.fold(*round, u32::max).saturating_add(1);
        let is_outbid = listed.iter().any(|other| *other > ballot && !other.starts_with(&ballot));
        Ok((!is_outbid).then_some(listed))
    };
    store.put(&format!("{ballot}.prepare"), Bytes::new())?;
    let Some(listed) = list_unless_outbid()? else { return read(store, name) };
    let content = match listed.iter().rfind(|other| other.ends_with(".accept")) {
        Some(highest) => read(store, highest)?,
        None => Some(own.clone()),
    };
    let Some(content) = content else { return read(store, name) };
    store.put(&format!("{ballot}.accept"), content.clone())?;
    let is_chosen = list_unless_outbid()?.is_some();
    match read(store, name)? {
        None if is_chosen => store.put(name, content.clone()).map(|()| Some(content)),
        found => Ok(found),
    }
}

/// The ballots for these names, sorted. They hold copies of the content, so they must not outlive a deleted object.
pub(super) fn left_for(store: &dyn Store, names: &[String]) -> Result<Vec<String>, StoreError> {
    let keys: BTreeSet<_> = names.iter().map(|name| key(name)).collect();
    let is_theirs = |ballot: &String| ballot.split_once('-').is_some_and(|(key, _)| keys.contains(key));
    Ok(store.list(FOLDER)?.into_iter().filter(is_theirs).map(|ballot| format!("{FOLDER}/{ballot}")).collect())
}

fn key(name: &str) -> String {
    let digest = ring::digest::digest(&ring::digest::SHA256, name.as_bytes());
    digest.as_ref()[..16].iter().map(|byte| format!("{byte:02x}")).collect()
}

fn read(store: &dyn Store, name: &str) -> Result<Option<Bytes>, StoreError> {
    match store.get(name) {
        Err(StoreError::NotFound(_)) => Ok(None),
        found => found.map(Some),
    }
}

pub(super) fn random() -> Result<u64, String> {
    let bytes = ring::rand::generate(&SystemRandom::new()).map_err(|_| "the system provides no random bytes")?;
    Ok(u64::from_le_bytes(bytes.expose()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use backup::MemStore;
    use parking_lot::Mutex;

    /// Before one of its requests, a rival makes some requests of its own and then dies.
    #[derive(Debug)]
    struct Interrupted<'a> {
        store: &'a MemStore,
        requests: Mutex<usize>,
        /// Before which request the rival runs, and how many it makes.
        rival: Option<(usize, usize)>,
        dies_at: usize,
        /// Whether the rival succeeded, and every content that was put under the name.
        seen: &'a Mutex<(bool, BTreeSet<Bytes>)>,
    }

    impl Interrupted<'_> {
        fn step(&self) -> Result<&MemStore, StoreError> {
            let mut requests = self.requests.lock();
            if let Some((_, dies_at)) = self.rival.filter(|(at, _)| *at == *requests) {
                let rival = Interrupted { requests: Mutex::new(0), rival: None, dies_at, ..*self };
                let has_won = create(&rival, "name", &"rival".into()).is_ok();
                self.seen.lock().0 = has_won;
            }
            *requests += 1;
            (*requests <= self.dies_at).then_some(self.store).ok_or(StoreError::Unavailable("dead".into()))
        }
    }

    impl Store for Interrupted<'_> {
        fn put(&self, name: &str, bytes: Bytes) -> Result<(), StoreError> {
            self.step()?.put(name, bytes.clone())?;
            self.seen.lock().1.extend((name == "name").then_some(bytes));
            Ok(())
        }

        fn create(&self, _: &str, _: Bytes) -> Result<(), StoreError> {
            Err(StoreError::Refused("no conditional writes".into()))
        }

        fn get(&self, name: &str) -> Result<Bytes, StoreError> {
            self.step()?.get(name)
        }

        fn list(&self, folder: &str) -> Result<BTreeSet<String>, StoreError> {
            self.step()?.list(folder)
        }

        fn delete(&self, names: &[String]) -> Result<(), StoreError> {
            self.step()?.delete(names)
        }
    }

    #[test]
    fn one_content_is_written_wherever_a_rival_starts_and_dies() {
        let mut winners = BTreeSet::new();
        for rival in (0..9).flat_map(|at| (0..12).chain([usize::MAX]).map(move |requests| (at, requests))) {
            let (store, seen) = (MemStore::default(), Mutex::default());
            let writer = Interrupted {
                store: &store,
                requests: Mutex::new(0),
                rival: Some(rival),
                dies_at: usize::MAX,
                seen: &seen,
            };
            let created = create(&writer, "name", &"own".into());
            let (content, (rival_won, written)) = (store.get("name").unwrap(), seen.lock().clone());
            assert_eq!(written, BTreeSet::from([content.clone()]), "{rival:?}");
            assert_eq!(
                created,
                if content == "own" { Ok(()) } else { Err(StoreError::Exists("name".into())) },
                "{rival:?}"
            );
            assert!(!rival_won || content == "rival", "{rival:?}");
            let store = Ballots(store);
            assert_eq!(store.create("name", content.clone()), Err(StoreError::Exists("name".into())));
            store.delete(&["name".into()]).unwrap();
            assert!(store.0.objects.lock().is_empty(), "{rival:?}");
            winners.insert(content);
        }
        assert_eq!(winners.len(), 2);
    }
}
