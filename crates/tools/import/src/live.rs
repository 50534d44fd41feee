//! Importing from a live server, which goes on serving and changing.
//!
//! ```text
//! copy everything ─▶ copy what changed, until it is caught up ─▶ compare everything ─▶ copy and compare what differed ─▶ report
//!                    (with `follow`: until asked to end)
//! ```

mod follow;

use crate::changes::{Changes, Notifications, NotifiedUntil, Place as Key, watch};
use crate::checkpoint::{Checkpoints, Place, Scan};
use crate::client::Client;
use crate::destination::Destination;
use crate::item::{Content, Item};
use crate::lanes::Lanes;
use crate::load::{CHECKPOINT_EVERY, write};
use crate::origin::{Large, Node, Origin, Refused, Take, scan_all, scan_page};
use crate::target::Target;
use crate::{Address, Control, Error, Options, Report, functions};
use bytes::Bytes;
use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

/// Keys that a lane reads together, at most.
const BATCH_KEYS: usize = 200;

/// How often everything is compared when notifications were lost meanwhile, or more differed than is remembered.
const COMPARISONS: usize = 3;

/// How long to wait for the subscriptions to all servers' notifications.
const LISTENING_LIMIT: Duration = Duration::from_secs(5);

/// The error if no source server owns a key's slot. The key was not deleted, so it must not be pruned.
const MOVED_AWAY: &str = "its cluster's slots moved during the import; run the same command again";

/// What is reported when no comparison was conclusive.
const UNVERIFIED: &str = "changes made during the last comparison: there were too many to track, or notifications were lost; \
                          stop the writers and import again with --replace";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Task {
    Copy,
    /// Copy keys again that changed or differ.
    Update,
    /// Compare keys as part of comparing all of them, and count them.
    Compare,
    /// Compare keys again.
    Recheck,
    /// Remove keys of the target that the source does not have.
    Prune,
}

struct Job {
    task: Task,
    node: usize,
    db: u32,
    keys: Vec<Bytes>,
}

/// Imports what the server at `address` holds, or the cluster it belongs to.
///
/// # Errors
/// A server refuses the login or is unavailable, or the import was interrupted. What was written stays, and the same import resumes.
pub fn copy(address: &Address, options: &Options, control: &Control) -> Result<Report, Error> {
    let nodes = Node::discover(address, control)?;
    let checkpoints = Checkpoints::new(address.to_string(), options);
    let run_ids: Vec<String> = nodes.iter().map(|node| node.run_id.clone()).collect();
    let destination = Destination::discover(options, control)?;
    let mut from = Scan::default();
    match checkpoints.find()? {
        Some(kept) => {
            control.note(|report| *report = kept.report);
            // A restart of a server invalidates its cursors.
            if let Place::Live { run_ids: of, scan } = kept.place
                && of == run_ids
            {
                from = scan;
            }
        }
        None => destination.check_empty(options, control)?,
    }
    control.note(|report| report.dry_run = options.dry_run);
    nodes[0].remark_on_users(control)?;
    let notifications: Vec<_> =
        if options.dry_run { Vec::new() } else { nodes.iter().map(Notifications::switch_on).collect() };
    let is_notified = !notifications.is_empty() && notifications.iter().all(Option::is_some);
    let (changes, differing) = (Changes::default(), Changes::default());
    let notified = nodes.iter().map(|_| NotifiedUntil::default()).collect();
    let slowest_ms = AtomicU64::new(0);
    let live =
        Live { nodes, destination, run_ids, options, control, checkpoints, changes, differing, notified, slowest_ms };
    let is_over = AtomicBool::new(false);
    let copied = thread::scope(|scope| {
        if is_notified {
            for (number, (node, notified)) in live.nodes.iter().zip(&live.notified).enumerate() {
                let (changes, is_over) = (&live.changes, &is_over);
                scope.spawn(move || watch(number, node, changes, notified, is_over));
            }
            let until = Instant::now() + LISTENING_LIMIT;
            while live.notified().is_none() && Instant::now() < until {
                thread::sleep(Duration::from_millis(10));
            }
            // Changes before a full scan do not matter, unless the scan resumes after an interruption.
            if from == Scan::default() {
                live.take_lost();
            }
        }
        let copied =
            Lanes::run(options.connections, |lane, lanes| live.work(lane, lanes), |lanes| live.run_phases(lanes, from));
        is_over.store(true, Relaxed);
        copied
    });
    copied?;
    live.checkpoints.remove()?;
    Ok(control.report())
}

