//! Nodes with a virtual clock, whose reports are late and sometimes lost, in front of one shared CPU.

use crate::*;
use cluster::{ClusterMap, DEFAULT_NAMESPACE, NodeRecord, Resource};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, NodeId, Rng};

const STEP: Duration = Duration::from_micros(100);
const EXPECTED: Duration = Duration::from_millis(3);

/// A closed-loop client: it thinks, is admitted, and waits for the CPU.
struct Client {
    account: Arc<Account>,
    think: Duration,
    cost: Duration,
    next: Mono,
    ticket: Option<Ticket>,
    queued: Option<Mono>,
    /// It shares no queue with other clients.
    has_own_cpu: bool,
    /// It stands for this place in a connection's pipeline.
    depth: usize,
    latencies: Vec<Duration>,
    refused: u64,
}

struct World {
    now: Mono,
    rng: Rng,
    map: ClusterMap,
    nodes: Vec<Tenants>,
    clients: Vec<Client>,
    /// When the CPU has served everything that was admitted, in order of arrival.
    busy_until: Mono,
    /// What every request takes after the CPU, whatever the load.
    sync: Duration,
    in_flight: VecDeque<(Mono, usize, Report)>,
}

impl World {
    fn new(seed: u64) -> World {
        let records = (1..=3).map(|id| (id, NodeRecord::at("host", [id as u16; 5]))).collect();
        let (map, nodes) = (cluster::bootstrap(records, 1), (0..3).map(|_| Tenants::default()).collect());
        let (now, rng) = (Mono(1_000_000_000), Rng::new(seed));
        let mut world = World {
            now,
            rng,
            map,
            nodes,
            clients: Vec::new(),
            busy_until: now,
            sync: Duration::ZERO,
            in_flight: VecDeque::new(),
        };
        world.adopt();
        world
    }

    fn adopt(&mut self) {
        self.nodes.iter().for_each(|node| node.adopt_map(&Arc::new(self.map.clone()), self.now));
    }

    fn limit(&mut self, user: &str, resource: Resource, limit: u64) {
        self.map.quotas.users.entry(user.to_owned()).or_default().insert(resource, limit);
        self.adopt();
    }

    fn connect(&mut self, node: usize, user: &str, count: usize, think_us: u64, cost_us: u64) {
        for _ in 0..count {
            self.clients.push(Client {
                account: self.nodes[node].account(DEFAULT_NAMESPACE, user.as_bytes()),
                think: Duration::from_micros(think_us),
                cost: Duration::from_micros(cost_us),
                next: self.now,
                ticket: None,
                queued: None,
                has_own_cpu: false,
                depth: 1,
                latencies: Vec::new(),
                refused: 0,
            });
        }
    }

    /// Runs for some seconds, and keeps only their results.
    fn run(&mut self, seconds: u32) {
        self.clients.iter_mut().for_each(|client| (client.latencies, client.refused) = (Vec::new(), 0));
        for step in 0..seconds * 10_000 {
            self.now = self.now + STEP;
            (0..self.clients.len()).for_each(|client| self.step(client));
            // The nodes tick at different times.
            if let Some(node) = [0, 300, 700].iter().position(|phase| step % 1000 == *phase) {
                self.tick(node);
            }
            while self.in_flight.front().is_some_and(|(arrives, ..)| *arrives <= self.now) {
                let (_, from, report) = self.in_flight.pop_front().unwrap();
                for to in (0..3).filter(|to| *to != from && !self.rng.one_in(10)) {
                    self.nodes[to].receive(NodeId(from as u64), report.clone(), self.now);
                }
            }
        }
    }

    fn tick(&mut self, node: usize) {
        let peers: Vec<NodeId> = (0..3).filter(|peer| *peer != node as u64).map(NodeId).collect();
        let (now, lateness) = (self.now, Duration::ZERO);
        let cx = Surroundings { now, peers: &peers, expected_latency: EXPECTED, lateness, sizes: &[] };
        self.in_flight.extend(self.nodes[node].tick(cx).map(|report| (now + Duration::from_millis(20), node, report)));
    }

