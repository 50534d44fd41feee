//! Three sites, of which some cannot reach each other: expiry, TTLs, libraries, retention and relayed acknowledgements.

use crate::large::cost;
use crate::sites::{contents, is_refused, run};
use crate::support::{Pace, Shard, command};
use command::{Reply, SlotRange};
use privacy::{Action, Request, Retention, Target};
use prost::Message;
use state::records::Kind;
use state::sites::{Answer, Membership, Status, answer};
use state::subjects::{Published, verify_index};
use state::{Formats, Layout};

pub const EU: usize = 0;
pub const US: usize = 1;
const AP: usize = 2;
pub const ALL: [usize; 3] = [EU, US, AP];

pub struct Sites(pub [Shard; 3]);

fn id(site: usize) -> u32 {
    site as u32 + 1
}

impl Sites {
    pub fn new() -> Sites {
        let mut sites = Sites(ALL.map(|site| {
            let mut shard = Shard::new(Layout::Colocated, Pace { group: 2, lag: 1 }, site as u64);
            let peers = ALL.into_iter().filter(|other| *other != site).map(id).collect();
            let membership =
                Membership { site: id(site), version: 4, peers, slots: SlotRange::ALL.into(), ..Membership::default() };
            shard.lead(|b, on, env| b.adopt_sites(on, env, &membership)).unwrap();
            shard.lead(|b, on, env| b.enable_branches(on, env)).unwrap();
            shard.lead(|_, on, _| on.overlay.confirm_site_list());
            shard
        }));
        sites.converge();
        sites
    }

    pub fn run(&mut self, site: usize, line: &str) -> Reply {
        run(&mut self.0[site], line)
    }

    fn status(&mut self, site: usize) -> Status {
        self.0[site].lead(|_, on, _| on.overlay.site_status()).unwrap()
    }

    /// Merges one page. Returns its size if it had news.
    pub fn pull(&mut self, to: usize, from: usize) -> Option<usize> {
        self.0[from].settle();
        let pull = self.0[to].lead(|b, on, env| b.pulls(on, env, id(from), SlotRange::ALL)).unwrap().pop()?;
        let source = &self.0[from];
        let Answer::Page(mut page) = answer(&source.base, &source.directory, source.env.now_ms, &pull, 256).unwrap()
        else {
            return None;
        };
        page.acks = self.status(from).acks_for(&pull);
        assert!(self.0[to].lead(|b, on, env| b.merge_page(on, env, &page)).unwrap());
        pull.learns_from(&page).then(|| page.encoded_len())
    }

    /// Lets these sites work until they are silent. Returns the bytes of their pages.
    pub fn exchange(&mut self, linked: &[usize]) -> usize {
        let (mut bytes, mut silent_rounds) = (0, 0);
        for _ in 0..1_000 {
            silent_rounds += 1;
            for from in linked.iter().copied() {
                let shard = &mut self.0[from];
                let has_swept =
                    (shard.expire(100).removed > 0) | shard.lead(|b, on, env| b.sweep_cells(on, env, 100)).unwrap();
                let sent: usize = linked.iter().filter(|to| **to != from).filter_map(|to| self.pull(*to, from)).sum();
                bytes += sent;
                silent_rounds *= usize::from(!has_swept && sent == 0);
            }
            if silent_rounds == 2 {
                return bytes;
            }
        }
        panic!("the feeds do not fall silent")
    }

    pub fn converge(&mut self) {
        self.exchange(&ALL);
        let [eu, us, ap] = self.0.each_mut().map(contents);
        assert_eq!((&eu, &eu), (&us, &ap));
    }

    pub fn wait(&mut self, ms: u64) {
        self.0.iter_mut().for_each(|shard| shard.env.now_ms += ms);
    }