struct Live<'a> {
    nodes: Vec<Node>,
    destination: Destination,
    run_ids: Vec<String>,
    options: &'a Options,
    control: &'a Control,
    checkpoints: Checkpoints,
    /// Keys for which a notification has arrived.
    changes: Changes,
    /// Keys that a comparison found different.
    differing: Changes,
    /// By server.
    notified: Vec<NotifiedUntil>,
    /// The duration of the slowest copy job.
    slowest_ms: AtomicU64,
}

impl<'a> Live<'a> {
    /// Runs the phases of the import in order.
    fn run_phases(&self, lanes: &Lanes<Job>, from: Scan) -> Result<(), Error> {
        if !from.is_over {
            self.copy_all(lanes, from)?;
        }
        if self.options.dry_run {
            return self.functions();
        }
        self.save_checkpoint(Scan { is_over: true, ..from })?;
        if self.options.follow {
            self.control.follow();
        }
        self.catch_up(lanes)?;
        self.follow(lanes)?;
        for comparison in 1..=COMPARISONS {
            self.take_lost();
            self.compare_all(lanes)?;
            let different = self.settle(lanes)?;
            self.control.note(|report| {
                // Keys that the target refuses differ too, but are reported with their cause.
                let (refused, different): (Vec<_>, Vec<_>) =
                    different.iter().partition(|(_, db, key)| report.has_refused(*db, key));
                report.different = Default::default();
                different.iter().for_each(|(_, db, key)| report.different.add(*db, key));
                // Unlike the first copy, the comparison has seen the keys that were added and removed since.
                report.compared = report.compared.saturating_sub(refused.len() as u64);
                report.keys = report.compared;
            });
            if !self.take_lost() {
                break;
            }
            if comparison == COMPARISONS {
                self.control.omit(UNVERIFIED.to_owned());
            }
        }
        // Libraries come last, because a comparison resets the list of what is not moved, and no notification reports their changes.
        self.functions()
    }

    /// Whether changed or differing keys went untracked since the last call.
    fn take_lost(&self) -> bool {
        let (changes, differing) = (self.changes.take_lost(), self.differing.take_lost());
        changes || differing
    }

    /// The time up to which all servers' notifications have arrived; `None` if a subscription is down.
    fn notified(&self) -> Option<Instant> {
        self.notified.iter().map(NotifiedUntil::until).min().flatten()
    }

    /// Copies the function libraries. Each master of a cluster has its own; where they differ, the first master's are used.
    fn functions(&self) -> Result<(), Error> {
        let mut libraries = BTreeMap::new();
        for node in &self.nodes {
            for code in functions::read(&mut node.client(self.control), node.is_exact, self.control)? {
                if *libraries.entry(functions::header(&code)).or_insert_with(|| code.clone()) != code {
                    let name = functions::header(&code).escape_ascii().to_string();
                    self.control
                        .omit(format!("the library `{name}` of {}: another master has other code", node.address));
                }
            }
        }
        functions::write(&libraries.into_values().collect::<Vec<_>>(), self.options, self.control)
    }

    fn save_checkpoint(&self, scan: Scan) -> Result<(), Error> {
        self.checkpoints.save(Place::Live { run_ids: self.run_ids.clone(), scan }, self.control.report())
    }

    fn total(&self) -> u64 {
        self.nodes.iter().flat_map(|node| &node.databases).map(|(_, keys)| keys).sum()
    }

    fn copy_all(&self, lanes: &Lanes<Job>, from: Scan) -> Result<(), Error> {
        self.control.begin(if self.options.dry_run { "reading" } else { "copying" }, self.total());
        self.control.reach(self.control.progress().keys);
        self.save_checkpoint(from)?;
        let mut kept = Instant::now();
        self.scan(lanes, Task::Copy, from, |feed, scan| {
            if self.control.is_stopped() || kept.elapsed() > CHECKPOINT_EVERY {
                feed.settle()?;
                self.save_checkpoint(scan)?;
                kept = Instant::now();
            }
            Ok(())
        })
    }

