//! Sites whose shards split and merge at random, while they take writes and lose touch with each other.

use crate::sites::{contents, run};
use crate::support::{Pace, Shard};
use command::{Mark, Reply, SlotRange, slot_of};
use state::Layout;
use state::merge::{self, Receipt};
use state::records::Kind;
use state::sites::{Answer, Membership, Pull, Status, answer};
use state::split::{self, Copying, Given};
use std::collections::{BTreeMap, BTreeSet};
use stdx::{Rng, ShardId};

const SITES: usize = 3;
const KEYS: u64 = 12;
/// More members than a deletion visits at once.
const LARGE: u64 = 150;

struct Part {
    slots: SlotRange,
    shard: Shard,
}

struct World {
    /// For each site, its shards in slot order.
    sites: Vec<Vec<Part>>,
    rng: Rng,
    next_number: u32,
    /// The increments of each counter.
    counts: BTreeMap<String, i64>,
    /// The members that were added and never removed.
    members: BTreeSet<(String, u32)>,
}

fn id(site: usize) -> u32 {
    site as u32 + 1
}

fn new_shard(rng: &mut Rng) -> Shard {
    Shard::new(Layout::Sharded, Pace { group: 2, lag: 1 }, rng.next_u64())
}

impl Part {
    fn status(&mut self) -> Status {
        self.sweep(1);
        self.shard.lead(|_, on, _| on.overlay.site_status()).unwrap()
    }

    /// Returns whether it had work.
    fn sweep(&mut self, max: usize) -> bool {
        let has_swept = self.shard.lead(|b, on, env| b.sweep_cells(on, env, max)).unwrap();
        self.shard.lead(|_, on, _| on.overlay.confirm_site_list())
            | has_swept
            | (self.shard.expire(max).removed > 0)
            | (self.shard.collect(max).removed > 0)
    }

    fn pulls(&mut self, source: usize, slots: SlotRange) -> Vec<Pull> {
        self.shard.lead(|b, on, env| b.pulls(on, env, id(source), slots)).unwrap()
    }

    /// Does what a merge waits for, without any other site.
    fn prepare(&mut self, peer: usize) {
        for _ in 0..1_000 {
            self.pulls(peer, SlotRange::ALL);
            let is_ready = self.status().can_merge_shards();
            self.shard.settle();
            if is_ready && merge::can_absorb(&self.shard.base).unwrap() {
                return;
            }
            self.sweep(100);
        }
        panic!("a shard never gets ready to merge")
    }
}

impl World {
    fn new(seed: u64) -> World {
        let mut rng = Rng::new(seed);
        let site = |site| {
            let (mut shard, slots) = (new_shard(&mut rng), SlotRange::ALL);
            let peers = (0..SITES).filter(|other| *other != site).map(id).collect();
            let membership =
                Membership { site: id(site), version: 4, peers, slots: slots.into(), ..Membership::default() };
            shard.lead(|b, on, env| b.adopt_sites(on, env, &membership)).unwrap();
            shard.lead(|b, on, env| b.enable_branches(on, env)).unwrap();
            vec![Part { slots, shard }]
        };
        let sites = (0..SITES).map(site).collect();
        World { sites, rng, next_number: 10, counts: BTreeMap::new(), members: BTreeSet::new() }
    }

    fn run(&mut self, site: usize, key: &str, line: &str) -> Reply {
        let part = self.sites[site].iter_mut().find(|part| part.slots.contains(slot_of(key.as_bytes()))).unwrap();
        let reply = run(&mut part.shard, line);
        assert!(!reply.is_error(), "{line}: {reply:?}");
        reply
    }

