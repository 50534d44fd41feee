//! A standby that follows a sealed log has what its source has.

use super::*;
use crate::{IncompleteCollections, LogOpener};
use state::records::coordination::{HEAD_KEY, Head};
use state::restore::{outside_key, with_derived_records};

struct Standby {
    records: Records,
    opener: LogOpener,
    incomplete: IncompleteCollections,
    index: usize,
}

impl Standby {
    fn load(f: &Fixture) -> Standby {
        let (records, opener, incomplete) = Default::default();
        let mut standby = Standby { records, opener, incomplete, index: f.shard.index() };
        for batch in f.restore(standby.index).0 {
            standby.incomplete.observe(&batch);
            standby.records.apply(&batch);
        }
        standby.follow(f).unwrap();
        standby
    }

    /// `None` if it meets a destroyed key.
    fn follow(&mut self, f: &Fixture) -> Option<()> {
        self.opener.refresh(f.keys.as_ref().unwrap(), WallMs(self.index as u64)).unwrap();
        for entries in f.entries[self.index - f.base..].chunks(3) {
            let part = Batch { ops: entries.iter().flat_map(|entry| entry.ops.clone()).collect() };
            let mut part = self.opener.open::<Box<dyn std::error::Error>>(part).unwrap()?;
            self.incomplete.filter(&mut part);
            let part = with_derived_records(&self.records, part, f.shard.layout == Layout::Sharded).unwrap();
            self.records.apply(&part);
        }
        self.index = f.base + f.entries.len();
        Some(())
    }

    fn check(&self, f: &Fixture, case: &str) {
        let [expected, found] =
            [f.shard.state(), &self.records].map(|r| settled(Shard::new(f.shard.layout, r.clone())));
        assert_eq!(expected.symmetric_difference(&found).next().map(|record| &record.0), None, "{case}");
        let of = |kind| self.records.0.iter().filter(move |(key, _)| is(key, kind));
        let present = of(Kind::Current).filter_map(|(key, value)| outside_key(key, value));
        assert_eq!(of(Kind::Former).count(), present.count(), "{case}: old values are left");
        let bytes: usize = of(Kind::Current).chain(of(Kind::Former)).map(|(key, value)| key.len() + value.len()).sum();
        let counted = self.records.0.get(&HEAD_KEY[..]).map_or(0, |head| Head::decode(head).unwrap().bytes);
        assert_eq!(counted, bytes as u64, "{case}: the quota's count");
    }
}

fn check_following(layout: Layout, seed: u64) {
    let (mut f, rng, case) = (Fixture::new(layout), &mut Rng::new(seed), format!("{layout:?} {seed}"));
    let mut write = |f: &mut Fixture| {
        for _ in 0..40 {
            let (kind, subject) = (["user", "tagged"][below(rng, 2)], [ERASED, KEPT][below(rng, 2)]);
            let prefix = format!("{kind}:{subject}:{{s}}");
            workload::write(&mut f.shard, rng, &prefix, subject);
            if kind == "tagged" {
                f.shard.tag(&format!("{prefix}{}", SUFFIXES[below(rng, SUFFIXES.len())]), subject);
            }
        }
        f.archive(0);
    };
    f.add_rule();
    f.copy(&[], &[u8::MAX]);
    write(&mut f);
    let (mut standby, mut restarted) = (Standby::load(&f), Standby::load(&f));
    for round in 0..5 {
        match round {
            2 => f.erase(),
            3 if !f.shard.is_etcd() => drop(f.shard.run("FLUSHDB")),
            4 => while f.shard.collect(7) {},
            _ => {}
        }
        write(&mut f);
        standby.follow(&f).unwrap();
        standby.check(&f, &case);
        // As after a crash before the checkpoint.
        standby.index -= 25;
    }
    restarted.opener = LogOpener::default();
    assert_eq!(restarted.follow(&f), None, "{case}: the deletion was skipped silently");
}

#[test]
fn a_standby_equals_its_source_through_erasures_flushes_and_repeated_entries() {
    for layout in [Layout::Colocated, Layout::Sharded, Layout::Coordination] {
        (0..SEEDS).for_each(|seed| check_following(layout, seed));
    }
}

#[test]
fn an_edit_does_not_bring_half_a_collection_back() {
    let mut f = with_large_hash("user:person1:h");
    f.shard.run("RENAME user:person1:h shared");
    f.erase();
    f.shard.run("SET other 1");
    f.archive(0);
    let mut standby = Standby::load(&f);
    f.shard.run("HSET shared another field");
    f.archive(0);
    standby.follow(&f).unwrap();
    assert_eq!(Shard::new(f.shard.layout, standby.records).run("EXISTS shared"), Reply::Integer(0));
}