    fn load(&mut self, site: usize, library: &str, function: &str, result: u8) {
        let code =
            format!("#!lua name={library}\nredis.register_function('{function}', function() return {result} end)");
        let reply = self.0[site].run(&command(&["FUNCTION", "LOAD", "REPLACE", &code]).unwrap());
        assert_eq!(reply, Reply::bulk(library.as_bytes()));
        self.wait(1);
    }

    pub fn set_retention(&mut self, site: usize, version: u64, max_age_ms: Option<u64>) {
        let mut published = Published { version, ..Published::default() };
        published.rules.retention.extend(max_age_ms.map(|max_age_ms| Retention { pattern: "*".into(), max_age_ms }));
        let shard = &mut self.0[site];
        while shard.lead(|b, on, env| b.apply_privacy_rules(on, env, &published, 100)).unwrap() {}
        shard.settle();
        verify_index(&shard.base, shard.env.now_ms).unwrap().unwrap();
    }
}

#[test]
fn expired_keys_count_towards_no_limit_while_a_site_is_away() {
    let mut sites = Sites::new();
    sites.run(EU, "CONFIG SET maxmemory 200000");
    for key in 0..1_000 {
        assert_eq!(sites.run(EU, &format!("SET key:{key} \"v\"*1000 PX 300")), Reply::OK, "key {key}");
        if key % 50 == 49 {
            sites.wait(2_000);
            sites.exchange(&[EU, US]);
        }
    }
    assert_eq!([EU, US].map(|site| sites.run(site, "DBSIZE")), [0, 0].map(Reply::Integer));
    sites.converge();
    for site in &mut sites.0 {
        site.settle();
        assert_eq!(site.base.0.keys().find(|key| key[0] > Kind::Site as u8), None);
    }
}

#[test]
fn sites_that_exceed_their_limit_together_evict_the_excess_once() {
    let mut sites = Sites::new();
    let fill = |sites: &mut Sites, site| {
        (0..400).for_each(|key| assert_eq!(sites.run(site, &format!("SET {site}:{key} \"v\"*1000")), Reply::OK));
    };
    let evict_everywhere = |sites: &mut Sites| {
        for _ in 0..2 {
            sites.exchange(&ALL);
            sites.0.iter_mut().for_each(|shard| while shard.collect(100).more {});
        }
        sites.converge();
    };
    let count = |sites: &mut Sites, site| match sites.run(site, "DBSIZE") {
        Reply::Integer(count) => count,
        other => panic!("{other:?}"),
    };
    sites.run(EU, "CONFIG SET maxmemory 300000 maxmemory-policy allkeys-random");
    sites.converge();
    for site in ALL {
        fill(&mut sites, site);
        assert!((280..300).contains(&count(&mut sites, site)), "each site makes room for its own writes");
    }
    evict_everywhere(&mut sites);
    assert!((280..300).contains(&count(&mut sites, AP)));
    sites.run(US, "CONFIG SET maxmemory 100000");
    evict_everywhere(&mut sites);
    assert!((90..100).contains(&count(&mut sites, AP)));
}

#[test]
fn a_command_without_effect_keeps_a_key_that_another_site_has_renewed() {
    let string = ("SET s \"v\"*5000", ["EXPIRE s 600", "GETEX s EX 600", "PERSIST s", "RENAME s other"]);
    let hash = ("HSET s a 1 b 2", ["EXPIRE s 600", "HDEL s a", "SREM s a", "PERSIST s"]);
    for (creation, commands) in [string, hash] {
        for (command, is_swept) in commands.into_iter().flat_map(|command| [(command, false), (command, true)]) {
            let mut sites = Sites::new();
            sites.run(EU, creation);
            sites.run(EU, "EXPIRE s 9");
            sites.converge();
            sites.run(EU, "EXPIRE s 3600");
            let renewed = contents(&mut sites.0[EU]);
            sites.wait(11_000);
            sites.exchange(if is_swept { &[US, AP] } else { &[] });
            sites.run(US, command);
            assert_eq!(sites.run(US, "EXISTS s"), Reply::Integer(0));
            sites.converge();
            assert_eq!(contents(&mut sites.0[US]), renewed, "{command}");
        }
    }
}