    fn write(&mut self, site: usize) {
        self.next_number += 1;
        let (choice, key, unique) = (self.rng.below(12), self.rng.below(KEYS), self.next_number);
        let (key, words) = match choice {
            0..4 => (format!("count{key}"), "INCR _".to_owned()),
            4..6 => (format!("kept{key}"), format!("SADD _ {unique}")),
            6 => (format!("text{key}"), format!("SET _ \"{unique}\"*100")),
            7 => (format!("text{key}"), "DEL _".to_owned()),
            8 => (format!("brief{key}"), format!("SET _ {unique} PX 900")),
            9 => {
                (format!("large{key}"), (0..LARGE).fold("SADD _".to_owned(), |line, member| format!("{line} {member}")))
            }
            _ => (format!("large{key}"), "DEL _".to_owned()),
        };
        self.run(site, &key, &words.replacen('_', &key, 1));
        match choice {
            0..4 => *self.counts.entry(key).or_default() += 1,
            4..6 => _ = self.members.insert((key, unique)),
            _ => {}
        }
    }

    /// Each shard of a site merges one page for each of its pulls. Returns whether any had news.
    fn pull(&mut self, to: usize, from: usize, cells: usize) -> bool {
        let [askers, sources] = self.sites.get_disjoint_mut([to, from]).unwrap();
        let mut has_news = false;
        for source in sources {
            for asker in askers.iter_mut() {
                for pull in asker.pulls(from, source.slots) {
                    let shard = &mut source.shard;
                    shard.settle();
                    has_news |= match answer(&shard.base, &shard.directory, shard.env.now_ms, &pull, cells).unwrap() {
                        Answer::Refused => true,
                        Answer::RolledBack => shard.lead(|b, on, env| b.note_rollback(on, env, &pull)).is_ok(),
                        Answer::Page(page) => {
                            !asker.shard.lead(|b, on, env| b.merge_page(on, env, &page)).unwrap()
                                || pull.learns_from(&page)
                        }
                    };
                }
            }
        }
        has_news
    }

    fn split(&mut self, site: usize) {
        let at = self.rng.below(self.sites[site].len() as u64) as usize;
        let Part { slots, shard } = &mut self.sites[site][at];
        if slots.start == slots.end {
            return;
        }
        let first = self.rng.range(u64::from(slots.start) + 1, u64::from(slots.end) + 1) as u16;
        let (given, mut child) = (SlotRange { start: first, ..*slots }, new_shard(&mut self.rng));
        slots.end = first - 1;
        shard.settle();
        child.env = shard.env;
        child.say(&Copying::new(given).part(&shard.base, usize::MAX).unwrap());
        child.say(&split::open(&child.base, given).unwrap());
        let record = Given { to: ShardId(1), last: Mark { term: 1, copy: 1, part: 1 }, slots: given };
        shard.say(&split::give(&shard.base, *slots, &record).unwrap());
        self.sites[site].insert(at + 1, Part { slots: given, shard: child });
    }

    /// Merges two shards in one entry, or after a copy. A copy may also be dropped.
    fn merge(&mut self, site: usize) {
        let (parts, peer) = (&mut self.sites[site], (site + 1) % SITES);
        if parts.len() < 2 {
            return;
        }
        let at = self.rng.below(parts.len() as u64 - 1) as usize;
        let [left, right] = parts.get_disjoint_mut([at, at + 1]).unwrap();
        left.prepare(peer);
        right.prepare(peer);
        self.next_number += 1;
        let (number, mark) = (self.next_number, Mark { term: 1, copy: 1, part: 1 });
        if self.rng.one_in(2) {
            let part = Copying::new(right.slots).part(&right.shard.base, usize::MAX).unwrap();
            let part = merge::by_database(&right.shard.base, part).unwrap();
            let receipt = left.shard.lead(|b, on, env| b.receive_part(on, env, (number, right.slots), mark, part));
            assert_eq!(receipt.unwrap(), Receipt::Stored);
            left.sweep(100);
            if self.rng.one_in(3) {
                return left.shard.lead(|b, on, _| b.drop_copy(on));
            }
            left.shard.settle();
            right.shard.say(&merge::retire_after(mark));
        } else {
            right.shard.say(&merge::retire());
        }
        let payload = merge::merge_payload(&right.shard.base, right.slots, usize::MAX).unwrap().unwrap();
        left.slots.end = right.slots.end;
        left.shard.say(&merge::absorb(&left.shard.base, number, left.slots, payload).unwrap());
        parts.remove(at + 1);
    }