    fn compare_all(&self, lanes: &Lanes<Job>) -> Result<(), Error> {
        self.control.begin("comparing", self.total());
        self.control.note(|report| {
            report.not_moved.clear();
            report.compared = 0;
        });
        self.scan(lanes, Task::Compare, Scan::default(), |_, _| Ok(()))?;

        // Without `replace` the target started empty, so any key that the source lacks was deleted there.
        if self.options.replace { Ok(()) } else { self.prune(lanes) }
    }

    /// Queues all keys of the source on the lanes, and calls `paged` with the position after each page.
    fn scan(
        &self,
        lanes: &Lanes<Job>,
        task: Task,
        from: Scan,
        mut paged: impl FnMut(&mut Feed<'_>, Scan) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut feed = Feed::new(lanes, task);
        for (number, node) in self.nodes.iter().enumerate().skip(from.node) {
            let mut client = node.client(self.control);
            // Queried for each scan, because a database may have been empty before.
            for db in node.filled(&mut client)? {
                let is_first = number == from.node && db == from.db;
                if number == from.node && db < from.db {
                    continue;
                }
                let mut cursor = if is_first { from.cursor } else { 0 };
                loop {
                    let keys;
                    (cursor, keys) = scan_page(&mut client, db, cursor)?;
                    keys.into_iter().try_for_each(|key| feed.push(number, db, key))?;
                    if cursor == 0 {
                        break;
                    }
                    paged(&mut feed, Scan { node: number, db, cursor, is_over: false })?;
                    self.control.check_stopped()?;
                }
            }
        }
        feed.settle()
    }

    fn prune(&self, lanes: &Lanes<Job>) -> Result<(), Error> {
        self.control.begin("looking for deleted keys", self.control.progress().done);
        let mut feed = Feed::new(lanes, Task::Prune);
        for (mut client, db) in self.destination.sections(self.control) {
            scan_all(&mut client, db, |keys| keys.into_iter().try_for_each(|key| feed.push(0, db, key)))?;
        }
        feed.settle()
    }

    fn each(&self, lanes: &Lanes<Job>, task: Task, keys: impl IntoIterator<Item = Key>) -> Result<(), Error> {
        let mut feed = Feed::new(lanes, task);
        keys.into_iter().try_for_each(|(node, db, key)| feed.push(node, db, key))?;
        feed.settle()
    }

    fn work(&self, lane: usize, lanes: &Lanes<Job>) -> Result<(), Error> {
        let mut target = Target::new(Client::new(&self.options.target, lane, self.control));
        let mut origins: Vec<_> = self.nodes.iter().map(|node| Origin::new(node, self.control)).collect();
        while lanes.next(lane, |job| self.execute(&job, &mut target, &mut origins))? {}
        Ok(())
    }

    fn execute(&self, job: &Job, target: &mut Target<'a>, origins: &mut [Origin<'_>]) -> Result<(), Error> {
        let Job { task, node, db, keys } = job;
        if let Some(reason) = self.destination.refusal(*db) {
            self.control.advance(keys.len() as u64);
            self.control.refuse(keys.iter().map(|key| (*db, key.clone(), reason.clone())).collect());
            return Ok(());
        }
        let refused = match task {
            Task::Copy | Task::Update => {
                self.copy_keys(&mut origins[*node], target, *db, keys, *task == Task::Update)?
            }
            Task::Compare | Task::Recheck => {
                let mut beyond = Vec::new();
                let mut refused = origins[*node].read(*db, keys, &mut |items: Vec<Item>| {
                    self.control.pace(items.iter().map(Item::data_bytes).sum())?;
                    if *task == Task::Compare {
                        let ends =
                            items.iter().filter(|item| matches!(item.content, Content::Whole(..) | Content::End(..)));
                        self.control.note(|report| report.compared += ends.count() as u64);
                    }
                    let differing = target.differing(&items)?.into_iter();
                    beyond.extend(differing.filter(|key| !self.differing.add((*node, *db, key.clone()))));
                    Ok(())
                })?;
                // Differing keys beyond the memory budget are copied at once, and the full comparison is repeated. A large key is
                // listed once for each part.
                beyond.dedup();
                refused.extend(self.copy_keys(&mut origins[*node], target, *db, &beyond, true)?);
                refused
            }
            Task::Prune => {
                let mut found = vec![None; keys.len()];
                for origin in origins {
                    // The slot's owner answers; the other servers reply with MOVED.
                    let exist = origin.exist(*db, keys)?;
                    found.iter_mut().zip(exist).for_each(|(found, exists)| *found = exists.max(*found));
                }
                if found.contains(&None) {
                    return Err(Error::Server(self.nodes[0].address.to_string(), MOVED_AWAY.to_owned()));
                }
                let strays = keys.iter().zip(found).filter(|(_, found)| *found == Some(false));
                let remove = |(key, _): (&Bytes, _)| Item { db: *db, key: key.clone(), content: Content::Nothing };
                target.put(&strays.map(remove).collect::<Vec<_>>())?
            }
        };
        self.control.advance(keys.len() as u64);
        self.control.refuse(refused);
        Ok(())
    }