    fn step(&mut self, client: usize) {
        let (client, now) = (&mut self.clients[client], self.now);
        if now < client.next {
            return;
        }
        if let Some(queued) = client.queued.take() {
            let mut tally = Tally { pipeline_depth: client.depth, ..Tally::default() };
            client.account.sample_latency(&mut tally, queued, now);
            client.account.record(&tally, now);
            client
                .account
                .record_spent(Spent { client: 0, is_script: true, nanos: client.cost.as_nanos() as u64 }, now);
            client.latencies.push(now.since(queued));
            client.next = now + client.think;
            return;
        }
        let account = &client.account;
        if client.depth > account.window() {
            return;
        }
        match client
            .ticket
            .take()
            .map_or_else(|| account.admit(Class::Script, now), |ticket| account.resume(ticket, now))
        {
            Admission::Granted if client.has_own_cpu => (client.queued, client.next) = (Some(now), now + client.cost),
            Admission::Granted => {
                self.busy_until = self.busy_until.max(now) + client.cost;
                (client.queued, client.next) = (Some(now), self.busy_until + self.sync);
            }
            Admission::Delayed(ticket) => (client.ticket, client.next) = (Some(ticket), ticket.until),
            Admission::Refused(refusal) => {
                (client.refused, client.next) = (client.refused + 1, now + refusal.retry_after)
            }
        }
    }

    fn of<'a>(&'a self, user: &'a str) -> impl Iterator<Item = &'a Client> {
        self.clients.iter().filter(move |client| &*client.account.tenant().user == user)
    }

    fn has_paced(&self) -> bool {
        self.nodes.iter().any(|node| node.throttling().delayed_by_fair_share > 0)
    }

    fn served(&self, user: &str) -> f64 {
        self.of(user).map(|client| client.latencies.len() as f64).sum()
    }

    fn percentile(&self, user: &str, percent: usize) -> Duration {
        let mut all: Vec<Duration> = self.of(user).flat_map(|client| client.latencies.clone()).collect();
        all.sort_unstable();
        all[all.len() * percent / 100]
    }
}

#[track_caller]
fn assert_near(found: f64, wanted: f64, part: f64) {
    assert!((found - wanted).abs() <= part * wanted, "{found} is not within {part} of {wanted}");
}

#[test]
fn a_rate_holds_for_the_cluster_wherever_its_clients_are() {
    for (seed, rate, spread) in [(1, 1000, [4, 0, 0]), (2, 1000, [1, 2, 8]), (3, 10, [2, 2, 2]), (4, 3000, [0, 8, 8])] {
        let mut world = World::new(seed);
        world.limit("ada", Resource::Rate, rate);
        spread.iter().enumerate().for_each(|(node, count)| world.connect(node, "ada", *count, 0, 1));
        world.run(2);
        world.run(10);
        assert_near(world.served("ada") / 10.0, rate as f64, 0.05);
        let standing = &world.nodes[0].quota_statuses()[0];
        assert_near(standing.used.unwrap() as f64, rate as f64, 0.2);
    }
}

#[test]
fn load_below_the_rate_is_not_refused_when_it_moves_to_another_node() {
    let mut world = World::new(5);
    world.limit("ada", Resource::Rate, 1000);
    for node in 0..3 {
        world.clients.clear();
        world.connect(node, "ada", 8, 10_000, 1);
        world.run(3);
        assert_eq!(world.of("ada").map(|client| client.refused).sum::<u64>(), 0);
        assert_near(world.served("ada") / 3.0, 780.0, 0.1);
    }
}

#[test]
fn script_time_is_charged_afterwards_and_refusals_say_when_to_retry() {
    let mut world = World::new(6);
    world.limit("ada", Resource::ScriptTime, 100);
    world.connect(1, "ada", 2, 0, 50_000);
    world.run(2);
    world.run(30);
    assert_near(world.served("ada") * 50.0 / 30.0, 100.0, 0.1);
    let account = world.clients[0].account.clone();
    account.record_spent(Spent { client: 0, is_script: true, nanos: 1_000_000_000 }, world.now);
    let Admission::Refused(refusal) = account.admit(Class::Script, world.now) else {
        panic!("it is ten seconds ahead")
    };
    assert!(Refusal::is_line(&refusal.line()) && refusal.retry_after > Duration::from_secs(9), "{refusal}");
    assert!(matches!(account.admit(Class::Read, world.now), Admission::Granted));
}