#[test]
fn a_deletion_of_an_expired_key_outlasts_its_renewal() {
    for deletion in ["DEL s", "FLUSHDB"] {
        let mut sites = Sites::new();
        sites.run(EU, "SET s v EX 9");
        sites.converge();
        sites.run(EU, "EXPIRE s 3600");
        sites.wait(11_000);
        sites.exchange(&[US, AP]);
        sites.run(US, deletion);
        sites.converge();
        assert_eq!(sites.run(EU, "GET s"), Reply::Null, "{deletion}");
    }
}

#[test]
fn a_new_value_does_not_get_the_ttl_of_its_predecessor() {
    let mut sites = Sites::new();
    sites.run(EU, "MSET otp old cfg old");
    sites.converge();
    sites.run(EU, "SET otp new EX 30");
    sites.run(EU, "SET cfg new");
    sites.wait(1_000);
    sites.run(US, "EXPIRE otp 3600");
    sites.run(US, "EXPIRE cfg 2");
    sites.wait(5_000);
    sites.exchange(&[US, AP]);
    sites.converge();
    assert_eq!([sites.run(US, "TTL otp"), sites.run(US, "TTL cfg")], [24, -1].map(Reply::Integer));
}

#[test]
fn a_new_key_does_not_get_the_earlier_ttl_of_its_predecessor() {
    for creation in ["INCR k", "HSET k f 1"] {
        let mut sites = Sites::new();
        sites.run(EU, "SET k 0 EX 60");
        sites.converge();
        sites.run(US, "EXPIRE k 5");
        sites.wait(1_000);
        ["DEL k", creation, "EXPIRE k 3600"].into_iter().for_each(|line| _ = sites.run(EU, line));
        sites.wait(10_000);
        sites.converge();
        assert_eq!(sites.run(US, "TTL k"), Reply::Integer(3590), "{creation}");
    }
}

#[test]
fn a_collection_that_is_replaced_as_a_whole_does_not_get_the_ttl_of_its_predecessor() {
    for replacement in ["RENAME new k", "SUNIONSTORE k new", "COPY new k REPLACE"] {
        let mut sites = Sites::new();
        sites.run(EU, "SADD k old");
        sites.converge();
        ["SADD new member", replacement].into_iter().for_each(|line| _ = sites.run(EU, line));
        sites.wait(1_000);
        sites.run(US, "EXPIRE k 2");
        sites.converge();
        assert_eq!(sites.run(US, "TTL k"), Reply::Integer(-1), "{replacement}");
    }
}

#[test]
fn a_large_string_that_is_overwritten_in_place_reaches_all_sites() {
    let mut sites = Sites::new();
    for (site, line) in [(EU, "SET k \"a\"*2000000"), (EU, "SET k \"b\"*2000000"), (US, "SET k \"c\"*2000000 EX 9")] {
        assert_eq!(sites.run(site, line), Reply::OK);
        let written = sites.run(site, "GETRANGE k 1999998 -1");
        sites.exchange(&ALL);
        assert_eq!(sites.run(AP, "GETRANGE k 1999998 -1"), written);
    }
}

#[test]
fn renewals_of_many_large_strings_arrive_in_several_pages() {
    let mut sites = Sites::new();
    (0..12).for_each(|key| _ = sites.run(EU, &format!("SET {key} \"v\"*1000000")));
    sites.exchange(&ALL);
    (0..12).for_each(|key| _ = sites.run(EU, &format!("EXPIRE {key} 600")));
    assert!(sites.pull(US, EU).unwrap() < 1_000);
    let renewed =
        |sites: &mut Sites| (0..12).filter(|key| sites.run(US, &format!("TTL {key}")) == Reply::Integer(600)).count();
    assert_eq!(renewed(&mut sites), 5);
    sites.exchange(&ALL);
    assert_eq!(renewed(&mut sites), 12);
}

