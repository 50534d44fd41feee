//! A Redis replica that follows `default` from its creation ends with the namespace's contents.
//!
//! The translator gets the shards' committed entries in a random order that keeps each log's, since a node reads the logs
//! independently. A second evaluator, whose clock stands still, runs the commands.

use super::Broken;
use super::backups::History;
use crate::sites::{Disk, Shard, TIME_ZERO};
use bytes::{Bytes, BytesMut};
use command::export::ExportOptions;
use command::{Command, Reply, SlotRange};
use protocol::resp::Decoder;
use state::replication::{Discontinuity, Translator};
use state::{Directory, Env};
use std::collections::BTreeMap;
use stdx::{Rng, ShardId};
use storage::{Batch, View};

/// The most entries of one shard that are translated in a row, so that logs run far ahead of each other.
const RUN_MAX: u64 = 400;

/// Each key of database 0 with its deadline and value.
pub type Contents = BTreeMap<Bytes, String>;

/// Returns the replica's contents; `None` if it would have needed a new snapshot for a flush.
pub fn follow(history: &History, first: ShardId, rng: &mut Rng) -> Result<Option<Contents>, Broken> {
    let options = ExportOptions { target: "redis".parse().expect("that is a target"), ..ExportOptions::default() };
    let mut translator = Translator::new(options, "marker".into());
    translator.load(first, SlotRange::ALL, &Batch::default()).map_err(|why| why.to_string())?;
    let (mut logs, mut stream) = (BTreeMap::new(), Vec::new());
    loop {
        let mut shards = Vec::from_iter(translator.shards());
        let turn = rng.below(shards.len().max(1) as u64) as usize;
        shards.rotate_left(turn);
        let mut is_stuck = true;
        for shard in shards {
            let log = logs.entry(shard).or_insert_with(|| history.batches(shard).peekable());
            for _ in 0..=rng.below(RUN_MAX) {
                let Some(batch) = log.peek() else { break };
                match translator.translate(shard, batch, &mut stream) {
                    Ok(true) => is_stuck = log.next().is_none(),
                    Ok(false) => break,
                    Err(Discontinuity::Remapped) => return Ok(None),
                    Err(why) => return Err(format!("replica: the stream ends in the log of {shard}: {why}")),
                }
            }
        }
        if is_stuck {
            break;
        }
    }
    if !translator.is_whole() {
        return Err("replica: some slots have not reached their new shard".to_owned());
    }
    let replica = run(&stream)?;
    Ok(Some(contents(&replica.disk.records, SlotRange::ALL)))
}

fn run(stream: &[u8]) -> Result<Shard<()>, Broken> {
    let mut replica = Shard::start(Disk::default(), 0, Rng::new(0));
    let (mut decoder, mut buffer, mut db) = (Decoder::new(), BytesMut::from(stream), 0);
    while let Some(words) = decoder.decode(&mut buffer).map_err(|error| format!("replica: {error}"))? {
        let command = Command::parse(words).map_err(|error| format!("replica: {error:?}"))?;
        match command.spec.name {
            "multi" | "exec" => {}
            "select" => db = String::from_utf8_lossy(&command.args[1]).parse().map_err(|_| "replica: a bad SELECT")?,
            name => {
                let evaluated = replica.lead(|builder, on, env| builder.evaluate(on, Env { db, ..env }, &command));
                if let Reply::Error(error) = evaluated.reply {
                    return Err(format!("replica: {name} fails: {error}"));
                }
                replica.commit(0);
            }
        }
    }
    Ok(replica)
}

/// The keys in these slots, with the expired ones.
pub fn contents(view: &dyn View, slots: SlotRange) -> Contents {
    let directory = Directory::new();
    directory.load(view).expect("the replica is intact");
    let read = |name: &str, key: &Bytes, rest: &[&'static str]| {
        let words = [Bytes::copy_from_slice(name.as_bytes()), key.clone()];
        let command = Command::parse(words.into_iter().chain(rest.iter().copied().map(Bytes::from)).collect());
        let env = Env { slots, ..TIME_ZERO };
        let reply = state::evaluate_read(&command.expect("it is valid"), view, &directory, env, &mut Rng::new(0));
        reply.expect("the replica is intact").expect("it only reads")
    };
    let Reply::Array(keys) = read("KEYS", &"*".into(), &[]) else { unreachable!("KEYS gives a list") };
    let keys = keys.into_iter().filter_map(|key| if let Reply::Bulk(key) = key { Some(key) } else { None });
    let describe = |key: Bytes| {
        let reads: [(&str, &[&str]); 7] = [
            ("PEXPIRETIME", &[]),
            ("GET", &[]),
            ("LRANGE", &["0", "-1"]),
            ("SMEMBERS", &[]),
            ("HGETALL", &[]),
            ("ZRANGE", &["0", "-1", "WITHSCORES"]),
            ("XRANGE", &["-", "+"]),
        ];
        let shown = reads.into_iter().flat_map(|(name, rest)| lines(read(name, &key, rest))).collect();
        (key, shown)
    };
    keys.filter(|key| slots.contains(command::slot_of(key))).map(describe).collect()
}

/// A reply without the order of sets and hashes, and nothing for a read of another type.
fn lines(reply: Reply) -> Vec<String> {
    let mut lines = match reply {
        Reply::Error(_) => Vec::new(),
        Reply::Set(members) => members.iter().map(|member| format!("{member:?} ")).collect(),
        Reply::Map(fields) => fields.iter().map(|field| format!("{field:?} ")).collect(),
        other => vec![format!("{other:?} ")],
    };
    lines.sort();
    lines
}
