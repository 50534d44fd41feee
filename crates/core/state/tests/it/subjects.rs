//! Privacy on one shard: the subject index beside a model, tags, retention, and what an erasure leaves.

use crate::support::{Pace, Shard, command, integrity, text};
use bytes::Bytes;
use command::{Coordinate, Reply, SlotRange, slot_of};
use etcd::etcdserverpb::{CompactionRequest, PutRequest};
use privacy::{Action, Answer, Binary, Found, Pattern, Request, Retention, Rules, Target};
use state::coordination::value_of;
use state::records::Kind;
use state::split::{Copying, Given, Mark, give, open};
use state::subjects::{Published, verify_index};
use state::{Layout, merge};
use stdx::{Rng, ShardId};
use storage::Op;

const USERS: &str = "u:{subject}:*";

/// A shard, and what the cluster map says of it.
struct Governed {
    shard: Shard,
    published: Published,
    slots: SlotRange,
}

impl Governed {
    fn new(layout: Layout) -> Governed {
        let shard = Shard::new(layout, Pace { group: 3, lag: 2 }, 1);
        Governed { shard, published: Published::default(), slots: SlotRange::ALL }
    }

    fn etcd() -> Governed {
        let published = Published { is_coordination: true, ..Published::default() };
        Governed { published, ..Governed::new(Layout::Colocated) }
    }

    fn publish(&mut self, subjects: &[&str], retention: &[(&str, u64)]) {
        let retention = retention.iter().map(|&(text, max_age_ms)| Retention { pattern: text.into(), max_age_ms });
        let subjects = subjects.iter().map(|text| (*text).to_owned()).collect();
        self.published.rules = Rules { subjects, retention: retention.collect() };
        self.published.version += 1;
    }

    fn step(&mut self) -> bool {
        self.shard.lead(|builder, on, env| builder.apply_privacy_rules(on, env, &self.published, 5)).unwrap()
    }

    /// Finishes all background work, and returns the size of the index.
    fn finish(&mut self) -> usize {
        while self.step()
            || self.shard.collect(20).more
            || (self.published.is_coordination && self.shard.maintain(1).more)
        {}
        self.shard.settle();
        integrity::check(&self.shard.base, self.shard.env.layout);
        verify_index(&self.shard.base, self.shard.env.now_ms).unwrap().unwrap()
    }

    fn run(&mut self, line: &str) -> Reply {
        self.shard.run(&command(&text::words(line)).unwrap())
    }

    fn put(&mut self, key: &str, value: &str) {
        let (key, value) = (key.to_owned().into(), value.to_owned().into());
        self.shard.coordinate(&Coordinate::Put(PutRequest { key, value, ..PutRequest::default() }));
    }

    fn ask(&mut self, subject: &str, action: Action) -> Option<Answer> {
        let target = Target {
            site: None,
            shard: 1,
            namespace: String::new(),
            is_coordination: self.published.is_coordination,
            slots: (self.slots.start, self.slots.end),
            patterns: self.published.rules.subjects.clone(),
        };
        let request = Request { target, subject: subject.to_owned(), action };
        let evaluated = self.shard.lead(|builder, on, env| builder.serve_subject(on, env, &request, None)).unwrap();
        if let Reply::Bulk(json) = evaluated.reply { Some(serde_json::from_slice(&json).unwrap()) } else { None }
    }

    fn pages(&mut self, subject: &str, action: fn(Option<Binary>) -> Action) -> Vec<Answer> {
        let mut pages = vec![self.ask(subject, action(None)).unwrap()];
        while let Some(next) = pages.last().unwrap().next.clone() {
            pages.push(self.ask(subject, action(Some(next))).unwrap());
        }
        pages
    }

    fn find(&mut self, subject: &str) -> Vec<Bytes> {
        let found = self.pages(subject, Action::Find).into_iter().flat_map(|page| page.found);
        let mut keys = Vec::from_iter(
            found.map(|(_, Found::Redis { key, .. } | Found::Etcd(key, _) | Found::Session(key, ..))| key.0),
        );
        keys.sort();
        keys
    }