#[test]
fn connections_are_counted_on_all_nodes() {
    let mut world = World::new(7);
    world.limit("ada", Resource::Connections, 2);
    let connect = |world: &World, node: usize| world.nodes[node].account(DEFAULT_NAMESPACE, b"ada").connect();
    let mut seats = vec![connect(&world, 0).unwrap(), connect(&world, 1).unwrap()];
    world.run(1);
    let is_over_quota = |refusal: Box<Refusal>| matches!(refusal.cause, Cause::Quota(_, Resource::Connections, _));
    assert!((0..3).all(|node| connect(&world, node).is_err_and(is_over_quota)));
    seats.pop();
    world.run(2);
    assert!(connect(&world, 2).is_ok());
}

#[test]
fn a_quiet_tenant_keeps_its_latency_beside_a_heavy_one_on_another_node() {
    let run = |is_fair: bool, cost_us| {
        let mut world = World::new(8);
        world.map.quotas.fair_shares_off = !is_fair;
        world.adopt();
        world.connect(0, "quiet", 2, 5_000, 20);
        world.connect(1, "heavy", 64, 0, cost_us);
        world.run(5);
        world.run(20);
        (world.percentile("quiet", 90), world.served("heavy") * cost_us as f64 / 20e6)
    };
    assert!(run(false, 500).0 > Duration::from_millis(30));
    let (latency, heavy_cores) = run(true, 500);
    assert!(latency < EXPECTED && heavy_cores > 0.5, "{latency:?}, {heavy_cores}");
    let (latency, _) = run(true, 100_000);
    assert!(latency < EXPECTED, "{latency:?}");
}

/// A quiet tenant beside one connection with a pipeline of 256.
fn beside_a_pipeline(cost_us: u64) -> World {
    let mut world = World::new(15);
    world.connect(1, "heavy", 256, 0, cost_us);
    world.clients.iter_mut().zip(1..).for_each(|(client, depth)| client.depth = depth);
    world.connect(0, "quiet", 2, 5_000, 20);
    world.run(5);
    world.run(5);
    world
}

#[test]
fn a_window_shortens_a_deep_pipeline_and_keeps_the_cpu_busy() {
    let mut world = beside_a_pipeline(60);
    assert!(world.percentile("quiet", 99) < EXPECTED * 3 / 2, "{:?}", world.percentile("quiet", 99));
    assert_near(world.served("heavy") * 60.0 / 5e6, 1.0, 0.02);
    assert!(!world.has_paced());
    world.clients.truncate(256);
    // The quiet tenant counts as a writer for ten more seconds.
    world.run(11);
    assert_eq!(world.clients[0].account.window(), usize::MAX, "the tenant is alone");
}

#[test]
fn a_pace_follows_when_the_smallest_window_is_too_large() {
    let world = beside_a_pipeline(1_000);
    assert!(world.has_paced() && world.percentile("quiet", 75) < EXPECTED, "{:?}", world.percentile("quiet", 75));
}

#[test]
fn heavy_tenants_share_the_whole_cluster_by_weight() {
    let mut world = World::new(9);
    world.limit("gold", Resource::Weight, 3);
    world.connect(0, "gold", 32, 0, 500);
    world.connect(1, "plain", 64, 0, 500);
    world.connect(2, "plain", 64, 0, 500);
    world.run(5);
    world.run(10);
    assert_near(world.served("gold") / world.served("plain"), 3.0, 0.3);
    assert_near((world.served("gold") + world.served("plain")) * 500.0 / 10e6, 1.0, 0.05);
}

#[test]
fn a_tenant_that_is_alone_is_never_paced() {
    let mut world = World::new(10);
    world.connect(0, "ada", 64, 0, 500);
    world.connect(1, "ada", 1, 0, 500);
    world.run(5);
    assert!(!world.has_paced());
    assert_eq!(world.nodes[1].take_usage()[0].1.cpu_ns, world.clients[64].latencies.len() as u64 * 500_000);
    assert_eq!(world.nodes[1].take_usage(), []);
}

/// A light and a heavy tenant that leave the CPU half idle.
fn below_capacity() -> World {
    let mut world = World::new(11);
    world.connect(0, "quiet", 2, 5_000, 20);
    world.connect(1, "heavy", 50, 10_000, 100);
    world.run(3);
    world
}

#[test]
fn a_failover_paces_nobody() {
    let mut world = below_capacity();
    world.busy_until = world.now + Duration::from_millis(1_500);
    world.run(5);
    assert!(!world.has_paced());
}

#[test]
fn pacing_that_does_not_help_against_a_slow_disk_ends() {
    let mut world = below_capacity();
    world.sync = Duration::from_millis(15);
    world.run(12);
    world.run(60);
    let unpaced = 50.0 / 0.025 * 60.0;
    assert!(world.served("heavy") > 0.8 * unpaced, "{} of {unpaced}", world.served("heavy"));
}

