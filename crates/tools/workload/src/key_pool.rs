//! Names of keys. A key that has been used enough is left as it is, and another takes its place: histories of single keys
//! stay short enough to be judged, and values short enough to be read.

use crate::calls::calls_of;
use crate::options::conclude;
use crate::{ClientId, Namespace, Operation, Options, Request};
use bytes::Bytes;
use std::collections::BTreeMap;
use stdx::Rng;

/// The use after which a key is replaced.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UseLimit {
    /// Commands on it.
    pub(crate) uses: u32,
    /// Commands of unknown outcome among them.
    pub(crate) unknown: u32,
}

/// The keys of a workload.
#[derive(Debug)]
pub(crate) struct KeyPool {
    prefix: String,
    tagged: bool,
    limit: UseLimit,
    namespaces: Vec<Namespace>,
    current: Vec<Key>,
    by_name: BTreeMap<Bytes, usize>,
    past: Vec<(Namespace, Bytes)>,
}

#[derive(Debug)]
struct Key {
    name: Bytes,
    generation: u32,
    uses: u32,
    unknown: u32,
}

impl KeyPool {
    /// Keys `{prefix}{kind}:{number}.{generation}`.
    pub(crate) fn new(options: &Options, kind: &str, limit: UseLimit) -> KeyPool {
        KeyPool::with(options, kind, options.key_count(), limit, false)
    }

    /// Keys of which each has few clients, so that few operations on one overlap: as many for each neighbourhood of
    /// clients as the options say.
    pub(crate) fn neighbourly(options: &Options, kind: &str, limit: UseLimit) -> KeyPool {
        KeyPool::with(options, kind, options.key_count() * neighbourhoods(options), limit, false)
    }

    /// A key of the client's neighbourhood.
    pub(crate) fn near(&self, client: ClientId, options: &Options, rng: &mut Rng) -> usize {
        let keys = options.key_count();
        let first = client.0 % neighbourhoods(options) * keys;
        (first + rng.below(keys)) as usize
    }

    /// `count` groups of keys, whose names begin with a hash tag.
    pub(crate) fn tagged(options: &Options, kind: &str, count: u64, limit: UseLimit) -> KeyPool {
        KeyPool::with(options, kind, count, limit, true)
    }

    fn with(options: &Options, kind: &str, count: u64, limit: UseLimit, tagged: bool) -> KeyPool {
        let mut pool = KeyPool {
            prefix: key_prefix(options, kind),
            tagged,
            limit,
            namespaces: options.namespaces.clone(),
            current: Vec::new(),
            by_name: BTreeMap::new(),
            past: Vec::new(),
        };
        for _ in 0..count {
            pool.add();
        }
        pool
    }

    /// One more key; its number.
    pub(crate) fn add(&mut self) -> usize {
        let n = self.current.len();
        let name = self.spell(n, 0);
        self.by_name.insert(name.clone(), n);
        self.current.push(Key { name, generation: 0, uses: 0, unknown: 0 });
        n
    }

    fn spell(&self, n: usize, generation: u32) -> Bytes {
        let (prefix, tagged) = (&self.prefix, self.tagged);
        let name = format!("{n}.{generation}");
        Bytes::from(if tagged { format!("{prefix}{{{prefix}{name}}}") } else { format!("{prefix}{name}") })
    }

    /// How the names of all its keys begin.
    pub(crate) fn prefix(&self) -> &str {
        &self.prefix
    }

    /// The number of a random key.
    pub(crate) fn pick(&self, rng: &mut Rng) -> usize {
        rng.below(self.count() as u64) as usize
    }

    pub(crate) fn count(&self) -> usize {
        self.current.len()
    }

    pub(crate) fn name(&self, n: usize) -> &Bytes {
        &self.current[n].name
    }

    pub(crate) fn namespace(&self, n: usize) -> Namespace {
        let all = &self.namespaces;
        if all.is_empty() { Namespace::Plain } else { all[n % all.len()] }
    }

    /// Counts a use of a key. Returns whether the key was replaced.
    pub(crate) fn used(&mut self, name: &[u8], known: bool) -> bool {
        let Some(n) = self.by_name.get(name).copied() else { return false };
        let key = &mut self.current[n];
        key.uses += 1;
        key.unknown += u32::from(!known);
        let over = key.uses >= self.limit.uses || key.unknown >= self.limit.unknown;
        if over {
            self.renew(n);
        }
        over
    }

    /// Counts each command of an operation as a use of its key.
    pub(crate) fn count_uses(&mut self, operation: &Operation) {
        for call in calls_of(0, operation) {
            self.used(call.key(), call.reply().is_some());
        }
    }

    /// Replaces the key with this name, if it is in use.
    pub(crate) fn leave(&mut self, name: &[u8]) {
        if let Some(n) = self.by_name.get(name).copied() {
            self.renew(n);
        }
    }

    /// Replaces a key with its next generation.
    pub(crate) fn renew(&mut self, n: usize) {
        let generation = self.current[n].generation + 1;
        let name = self.spell(n, generation);
        let old = std::mem::replace(&mut self.current[n], Key { name: name.clone(), generation, uses: 0, unknown: 0 });
        self.by_name.remove(&old.name);
        self.by_name.insert(name, n);
        self.past.push((self.namespace(n), old.name));
    }

    /// All names that were in use.
    pub(crate) fn all(&self) -> Vec<(Namespace, Bytes)> {
        let now = (0..self.count()).map(|n| (self.namespace(n), self.name(n).clone()));
        self.past.iter().cloned().chain(now).collect()
    }

    /// Requests that run one command on each key that was ever in use.
    pub(crate) fn conclusion(&self, command: impl Fn(&[u8]) -> Vec<Bytes>) -> Vec<Request> {
        conclude(self.all().into_iter().map(|(namespace, key)| (namespace, command(&key))))
    }
}

/// Clients that share keys where a search judges them: what it considers grows with the operations that overlap.
const NEIGHBOURS: u64 = 4;

fn neighbourhoods(options: &Options) -> u64 {
    u64::from(options.clients).div_ceil(NEIGHBOURS).max(1)
}

/// The number of a client among those that share its keys.
pub(crate) fn place_in_neighbourhood(client: ClientId, options: &Options) -> u64 {
    client.0 / neighbourhoods(options)
}

/// How the names of a workload's keys begin.
pub(crate) fn key_prefix(options: &Options, kind: &str) -> String {
    format!("{}{kind}:", options.prefix)
}