    fn parts(&mut self) -> impl Iterator<Item = &mut Part> {
        self.sites.iter_mut().flatten()
    }

    fn wait(&mut self, ms: u64) {
        self.parts().for_each(|part| part.shard.env.now_ms += ms);
    }

    fn step(&mut self, absent: Option<usize>) {
        let (site, size) = (self.rng.below(SITES as u64) as usize, self.rng.range(1, 300) as usize);
        let other = (site + 1 + self.rng.below(SITES as u64 - 1) as usize) % SITES;
        match self.rng.below(40) {
            0..12 => self.write(site),
            12..26 if absent.is_none_or(|absent| absent != site && absent != other) => _ = self.pull(site, other, size),
            26..34 => self.sites[site].iter_mut().for_each(|part| _ = part.sweep(size)),
            34 | 35 => self.split(site),
            36 | 37 => self.merge(site),
            38 => self.sites[site][0].shard.failover(),
            _ => self.wait(700),
        }
    }

    fn converge(&mut self) {
        self.wait(5_000);
        let mut silent_rounds = 0;
        for _ in 0..1_000 {
            let mut has_worked = self.parts().fold(false, |has_worked, part| part.sweep(500) | has_worked);
            for to in 0..SITES {
                (0..SITES).filter(|from| *from != to).for_each(|from| has_worked |= self.pull(to, from, 500));
            }
            silent_rounds = if has_worked { 0 } else { silent_rounds + 1 };
            if silent_rounds == 2 {
                return;
            }
        }
        panic!("the feeds do not fall silent")
    }

    fn records(&mut self, kind: Kind) -> usize {
        let of_part = |part: &mut Part| {
            part.shard.settle();
            part.shard.base.0.keys().filter(|key| key[0] == kind as u8).count()
        };
        self.parts().map(of_part).sum()
    }

    fn check(&mut self) {
        let of_site =
            |parts: &mut Vec<Part>| BTreeSet::from_iter(parts.iter_mut().flat_map(|it| contents(&mut it.shard)));
        let all = Vec::from_iter(self.sites.iter_mut().map(of_site));
        assert_eq!((&all[0], &all[0]), (&all[1], &all[2]));
        for (key, count) in self.counts.clone() {
            assert_eq!(self.run(0, &key, &format!("GET {key}")), Reply::bulk(count.to_string().as_bytes()), "{key}");
        }
        for (key, member) in self.members.clone() {
            assert_eq!(self.run(0, &key, &format!("SISMEMBER {key} {member}")), Reply::Integer(1), "{key} {member}");
        }
        let cells = self.records(Kind::HeadCell) + self.records(Kind::MemberCell);
        assert_eq!(self.records(Kind::Feed), cells, "each cell is in the feed once");
        assert_eq!([Kind::Tombstone, Kind::Chore, Kind::Expiry].map(|kind| self.records(kind)), [0; 3]);
    }
}

#[test]
fn sites_converge_while_their_shards_split_and_merge() {
    for seed in 0..24 {
        println!("seed {seed}");
        let mut world = World::new(seed);
        for absent in [None, Some(seed as usize % SITES), None] {
            (0..120).for_each(|_| world.step(absent));
        }
        world.converge();
        world.check();
    }
}

#[test]
fn merged_sites_return_to_one_pull_and_counters_do_not_grow() {
    let mut world = World::new(1);
    let sizes = Vec::from_iter((0..6).map(|_| {
        for site in 0..SITES {
            (0..2).for_each(|_| world.split(site));
        }
        for site in (0..SITES).cycle().take(10 * SITES) {
            world.converge();
            world.run(site, "count0", "INCR count0");
            world.merge(site);
        }
        world.converge();
        assert_eq!(world.sites[0][0].pulls(1, SlotRange::ALL).len(), 1);
        world.sites[0][0].shard.settle();
        world.sites[0][0].shard.base.0.iter().find(|(key, _)| key[0] == Kind::HeadCell as u8).unwrap().1.len()
    }));
    assert!(sizes[5] <= sizes[0] + 3 * SITES, "only its numbers get longer: {sizes:?}");
}