    /// Copies keys from the source. Large values are updated in place, or rewritten if that is not possible.
    fn copy_keys(
        &self,
        origin: &mut Origin<'_>,
        target: &mut Target<'a>,
        db: u32,
        keys: &[Bytes],
        is_update: bool,
    ) -> Result<Refused, Error> {
        let began = Instant::now();
        target.overwrites = false;
        let mut refused = origin.read(db, keys, &mut Copier { live: self, target: &mut *target, is_update })?;
        let to_rewrite = std::mem::take(&mut target.to_rewrite);
        target.overwrites = true;
        refused.extend(origin.read(db, &to_rewrite, &mut Copier { live: self, target, is_update })?);
        self.slowest_ms.fetch_max(began.elapsed().as_millis() as u64, Relaxed);
        Ok(refused)
    }
}

/// Writes what is read from a live source.
struct Copier<'b, 'a> {
    live: &'b Live<'a>,
    target: &'b mut Target<'a>,
    is_update: bool,
}

impl Take for Copier<'_, '_> {
    fn begin(&mut self, source: &mut Client<'_>, large: Large<'_>) -> Result<(), Error> {
        if self.target.overwrites || self.live.options.dry_run {
            return Ok(());
        }
        // Update the expiry time first, so that the value does not expire at a stale time during the update.
        let content = Content::End(large.expire_ms, u64::MAX);
        self.target.put(&[Item { db: large.db, key: large.key.clone(), content }])?;
        self.target.sweep(source, large, self.live.control)
    }

    fn take(&mut self, items: Vec<Item>) -> Result<(), Error> {
        write(self.target, &items, self.is_update, &self.live.destination, self.live.options, self.live.control)
    }
}

/// Batches keys for the lanes.
struct Feed<'l> {
    lanes: &'l Lanes<Job>,
    task: Task,
    batches: HashMap<(usize, usize, u32), Vec<Bytes>>,
}

impl<'l> Feed<'l> {
    fn new(lanes: &'l Lanes<Job>, task: Task) -> Feed<'l> {
        Feed { lanes, task, batches: HashMap::new() }
    }

    fn push(&mut self, node: usize, db: u32, key: Bytes) -> Result<(), Error> {
        let lane = self.lanes.of(db, &key);
        let keys = self.batches.entry((lane, node, db)).or_default();
        keys.push(key);
        if keys.len() < BATCH_KEYS {
            return Ok(());
        }
        let keys = std::mem::take(keys);
        self.give(lane, node, db, keys)
    }

    fn give(&self, lane: usize, node: usize, db: u32, keys: Vec<Bytes>) -> Result<(), Error> {
        let bytes = keys.iter().map(|key| key.len() + size_of::<Bytes>()).sum();
        self.lanes.give(lane, Job { task: self.task, node, db, keys }, bytes)
    }

    /// Queues the remaining batches, and waits until the lanes are done.
    fn settle(&mut self) -> Result<(), Error> {
        let batches = std::mem::take(&mut self.batches);
        let mut full = batches.into_iter().filter(|(_, keys)| !keys.is_empty());
        full.try_for_each(|((lane, node, db), keys)| self.give(lane, node, db, keys))?;
        self.lanes.settle()
    }
}