    fn tag(&mut self, key: &str, subject: &str) -> Option<String> {
        self.ask(subject, Action::Tag(0, key.as_bytes().into())).unwrap().conflict
    }

    fn erase(&mut self, subject: &str) -> u64 {
        let deleted = self.pages(subject, Action::Delete).iter().map(|page| page.count).sum();
        if self.published.is_coordination {
            self.pages(subject, Action::Compact);
        }
        self.pages(subject, Action::DropTags);
        self.finish();
        deleted
    }

    fn holds(&self, text: &str) -> bool {
        let has = |bytes: &Bytes| bytes.windows(text.len()).any(|window| window == text.as_bytes());
        self.shard.base.0.iter().any(|(key, value)| has(key) || has(value))
    }
}

fn random_command(rng: &mut Rng) -> String {
    let mut key =
        || format!("{}:{}:{}", ["u", "x"][rng.below(2) as usize], [1, 12, 2][rng.below(3) as usize], rng.below(8));
    let (key, other) = (key(), key());
    match rng.below(18) {
        0..3 => format!("SET {key} v"),
        3 => format!("SET {key} v PX {}", 1 + rng.below(900)),
        4 => format!("HSET {key} f \"v\"*2000"),
        5 => format!("HPEXPIRE {key} 50 FIELDS 1 f"),
        6 => format!("RPUSH {key} \"e\"*700"),
        7 => format!("LMOVE {key} {other} LEFT RIGHT"),
        8 => format!("XADD {key} MAXLEN 1 * f v"),
        9 => format!("RENAME {key} {other}"),
        10 => format!("COPY {key} {other} DB {} REPLACE", rng.below(2)),
        11 => format!("MOVE {key} {}", rng.below(2)),
        12 => format!("PERSIST {key}"),
        13 => format!("EVAL \"redis.call('SET', KEYS[1], 1) redis.call('DEL', KEYS[2])\" 2 {key} {other}"),
        14 if rng.one_in(10) => "FLUSHDB".to_owned(),
        15 => "SWAPDB 0 1".to_owned(),
        _ => format!("DEL {key}"),
    }
}

#[test]
fn the_index_finds_what_a_scan_finds() {
    for seed in 0..40 {
        let (mut rng, mut it) = (Rng::new(seed), Governed::new(Layout::Colocated));
        for _ in 0..800 {
            it.shard.env.now_ms += rng.below(5);
            match rng.below(60) {
                0 => it.publish(
                    &[[USERS, "x:{subject}:*", "u:{subject}:1"][rng.below(3) as usize]],
                    &[("u:1*", 200 + rng.below(500))],
                ),
                1 => it.shard.lose(),
                2..10 => drop(it.step()),
                10 => drop((it.shard.collect(3), it.shard.expire(3))),
                _ => drop(it.run(&random_command(&mut rng))),
            }
            assert_eq!(verify_index(&it.shard.base, it.shard.env.now_ms).unwrap().err(), None, "seed {seed}");
        }
        it.finish();
        let mut keys = Vec::new();
        for db in [0, 1] {
            it.shard.env.db = db;
            let Reply::Array(listed) = it.run("KEYS *") else { panic!() };
            keys.extend(listed.into_iter().map(|key| if let Reply::Bulk(key) = key { key } else { panic!() }));
        }
        keys.sort();
        let pattern = Pattern::parse(&it.published.rules.subjects[0]).unwrap();
        for subject in ["1", "12", "*", "1:1"] {
            let own = keys.iter().filter(|key| pattern.subject_of(key) == Some(subject.as_bytes()));
            assert_eq!(it.find(subject), Vec::from_iter(own.cloned()), "seed {seed}");
        }
    }
}

#[test]
fn an_incomplete_index_gives_no_answer_and_an_old_map_changes_no_rule() {
    let mut it = Governed::new(Layout::Colocated);
    (0..700).for_each(|n| drop(it.run(&format!("SET u:ada:{n} v"))));
    it.publish(&[USERS], &[]);
    for _ in 0..3 {
        assert!(it.ask("ada", Action::Find(None)).is_none());
        it.step();
    }
    assert_eq!((it.finish(), it.find("ada").len()), (700, 700));
    let older = it.published.clone();
    it.publish(&[], &[]);
    assert_eq!(it.finish(), 0);
    it.published = older;
    assert_eq!(it.finish(), 0);
}

