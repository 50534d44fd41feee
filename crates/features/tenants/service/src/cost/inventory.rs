//! One node's evidence for advice: the sizes of its replicas, and a random sample of the keys in the shards that it leads.
//!
//! The sample reads the local replicas directly, so it is no request, and does not make an idle namespace look used.

use bytes::Bytes;
use cluster::NamespaceId;
use command::{Command, Reply};
use host::{Json, Node, clock};
use node::ShardHandle;
use serde::{Deserialize, Serialize};
use state::Env;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use stdx::Rng;

/// Asks a node for its [`Inventory`].
pub static CALL: Json<(), Inventory> = Json::new("cost-survey");
/// A node samples its largest shards only. With the next limit, that keeps an inventory within the timeout of a report.
const SAMPLED_SHARDS_MAX: usize = 16;
const SAMPLES_PER_SHARD: usize = 100;
/// A key's prefix ends with the first of these.
const SEPARATORS: &[u8] = b":/";
/// A key without a separator within this many bytes has no prefix.
const PREFIX_BYTES_MAX: usize = 64;

/// One node's report.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Inventory {
    /// The cores that it may use.
    pub cores: f64,
    /// The size of its replicas.
    pub replica_bytes: BTreeMap<NamespaceId, u64>,
    pub samples: Vec<Sample>,
}

/// One key of database 0.
#[derive(Debug, Serialize, Deserialize)]
pub struct Sample {
    pub namespace: NamespaceId,
    /// With its separator; empty if it has none.
    pub prefix: Vec<u8>,
    /// The bytes of its shard that it stands for.
    pub weight: f64,
    pub expires: bool,
}

/// This node's report. Blocks on the disk.
pub fn take(node: &Node) -> Inventory {
    let (table, mut rng) = (node.shared.table(), Rng::new(clock::now().0));
    let led = table.serving().filter(|shard| shard.layout.is_redis() && shard.leader() == Some(node.id));
    let mut sized: Vec<_> =
        led.filter_map(|shard| Some((shard.local.as_ref()?.replica.measured_bytes(), shard))).collect();
    sized.sort_by_key(|(bytes, _)| Reverse(*bytes));
    let mut samples = Vec::new();
    for (shard_bytes, shard) in sized.into_iter().take(SAMPLED_SHARDS_MAX) {
        let drawn: Vec<Sample> = (0..SAMPLES_PER_SHARD).filter_map(|_| draw(shard, &mut rng)).collect();
        let scale = shard_bytes as f64 / drawn.iter().map(|sample| sample.weight).sum::<f64>().max(1.0);
        let namespace = table.map.parent_of(shard.namespace);
        samples.extend(drawn.into_iter().map(|sample| Sample { namespace, weight: sample.weight * scale, ..sample }));
    }
    Inventory { cores: platform::cpu_limit(), replica_bytes: node.replicas.bytes_by_namespace(), samples }
}

/// A random key, weighted by its own size. The replica is locked for one key at a time.
fn draw(shard: &ShardHandle, rng: &mut Rng) -> Option<Sample> {
    let local = shard.local.as_ref()?;
    let view = local.replica.read();
    let env = shard.env(0, 2, clock::wall(), view.applied().stamp_ms);
    let env = Env { proven_ms: env.now_ms, ..env };
    let mut run = |words: &[&'static str], key: Option<&Bytes>| {
        let args = words.iter().map(|word| Bytes::from(*word)).chain(key.cloned()).collect();
        state::evaluate_read(&Command::parse(args).ok()?, &view, &local.directory, env, rng).ok()?
    };
    let Reply::Bulk(key) = run(&["RANDOMKEY"], None)? else { return None };
    let Reply::Integer(bytes) = run(&["MEMORY", "USAGE"], Some(&key))? else { return None };
    let Reply::Integer(ttl) = run(&["PTTL"], Some(&key))? else { return None };
    let end = key.iter().take(PREFIX_BYTES_MAX).position(|byte| SEPARATORS.contains(byte)).map_or(0, |at| at + 1);
    Some(Sample { namespace: shard.namespace, prefix: key[..end].to_vec(), weight: bytes as f64, expires: ttl >= 0 })
}