#[test]
fn a_tenant_that_overloads_its_own_shard_does_not_slow_a_heavier_one_elsewhere() {
    let mut world = World::new(12);
    world.connect(0, "large", 8, 0, 500);
    world.clients.iter_mut().for_each(|client| client.has_own_cpu = true);
    world.connect(1, "crowded", 64, 0, 500);
    world.run(5);
    assert!(!world.has_paced());
}

#[test]
fn long_scripts_are_paced_only_when_they_take_much_of_a_shared_namespace() {
    let run = |clients, think_us| {
        let mut world = World::new(13);
        world.connect(0, "quiet", 1, 5_000, 20);
        world.run(1);
        let alone = world.served("quiet");
        world.connect(1, "batch", clients, think_us, 100_000);
        world.run(3);
        world.run(60);
        assert!(world.served("batch") > 10.0);
        (world.served("quiet") / 60.0 / alone, world.has_paced())
    };
    assert!(!run(1, 1_000_000).1);
    let (kept, _) = run(8, 0);
    assert!(kept > 0.93, "{kept}");
}

#[test]
fn a_script_that_times_out_beside_a_writer_starts_a_probation() {
    let mut world = World::new(14);
    let time_out = |world: &World| world.nodes[1].script_timed_out(DEFAULT_NAMESPACE, b"ada", world.now);
    let left = |world: &World, user: &[u8]| {
        world.nodes[1].probation(DEFAULT_NAMESPACE, user, world.now).map(|refusal| refusal.retry_after.as_secs())
    };
    time_out(&world);
    world.connect(0, "quiet", 1, 5_000, 20);
    world.run(1);
    assert_eq!(left(&world, b"ada"), None);
    time_out(&world);
    assert_eq!([left(&world, b"ada"), left(&world, b"bob")], [Some(20), None]);
    world.run(21);
    assert_eq!(left(&world, b"ada"), None);
    time_out(&world);
    assert_eq!(left(&world, b"ada"), Some(120));
    world.clients.clear();
    world.run(12);
    assert_eq!(left(&world, b"ada"), None);
}

#[test]
fn pacing_never_refuses_a_command_that_changes_the_connection() {
    let world = World::new(16);
    let account = world.nodes[0].account(DEFAULT_NAMESPACE, b"ada");
    {
        let mut books = account.books.lock();
        let line = books.pacer.line(pacer::Lane::Requests);
        line.set_pace(0.01, Duration::from_hours(1), world.now);
        line.charge(10.0, world.now);
    }
    let a_minute_later = |class| {
        let Admission::Delayed(ticket) = account.admit(class, world.now) else { panic!("the tenant is paced") };
        account.resume(ticket, world.now + Duration::from_secs(60))
    };
    assert!(matches!(a_minute_later(Class::Read), Admission::Refused(_)));
    assert!(matches!(a_minute_later(Class::Connection), Admission::Granted));
}

#[test]
fn requests_on_credit_count_against_the_rate() {
    let mut world = World::new(15);
    world.limit("ada", Resource::Rate, 30_000);
    let (account, mut served) = (world.nodes[0].account(DEFAULT_NAMESPACE, b"ada"), 0);
    while account.has_credit() && served < 30_000 {
        account.record(&Tally { requests_on_credit: 1, ..Tally::default() }, world.now);
        served += 1;
    }
    assert_eq!(served, 5_001);
    while matches!(account.admit(Class::Read, world.now), Admission::Granted) {
        served += 1;
    }
    assert_eq!(served, 10_001);
}

#[test]
fn a_large_request_passes_after_the_wait_that_its_refusal_names() {
    let mut world = World::new(1);
    world.limit("ada", Resource::Bandwidth, 30_000);
    let account = world.nodes[0].account(DEFAULT_NAMESPACE, b"ada");
    let send = |now| {
        account.record(&Tally::of(Usage { bytes_in: 90_000, ..Usage::default() }), now);
        account.admit_received(Class::Write(90_000), 90_000, now)
    };
    assert!(matches!(send(world.now), Admission::Granted));
    let Admission::Refused(refusal) = send(world.now) else { panic!("the first request has used up the quota") };
    assert!(matches!(send(world.now + refusal.retry_after + STEP), Admission::Granted));
}