#[test]
fn an_erasure_leaves_no_record_of_redis_keys() {
    let mut it = Governed::new(Layout::Colocated);
    it.publish(&[USERS], &[]);
    it.finish();
    (0..300).for_each(|n| drop(it.run(&format!("HSET u:ada:{n} ada \"v\"*2000"))));
    it.run("MSET invoice ada u:ad:1 v");
    it.run("SET u:ada:expired v PX 1");
    it.shard.env.now_ms += 5;
    assert_eq!([it.tag("invoice", "ada"), it.tag("u:ada:1", "ada"), it.tag("absent", "ada")], [None, None, None]);
    assert!(it.tag("invoice", "bob").is_some() && it.tag("u:ada:2", "bob").is_some());
    assert_eq!((it.find("ada").len(), it.erase("ada"), it.erase("ada")), (301, 301, 0));
    assert!(!it.holds("ada") && it.holds("u:ad:1"));

    it.tag("invoice", "bob");
    it.run("FLUSHDB");
    it.finish();
    assert!(!it.shard.base.0.keys().any(|key| key[0] >= Kind::Tag as u8), "a flush removes tags and indexes");
}

#[test]
fn an_erasure_leaves_no_etcd_history() {
    for is_compacted_at_deletion in [false, true] {
        let mut it = Governed::etcd();
        it.publish(&["/u/{subject}/*", "/p/{subject}"], &[]);
        it.finish();
        for key in ["/u/ada/1", "/u/ada/1", "/p/ada", "/invoice"] {
            it.put(key, &"ada".repeat(100));
        }
        it.put("/u/ad/x/1", "v");
        it.put("/p/ad", "v");
        it.tag("/invoice", "ada");
        assert_eq!(it.find("ad"), ["/p/ad", "/u/ad/x/1"]);
        assert_eq!(
            (it.erase("ad/x"), it.erase("nobody"), it.shard.revision()),
            (0, 0, 7),
            "nothing is compacted for them"
        );
        if is_compacted_at_deletion {
            it.pages("ada", Action::Delete);
            it.shard.coordinate(&Coordinate::Compact(CompactionRequest { revision: 8, physical: false }));
            it.finish();
        }
        assert!(it.holds("ada"));
        it.erase("ada");
        assert!(!it.holds("ada") && !it.holds("invoice"));
        assert_eq!(it.find("ad").len(), 2);
    }
}

#[test]
fn the_index_and_tags_follow_a_split_and_a_merge() {
    let (left, right) = (SlotRange { start: 0, end: 6_999 }, SlotRange { start: 7_000, end: 16_383 });
    let mut old = Governed::new(Layout::Sharded);
    for n in 0..30 {
        ["u:ada:", "x:ada:", "t"].iter().for_each(|prefix| drop(old.run(&format!("SET {prefix}{n} v"))));
        old.tag(&format!("t{n}"), "ada");
    }
    old.publish(&[USERS], &[]);
    assert!((0..12).all(|_| old.step()), "the split comes in the middle of the backfill");
    old.shard.settle();
    let mut new = Governed { published: old.published.clone(), slots: right, ..Governed::new(Layout::Sharded) };
    new.shard.say(&Copying::new(right).part(&old.shard.base, usize::MAX).unwrap());
    new.shard.say(&open(&new.shard.base, right).unwrap());
    old.shard
        .say(&give(&old.shard.base, left, &Given { to: ShardId(9), last: Mark::default(), slots: right }).unwrap());
    assert_eq!(old.finish() + new.finish(), 30);
    assert!(old.ask("ada", Action::Delete(None)).is_none(), "the sender's map is from before the split");
    old.slots = left;
    assert!(old.find("ada").iter().all(|key| left.contains(slot_of(key))));
    assert_eq!(old.find("ada").len() + new.find("ada").len(), 60);

    // Only the shard that stays has adopted the next rules.
    old.publish(&["x:{subject}:*"], &[]);
    old.finish();
    let payload = merge::merge_payload(&new.shard.base, right, usize::MAX).unwrap().unwrap();
    old.shard.say(&merge::absorb(&old.shard.base, 10, SlotRange::ALL, payload).unwrap());
    old.slots = SlotRange::ALL;
    assert_eq!((old.finish(), old.erase("ada")), (30, 60));
}

