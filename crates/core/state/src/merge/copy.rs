//! The copy that precedes the merge of a shard that is too large for one entry.
//!
//! The source sends its Tag, Meta and Sub records as it does for a split, with database numbers in place of keyspaces. The target stores
//! them outside its slots, as garbage whose deletion is suspended. To reads, backups and erasures they are therefore like slots that
//! were given away, and a copy is dropped by deleting one record. A site's cells are sent too, under their own keys.
//!
//! Invariant: the target absorbs a copy only if it has the part that the source's retirement names, and if its own keyspaces and
//! privacy rules have not changed since the first part.

use super::can_absorb;
use crate::ctx::Ctx;
use crate::directory::read_directory;
use crate::env::Env;
use crate::proposal::{LeaderContext, ProposalBuilder};
use crate::records::{self, Kind, in_keyspace, keyspace_of_record, slot_of_record};
use crate::reply::Outcome;
use crate::sites;
use crate::split::{self, Mark, read_record};
use crate::subjects::Policy;
use crate::sweep::{index_keys, sweep};
use bytes::Bytes;
use command::{Reply, SlotRange};
use std::collections::BTreeSet;
use stdx::codec::Put;
use storage::{Batch, EngineError, Op, View};

/// In the target: [`Received`].
pub(super) const RECEIVED_KEY: [u8; 2] = [Kind::Split as u8, split::RECEIVED];
/// In a retired source: the last part of its copy.
pub(super) const SENT_KEY: [u8; 2] = [Kind::Split as u8, split::SENT];

/// The progress of a copy in the target.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Received {
    /// The number of the merge.
    pub number: u32,
    mark: Mark,
    /// The target's privacy version and keyspaces.
    context: Bytes,
}

impl Received {
    /// Reads the record.
    ///
    /// # Errors
    /// When the engine cannot read, as everywhere here.
    pub fn read(view: &dyn View) -> Result<Option<Received>, EngineError> {
        read_record(view, &RECEIVED_KEY, |r| {
            Ok(Received { number: r.u32()?, mark: Mark::read(r)?, context: r.bytes()? })
        })
    }

    /// The record of a valid copy that ends with this part.
    pub(super) fn expected(view: &dyn View, number: u32, mark: Mark) -> Result<Received, EngineError> {
        let mut context = Vec::new();
        context.put_varint(Policy::read(view)?.version);
        read_directory(view)?.iter().for_each(|keyspace| context.put_varint(keyspace.into()));
        Ok(Received { number, mark, context: context.into() })
    }

    fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        out.put_u32(self.number);
        self.mark.put(&mut out);
        out.put_bytes(&self.context);
        out.into()
    }
}

/// What the target has done with a part.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Receipt {
    /// It has the part once the entry is applied.
    Stored,
    /// It cannot begin a copy yet.
    Busy,
    /// The copy must start again.
    Void,
}

/// The last part of the copy that a retired shard has sent.
///
/// # Errors
/// As [`Received::read`].
pub fn sent(view: &dyn View) -> Result<Option<Mark>, EngineError> {
    read_record(view, &SENT_KEY, Mark::read)
}

/// The effects of the entry by which a shard retires after this part.
#[must_use]
pub fn retire_after(last: Mark) -> Batch {
    let mut record = Vec::new();
    last.put(&mut record);
    Batch { ops: [super::retire().ops, vec![split::put(&SENT_KEY, record)]].concat() }
}

/// Turns a part for a split into one for a merge. The target derives the indexes, and the merge payload has the rest.
///
/// # Errors
/// As [`Received::read`].
pub fn by_database(view: &dyn View, part: Batch) -> Result<Batch, EngineError> {
    let keyspaces = read_directory(view)?;
    let translate = |op: Op| {
        let key = first_key(&op);
        if sites::is_cell(key) {
            return Some(op);
        }
        let is_copied = [Kind::Tag, Kind::Meta, Kind::Sub].iter().any(|kind| key.first() == Some(&(*kind as u8)));
        let db = keyspaces.iter().position(|keyspace| is_copied && Some(keyspace) == keyspace_of_record(key))?;
        Some(moved(op, db as u32))
    };
    Ok(Batch { ops: part.ops.into_iter().filter_map(translate).collect() })
}

fn first_key(op: &Op) -> &Bytes {
    let (Op::Put(key, _) | Op::Delete(key) | Op::DeleteRange(key, _)) = op;
    key
}

