//! A store over damaged files keeps every record, never returns a wrong value, and is intact again after snapshots.

use super::*;
use crate::{Applied, Batch, Finding, Op, Replica, Store, StoreOptions};
use stdx::ShardId;

type Pairs = Vec<(Bytes, Bytes)>;

const SHARDS: [ShardId; 3] = [ShardId(0), ShardId(1), ShardId(2)];

struct Node {
    disk: MemDisk,
    keys: Arc<MemKeys>,
    options: TableOptions,
    /// What each replica holds.
    pairs: Pairs,
}

fn applied(index: u64) -> Applied {
    Applied { index, term: 1, stamp_ms: 0, membership: "members".into() }
}

fn pairs_of(replica: &Replica) -> Result<Pairs, EngineError> {
    let pairs = read_all(&replica.read())?.into_iter().map(|(key, value)| (Bytes::from(key), Bytes::from(value)));
    let pairs = Vec::from_iter(pairs);
    for (key, value) in &pairs {
        assert_eq!(replica.read().get(key)?.as_ref(), Some(value));
    }
    Ok(pairs)
}

fn collect_garbage(store: &Store) {
    assert!((0..100).any(|_| store.collect_garbage(1000).is_ok_and(|report| !report.more)), "garbage stays");
}

impl Node {
    /// Two flushes: one before the records are protected, and one that overwrites it.
    fn new(pairs: Pairs) -> Node {
        let options = TableOptions { is_replicated: true, ..options() };
        let node = Node { disk: MemDisk::new(), keys: Arc::new(MemKeys::new(1)), options, pairs };
        node.keys.rotate();
        let store = node.open();
        store.create_replicas(&SHARDS.map(|shard| (shard, applied(0)))).unwrap();
        store.put_local("map", "kept".into()).unwrap();
        for index in [1, 2] {
            let put = |(key, value): &(Bytes, Bytes)| {
                Op::Put(key.clone(), if index == 1 { "old".into() } else { value.clone() })
            };
            for replica in store.replicas() {
                replica.apply(&[Batch { ops: node.pairs.iter().map(put).collect() }], applied(index)).unwrap();
            }
            store.flush().unwrap();
            store.confine_damage().unwrap();
        }
        node
    }

    fn engine(&self) -> Result<TableEngine, EngineError> {
        TableEngine::open_on(self.disk.clone(), Path::new("engine"), self.options.clone(), self.keys.clone())
    }

    fn open(&self) -> Store {
        Store::open(Arc::new(self.engine().unwrap()), StoreOptions::default()).unwrap()
    }

    fn files(&self) -> Vec<(String, Vec<u8>)> {
        let names = Disk::list(&self.disk).unwrap();
        names.iter().map(|name| (name.clone(), self.disk.contents(name).unwrap())).collect()
    }

    fn copy(&self) -> Node {
        let disk = MemDisk::new();
        self.files().into_iter().for_each(|(name, bytes)| disk.set_contents(&name, bytes));
        Node { disk, keys: self.keys.clone(), options: self.options.clone(), pairs: self.pairs.clone() }
    }

    fn install(&self, replica: &Arc<Replica>) -> Result<(), EngineError> {
        let mut install = replica.begin_install(applied(2))?;
        install.write_chunk(self.pairs.clone())?;
        install.finish()
    }

    /// Checks the records and all that can be read, and quarantines the damaged replicas.
    fn inspect(&self, store: &Store) -> Vec<Arc<Replica>> {
        let mut replicas = store.replicas();
        assert_eq!(store.get_local("map").unwrap().unwrap(), "kept");
        assert_eq!(Vec::from_iter(replicas.iter().map(|replica| replica.applied())), SHARDS.map(|_| applied(2)));
        for replica in &replicas {
            match pairs_of(replica) {
                Err(EngineError::Damaged(why)) => replica.quarantine(&why),
                read => assert!(read.unwrap() == self.pairs, "wrong values"),
            }
        }
        store.confine_damage().unwrap();
        replicas.retain(|replica| replica.damage().is_some());
        replicas.iter().for_each(|replica| replica.quarantine("a test"));
        replicas
    }

    /// Repairs the replicas, with a restart after each. Returns the number of repairs.
    fn heal(&self, mut store: Store) -> usize {
        for round in 0..20 {
            let damaged = self.inspect(&store);
            if damaged.is_empty() {
                collect_garbage(&store);
                return round;
            }
            // They take turns: a scan can fail at its neighbour's damage, until that one is repaired.
            self.install(&damaged[round % damaged.len()]).unwrap();
            drop((damaged, store));
            store = self.open();
        }
        panic!("it does not heal");
    }

    fn assert_heals_every(&self, step_bytes: usize) {
        let mut rounds = 0;
        for (name, bytes) in self.files() {
            let is_gap = |at: &usize| name == MANIFEST && at.abs_diff(bytes.len() / 2) < 2048;
            for (case, at) in (0..bytes.len()).rev().step_by(step_bytes).filter(|at| !is_gap(at)).enumerate() {
                let node = self.copy();
                let running = (case % 2 == 1).then(|| node.open());
                node.disk.rot(&name, at as u64, 1 << (at % 8));
                rounds += node.heal(running.unwrap_or_else(|| node.open()));
            }
        }
        assert!(rounds > 0);
    }
}

fn small() -> Node {
    Node::new(vec![("a".into(), "1".into()), ("b".into(), "2".into())])
}

#[test]
fn a_flipped_bit_in_any_part_of_any_file_heals() {
    small().assert_heals_every(3);
}

#[test]
fn a_flipped_bit_in_a_long_key_heals() {
    Node::new(vec![("a".into(), "1".into()), (vec![b'k'; 70_000].into(), "2".into())]).assert_heals_every(9_001);
}

#[test]
fn records_outlive_all_tables() {
    let mut node = small();
    for (name, _) in node.files().iter().filter(|(name, _)| name != MANIFEST) {
        Disk::remove(&node.disk, name).unwrap();
    }
    node.options.is_replicated = false;
    assert!(matches!(node.engine(), Err(EngineError::Damaged(why)) if why.ends_with(".table is missing")));
    node.options.is_replicated = true;
    assert!(node.heal(node.open()) >= SHARDS.len());
    assert_eq!(node.open().engine().damage(), None);
}

#[test]
fn a_damaged_copy_of_the_manifest_is_reported_and_rewritten() {
    let node = small();
    node.disk.rot(MANIFEST, 50, 1);
    let why = "engine/MANIFEST is damaged in one of its two copies";
    assert_eq!(node.open().confine_damage(), Ok(vec![Finding::DamagedTable(why.into())]));
    assert_eq!(node.open().confine_damage(), Ok(Vec::new()));
}

#[test]
fn only_a_quarantined_replica_gives_up_its_data_for_space() {
    let mut node = small();
    node.options.reserve_bytes = 1 << 20;
    node.disk.set_capacity(Some(2 << 20));
    let store = node.open();
    let replica = store.replica(SHARDS[1]).unwrap();
    let request = || {
        assert!(matches!(node.install(&replica), Err(EngineError::Full(_))));
        replica.request_space("full");
        store.confine_damage().unwrap()
    };
    assert!(request().is_empty() && pairs_of(&replica).is_ok());
    replica.quarantine("a test");
    assert_eq!(request(), [Finding::NoSpace(SHARDS[1], "full".into())]);
    assert!(request().is_empty() && pairs_of(&replica).is_err());
    drop((replica, store));

    let store = node.open();
    collect_garbage(&store);
    node.install(&store.replica(SHARDS[1]).unwrap()).unwrap();
    assert!(node.inspect(&store).is_empty());
}