#[test]
fn retention_caps_every_ttl() {
    let mut it = Governed::new(Layout::Colocated);
    it.run("MSET c:old v other v");
    it.publish(&[], &[("c:*", 9_000), ("c:brief*", 1_000)]);
    it.finish();
    it.run("RPUSH c:list a");
    it.shard.env.now_ms += 100;
    for (line, key, ttl) in [
        ("GET c:old", "c:old", 8_900),
        ("GET other", "other", -1),
        ("RPUSH c:list b", "c:list", 8_900),
        ("SET c:1 v PX 50", "c:1", 50),
        ("PERSIST c:1", "c:1", 9_000),
        ("EXPIRE c:1 99", "c:1", 9_000),
        ("RENAME other c:brief", "c:brief", 1_000),
    ] {
        it.run(line);
        assert_eq!(it.run(&format!("PTTL {key}")), Reply::Integer(ttl), "{line}");
    }
}

#[test]
fn a_lengthened_or_removed_rule_takes_back_its_ttls() {
    let mut it = Governed::new(Layout::Colocated);
    it.run("MSET c:plain v c:moved v");
    it.run("SET c:own v PX 5000");
    it.publish(&[], &[("c:*", 1_000)]);
    it.finish();
    it.shard.env.now_ms += 100;
    for line in ["RPUSH c:list a", "RPUSH c:list b", "APPEND c:plain v", "SET c:brief v PX 700", "RENAME c:moved c:new"]
    {
        it.run(line);
    }
    for (rules, ttls) in [
        (&[("c:*", 9_000)][..], [8_900, 4_900, 9_000, 700, 8_900]),
        (&[("c:*", 2_000)][..], [2_000, 2_000, 2_000, 700, 2_000]),
        (&[][..], [-1, 4_900, -1, 700, -1]),
    ] {
        it.publish(&[], rules);
        it.finish();
        let found = ["plain", "own", "list", "brief", "new"].map(|key| it.run(&format!("PTTL c:{key}")));
        assert_eq!(found, ttls.map(Reply::Integer), "{rules:?}");
    }
}

#[test]
fn retention_deletes_etcd_keys_soon_after_their_time_and_never_before() {
    let mut it = Governed::etcd();
    it.publish(&[], &[("*", 9_600), ("c/*", 3_200)]);
    it.put("\0layer", "v");
    for tick in 0..160_u64 {
        if tick < 50 {
            ["c", "d"].iter().for_each(|prefix| it.put(&format!("{prefix}/{tick}"), "v"));
        }
        it.step();
        it.shard.failover();
        it.finish();
        for (written, (prefix, life, slack)) in
            (0..50.min(tick)).flat_map(|at| [(at, ("c", 32, 1)), (at, ("d", 96, 3))])
        {
            let exists = value_of(&it.shard.base, format!("{prefix}/{written}").as_bytes()).unwrap().is_some();
            assert!(
                if exists { tick - written < life + slack } else { tick - written >= life },
                "{prefix}/{written} at {tick}"
            );
        }
        it.shard.env.now_ms += 100;
    }
    assert!(value_of(&it.shard.base, b"\0layer").unwrap().is_some());
}

#[test]
fn a_change_of_a_member_is_logged_with_its_key_only_under_rules() {
    let mut it = Governed::new(Layout::Colocated);
    it.run("HSET u:ada:h f \"v\"*2000");
    for rules in [&[][..], &[USERS]] {
        it.publish(rules, &[]);
        it.finish();
        it.shard.applied = Some(Vec::new());
        it.run(&format!("HSET u:ada:h f {}", rules.len()));
        it.shard.settle();
        let mut ops = it.shard.applied.take().unwrap().into_iter().flat_map(|batch| batch.ops);
        assert_eq!(ops.any(|op| matches!(op, Op::Put(key, _) if key[0] == Kind::Meta as u8)), !rules.is_empty());
    }
}