fn moved(op: Op, keyspace: u32) -> Op {
    match op {
        Op::Put(key, value) => Op::Put(in_keyspace(&key, keyspace), value),
        Op::Delete(key) => Op::Delete(in_keyspace(&key, keyspace)),
        Op::DeleteRange(start, end) => Op::DeleteRange(in_keyspace(&start, keyspace), in_keyspace(&end, keyspace)),
    }
}

impl ProposalBuilder {
    /// Takes a part of the copy of `slots` for the merge with this number.
    ///
    /// # Errors
    /// As [`Received::read`].
    pub fn receive_part(
        &mut self,
        on: &mut LeaderContext<'_>,
        env: Env,
        (number, slots): (u32, SlotRange),
        mark: Mark,
        part: Batch,
    ) -> Result<Receipt, EngineError> {
        let mut receipt = Receipt::Stored;
        self.run(on, env, |ctx| {
            let staging = ctx.staging()?;
            let next = Received::expected(staging, number, mark)?;
            let continues = |last: &Received| last.mark.is_of(mark) && next == Received { mark, ..last.clone() };
            match Received::read(staging)? {
                Some(last) if continues(&last) && last.mark.part >= mark.part => {}
                Some(last) if continues(&last) && last.mark.part + 1 == mark.part => store(ctx, &next, slots, part)?,
                _ if mark.part != 1 => receipt = Receipt::Void,
                // The size count does not advance beside garbage.
                None if can_absorb(staging)? && staging.budget()?.is_complete() => store(ctx, &next, slots, part)?,
                None => receipt = Receipt::Busy,
                Some(_) => {
                    staging.delete(Bytes::from_static(&RECEIVED_KEY));
                    receipt = Receipt::Busy;
                }
            }
            Ok(Reply::Null)
        })?;
        Ok(receipt)
    }

    /// Leaves the records of a copy to background deletion.
    pub fn drop_copy(&mut self, on: &mut LeaderContext<'_>) {
        self.staging(on).delete(Bytes::from_static(&RECEIVED_KEY));
    }
}

fn store(ctx: &mut Ctx<'_>, received: &Received, slots: SlotRange, part: Batch) -> Outcome<()> {
    ctx.staging()?.put(Bytes::from_static(&RECEIVED_KEY), received.encode());
    sites::expect_cells(ctx, slots)?;
    let mut keyspaces = BTreeSet::new();
    // The source may be deleting slots that it gave away.
    for op in part.ops.into_iter().filter(|op| slot_of_record(first_key(op)).is_some_and(|slot| slots.contains(slot))) {
        if sites::is_cell(first_key(&op)) {
            match op {
                Op::Put(key, value) => ctx.staging()?.put(key, value),
                Op::Delete(key) => ctx.staging()?.delete(key),
                Op::DeleteRange(..) => unreachable!("cells are deleted one by one"),
            }
            continue;
        }
        let keyspace = ctx.keyspace(keyspace_of_record(first_key(&op)).unwrap_or(0) as u16)?;
        if keyspaces.insert(keyspace) {
            ctx.staging()?.put_garbage(records::garbage_slots(keyspace, slots));
        }
        match moved(op, keyspace) {
            Op::Put(key, value) => write(ctx, key, Some(value))?,
            Op::Delete(key) => write(ctx, key, None)?,
            Op::DeleteRange(start, end) => drop(sweep(ctx, &start, &end, usize::MAX)?),
        }
    }
    Ok(())
}

/// Writes a record and the index records that point to it.
fn write(ctx: &mut Ctx<'_>, key: Bytes, value: Option<Bytes>) -> Outcome<()> {
    let staging = ctx.staging()?;
    if key[0] != Kind::Sub as u8 {
        let (old, matcher) = (staging.get(&key)?, staging.matcher()?);
        let indexes =
            |value: &Option<Bytes>| value.as_ref().map_or(Ok([None, None]), |it| index_keys(matcher, &key, it));
        for (old, new) in indexes(&old)?.into_iter().zip(indexes(&value)?).filter(|(old, new)| old != new) {
            old.into_iter().for_each(|index| staging.delete(index));
            new.into_iter().for_each(|index| staging.put(index, Bytes::new()));
        }
    }
    staging.write_uncharged(key, value);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_keep_their_bytes() {
        let mark = Mark { term: 7, copy: 1, part: 3 };
        let received = Received::expected(&storage::MemEngine::new(), 0x0101_0101, mark).unwrap();
        assert_eq!(received.encode(), [vec![1, 1, 1, 1, 7, 1, 3, 17, 0], Vec::from_iter(0..16)].concat());
        assert_eq!(retire_after(mark).ops[1], split::put(&[9, 6], vec![7, 1, 3]));
    }
}