#[test]
fn all_sites_keep_the_tags_of_an_empty_database_that_is_flushed() {
    let mut sites = Sites::new();
    let (slots, patterns) = ((SlotRange::ALL.start, SlotRange::ALL.end), Vec::new());
    let target = Target { site: None, shard: 1, namespace: String::new(), is_coordination: false, slots, patterns };
    let request = Request { target, subject: "ann".to_owned(), action: Action::Tag(0, b"k".as_slice().into()) };
    sites.0[EU].lead(|b, on, env| b.serve_subject(on, env, &request, None)).unwrap();
    sites.converge();
    sites.run(EU, "FLUSHDB");
    sites.converge();
    for site in &mut sites.0 {
        site.settle();
        assert_eq!(site.base.0.keys().filter(|key| key[0] == Kind::Tag as u8).count(), 1);
    }
}

#[test]
fn a_change_of_ttl_does_not_send_the_value() {
    let mut sites = Sites::new();
    sites.run(EU, "SET k \"v\"*100000");
    sites.converge();
    for (from, to) in [(EU, US), (US, EU), (AP, US)] {
        sites.wait(1_000);
        sites.converge();
        sites.run(from, "EXPIRE k 600");
        assert!(sites.pull(to, from).unwrap() < 500);
        assert!(sites.exchange(&ALL) < 5_000);
    }
    sites.converge();
}

#[test]
fn no_site_logs_or_reads_the_value_for_a_change_of_ttl() {
    for size in [4_097, 500_000, 1 << 20, 2 << 20] {
        let mut sites = Sites::new();
        sites.run(EU, &format!("SET k \"v\"*{size}"));
        sites.converge();
        for (from, to, line) in [(EU, US, "EXPIRE k 600"), (US, EU, "PERSIST k"), (AP, US, "GETEX k EX 900")] {
            sites.wait(1_000);
            sites.converge();
            assert!(cost(&mut sites.0[from], line).0 < 1_000, "{line} on {size} bytes");
            // Without its fragments, a merge that reads the value fails or repairs it.
            let fragments = Vec::from_iter(sites.0[to].base.0.extract_if(.., |key, _| key[0] == Kind::Sub as u8));
            assert!(!fragments.is_empty(), "a merged string of {size} bytes is spilled");
            sites.0[to].applied = Some(Vec::new());
            sites.pull(to, from).unwrap();
            sites.0[to].base.0.extend(fragments);
            sites.0[to].settle();
            let logged: usize = sites.0[to].applied.take().unwrap().iter().map(storage::Batch::size).sum();
            assert!(logged < 1_000, "the merge of {line} on {size} bytes logs {logged}");
        }
        sites.converge();
        assert_eq!([sites.run(US, "TTL k"), sites.run(US, "STRLEN k")], [900, size].map(Reply::Integer));
    }
}

#[test]
fn a_large_string_leaves_no_fragment_in_any_site() {
    let changes =
        [("SET k \"w\"*9000", 1), ("SET k small", 0), ("DEL k", 0), ("RENAME k other", 1), ("PEXPIRE k 1", 0)];
    for (line, left) in changes {
        let mut sites = Sites::new();
        sites.run(EU, "SET k \"v\"*20000");
        sites.converge();
        assert!(!sites.run(US, line).is_error(), "{line}");
        sites.wait(2_000);
        sites.converge();
        for site in &mut sites.0 {
            site.settle();
            assert_eq!(site.base.0.keys().filter(|key| key[0] == Kind::Sub as u8).count(), left, "{line}");
        }
    }
}

#[test]
fn sites_detach_no_string_while_an_earlier_release_may_read_it() {
    let mut sites = Sites::new();
    sites.0.iter_mut().for_each(|site| site.env.formats = Formats::Extended);
    sites.run(EU, "SET k \"v\"*20000");
    sites.converge();
    sites.run(US, "EXPIRE k 600");
    sites.converge();
    assert!(sites.0.iter().all(|site| site.base.0.keys().all(|key| key[0] != Kind::Sub as u8)));
}

#[test]
fn a_rename_of_too_many_members_is_refused() {
    let mut sites = Sites::new();
    for part in 0..151 {
        let members = (0..1_000).map(|member| format!(" {}", part * 1_000 + member));
        sites.run(EU, &format!("SADD big{}", String::from_iter(members)));
    }
    assert!(is_refused(&sites.run(EU, "RENAME big other")));
    assert_eq!([sites.run(EU, "SCARD big"), sites.run(EU, "EXISTS other")], [151_000, 0].map(Reply::Integer));
}

#[test]
fn concurrent_changes_of_libraries_merge_by_name() {
    let mut sites = Sites::new();
    ["replaced", "deleted"].into_iter().for_each(|name| sites.load(EU, name, name, 1));
    sites.converge();
    sites.load(EU, "first", "first", 2);
    sites.load(EU, "replaced", "replaced", 3);
    sites.load(EU, "early", "contested", 4);
    sites.run(US, "FUNCTION DELETE deleted");
    sites.load(US, "second", "second", 5);
    sites.load(AP, "replaced", "replaced", 6);
    sites.load(AP, "late", "contested", 7);
    sites.converge();
    for site in ALL {
        let results =
            ["first", "second", "replaced", "contested"].map(|name| sites.run(site, &format!("FCALL {name} 0")));
        assert_eq!(results, [2, 5, 6, 7].map(Reply::Integer));
        assert!(matches!(sites.run(site, "FUNCTION LIST"), Reply::Array(libraries) if libraries.len() == 4));
    }
    sites.run(US, "FUNCTION FLUSH");
    sites.converge();
    assert_eq!(sites.run(AP, "FUNCTION LIST"), Reply::Array(Vec::new()));
}

#[test]
fn any_site_takes_back_the_ttls_of_a_removed_retention_rule() {
    let mut sites = Sites::new();
    ALL.into_iter().for_each(|site| sites.set_retention(site, 1, Some(60_000)));
    ["SET plain v", "SET own v EX 900", "SET short v EX 5", "SADD set m"]
        .into_iter()
        .for_each(|line| _ = sites.run(AP, line));
    sites.converge();
    sites.set_retention(EU, 2, None);
    let ttls = ["plain", "own", "short", "set"].map(|key| sites.run(EU, &format!("TTL {key}")));
    assert_eq!(ttls, [-1, 900, 5, -1].map(Reply::Integer));
}

#[test]
fn a_third_site_acknowledges_the_writes_that_it_has_passed_on() {
    let mut sites = Sites::new();
    sites.wait(2_000);
    let mut written = Vec::new();
    for round in 0..6 {
        sites.run(EU, "INCR n");
        written.push(sites.status(EU).last);
        for (to, from) in [(AP, EU), (EU, AP), (US, AP), (AP, US)] {
            // The third site is never idle.
            sites.run(AP, "INCR other");
            sites.pull(to, from);
            let delivered = sites.status(EU).delivered(id(US)).unwrap();
            let acknowledged = written.iter().filter(|number| **number <= delivered).count();
            let Reply::Integer(arrived) = sites.run(US, "EVAL \"return tonumber(redis.call('GET', 'n') or 0)\" 0")
            else {
                panic!()
            };
            assert!(
                (round.max(3) - 3..=arrived as usize).contains(&acknowledged),
                "{acknowledged} of {arrived} in round {round}"
            );
        }
    }
}

#[test]
fn a_new_leader_knows_the_lag_of_an_idle_site() {
    let mut sites = Sites::new();
    sites.wait(3_600_000);
    sites.converge();
    sites.0[EU].failover();
    sites.run(EU, "SET k v");
    let now_ms = sites.0[EU].env.now_ms;
    assert_eq!(Vec::from_iter(sites.status(EU).peers(now_ms + 2_000).map(|peer| peer.lag_ms)), [2_000, 2_000]);
}
