//! Starts, restarts and stops the nodes, and shows their state.

use super::child::{Exit, Node};
use super::layout::Layout;
use super::node_plan::local;
use super::probe::{Health, Probe};
use super::proxies::Proxies;
use super::screen::Screen;
use super::{links, scaler, view};
use crate::admin::Failure;
use crate::cli::{EXIT_FAILED, EXIT_INTERRUPTED, EXIT_USAGE};
use crate::scale::ScalerEvent;
use rustix::process::Signal;
use server::scaling::Policy;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};
use tokio::signal::unix::{Signal as SignalStream, SignalKind, signal};

/// How often exits and logs are checked.
const TICK: Duration = Duration::from_millis(100);
/// How often the live block is redrawn.
const REDRAW: Duration = Duration::from_secs(1);
/// Nodes that are asked to stop drain for up to 10 s (`timeouts.drain`); after this they are killed.
const STOP_LIMIT: Duration = Duration::from_secs(30);
/// Log lines shown of a node that a signal killed.
const KILLED_LINES: usize = 2;
/// A killed process is gone in milliseconds unless the disk holds it; then it is left to the system.
const KILL_LIMIT: Duration = Duration::from_millis(500);
/// A start that takes longer is worth a hint.
const START_TIMEOUT: Duration = Duration::from_secs(20);
/// A cluster is called ready without known leaders after this, so that a status it does not understand hides nothing.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// A cluster that was never ready is given up once every node has failed this often.
const FAILURES_MAX: u32 = 5;

/// Signals that end the cluster.
struct Signals {
    interrupt: SignalStream,
    terminate: SignalStream,
    hangup: SignalStream,
}

impl Signals {
    fn listen() -> std::io::Result<Signals> {
        Ok(Signals {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hangup: signal(SignalKind::hangup())?,
        })
    }

    /// Waits for the next signal.
    async fn next(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => (),
            _ = self.terminate.recv() => (),
            _ = self.hangup.recv() => (),
        }
    }
}

/// The nodes, their probes and the screen.
pub struct Supervisor {
    layout: Layout,
    /// A client of the first node, which is never removed.
    client: api::Client,
    nodes: Vec<Node>,
    probes: Vec<Probe>,
    proxies: Proxies,
    screen: Screen,
    signals: Signals,
    executable: PathBuf,
    /// The autoscaler's events, if there is one.
    scaler: Option<Receiver<ScalerEvent>>,
    begun: Instant,
    drawn: Option<Instant>,
    /// The cluster was announced as ready.
    announced: bool,
    hinted: bool,
    /// How often each node has exited by itself, by its index.
    failures: BTreeMap<usize, u32>,
}

impl Supervisor {
    /// Starts every node, and with a policy the autoscaler.
    pub fn begin(layout: Layout, policy: Option<Policy>) -> Result<Supervisor, Failure> {
        let failed = |what: String| move |e: std::io::Error| Failure::failed(format!("{what}: {e}"));
        let signals = Signals::listen().map_err(failed("signals cannot be caught".into()))?;
        let executable = std::env::current_exe().map_err(failed("the path of this executable is unknown".into()))?;
        let client = layout.client()?;
        let proxies = Proxies::start(&layout)?;
        let (mut nodes, mut probes) = (Vec::new(), Vec::new());
        for plan in &layout.nodes {
            let mut node = Node::new(plan.clone(), executable.clone());
            node.start().map_err(failed(format!("n{} cannot be started", plan.id)))?;
            let probe = Probe::begin(plan.id, client.at(&local(plan.http)));
            probes.push(probe.map_err(failed("a thread cannot be started".into()))?);
            nodes.push(node);
        }
        let mut screen = Screen::new();
        screen.say(&view::greeting(&layout));
        if let Some(notice) = server::QUICK_BUILD_NOTICE {
            screen.say(notice);
        }
        if proxies.has_cut() {
            screen.say(&view::cut_notice(&layout, &proxies.links));
        }
        let scaler = policy.map(|policy| scaler::begin(client.clone(), policy)).transpose();
        let supervisor = Supervisor {
            layout,
            client,
            nodes,
            probes,
            proxies,
            screen,
            signals,
            executable,
            scaler: scaler.map_err(failed("a thread cannot be started".into()))?,
            begun: Instant::now(),
            drawn: None,
            announced: false,
            hinted: false,
            failures: BTreeMap::new(),
        };
        supervisor.write_endpoints()?;
        Ok(supervisor)
    }

    /// Runs until a signal, then stops the nodes. The exit code of the process.
    pub async fn run(mut self) -> u8 {
        let mut tick = tokio::time::interval(TICK);
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                () = self.signals.next() => return self.stop(0).await,
                _ = tick.tick() => (),
            }
            if self.check_nodes() {
                return self.stop(EXIT_USAGE).await;
            }
            if !self.announced && (0..self.nodes.len()).all(|i| self.failures.get(&i) >= Some(&FAILURES_MAX)) {
                self.screen.say(&format!("The cluster cannot start: every node has failed {FAILURES_MAX} times."));
                return self.stop(EXIT_FAILED).await;
            }
            if let Err(failure) = self.poll_links() {
                self.screen.say(&format!("warning: {}", failure.message));
            }
            self.poll_scaler();
            self.announce();
            if self.drawn.is_none_or(|at| at.elapsed() >= REDRAW) {
                self.draw();
            }
        }
    }

    /// Checks every node. Returns whether one refuses its configuration, which a restart would not fix.
    fn check_nodes(&mut self) -> bool {
        let mut changed = false;
        let mut refused = false;
        for i in 0..self.nodes.len() {
            self.show_log(i);
            let node = &mut self.nodes[i];
            if let Some(exit) = node.reap(true) {
                changed = true;
                *self.failures.entry(i).or_default() += u32::from(exit.code.is_some());
                refused |= exit.code == Some(EXIT_USAGE.into());
                self.report(i, &exit);
            }
            let node = &mut self.nodes[i];
            match node.restart_if_due() {
                Ok(false) => (),
                Ok(true) => {
                    changed = true;
                    self.probes[i].reset();
                    let (id, pid) = (node.plan.id, node.pid().unwrap_or_default());
                    self.screen.say(&format!("n{id} started again (pid {pid})"));
                }
                Err(error) => self.screen.say(&format!("n{} cannot be started: {error}", node.plan.id)),
            }
        }
        if changed {
            self.drawn = None;
            if let Err(failure) = self.write_endpoints() {
                self.screen.say(&format!("warning: {}", failure.message));
            }
        }
        refused
    }

    /// Applies and confirms what `polder dev link` has changed.
    fn poll_links(&mut self) -> Result<(), Failure> {
        if self.proxies.reload(&self.layout)? {
            self.screen.say(&links::summary(&self.proxies.links));
            self.drawn = None;
            self.write_endpoints()?;
        }
        Ok(())
    }

    /// Shows what the autoscaler decides, and starts the nodes that it wants. Those that it removes end by themselves.
    fn poll_scaler(&mut self) {
        let events: Vec<ScalerEvent> = self.scaler.iter().flat_map(Receiver::try_iter).collect();
        for event in events {
            let said = match event {
                ScalerEvent::Say(text) => Ok(text),
                ScalerEvent::Nodes(wanted) => self.grow(wanted),
            };
            self.screen.say(&said.unwrap_or_else(|failure| format!("warning: {}", failure.message)));
            self.drawn = None;
        }
    }

    /// Starts nodes up to this number, first in place of removed ones. Returns a message that says what was done.
    fn grow(&mut self, wanted: usize) -> Result<String, Failure> {
        let failed = |e: std::io::Error| Failure::failed(format!("a node cannot be started: {e}"));
        let there = self.nodes.iter().filter(|node| !node.is_removed && !node.plan.is_gateway()).count();
        let mut started = Vec::new();
        for _ in there..wanted {
            if let Some(i) = self.nodes.iter().position(|node| node.is_removed) {
                self.nodes[i].start_as_new().map_err(failed)?;
                self.probes[i].reset();
                started.push(format!("n{}", self.nodes[i].plan.id));
            } else {
                let (plan, warnings) = self.layout.add_node()?;
                self.proxies.add(&self.layout, &plan)?;
                for warning in warnings {
                    self.screen.say(&format!("warning: {warning}"));
                }
                let mut node = Node::new(plan, self.executable.clone());
                let probe = Probe::begin(node.plan.id, self.client.at(&local(node.plan.http))).map_err(failed)?;
                node.start().map_err(failed)?;
                started.push(format!("n{}", node.plan.id));
                self.nodes.push(node);
                self.probes.push(probe);
            }
        }
        self.write_endpoints()?;
        Ok(if started.is_empty() {
            format!("{there} nodes run already")
        } else {
            format!("{} started", started.join(", "))
        })
    }

    fn show_log(&mut self, i: usize) {
        let node = &mut self.nodes[i];
        let id = node.plan.id;
        for line in node.tail.poll() {
            self.screen.say(&format!("n{id} │ {line}"));
            self.drawn = None;
        }
    }

    fn report(&mut self, i: usize, exit: &Exit) {
        self.show_log(i);
        let node = &self.nodes[i];
        let uptime = stdx::show_span(exit.uptime);
        let next = match exit.wait {
            Some(wait) => format!("it is started again in {} ms", wait.as_millis()),
            None if node.is_removed => "it was removed from the cluster, so it stays down".to_owned(),
            None => "its configuration is refused".to_owned(),
        };
        let mut text = format!("n{} died after {uptime}: {}; {next}", node.plan.id, exit.how);
        // The log of a killed process does not explain its exit.
        let lines = if exit.code.is_some() { usize::MAX } else { KILLED_LINES };
        for line in node.tail.last(lines) {
            text.push_str(&format!("\n   │ {line}"));
        }
        self.screen.say(&text);
    }

    /// Says once that the cluster is ready, and how to use it.
    fn announce(&mut self) {
        let elapsed = self.begun.elapsed();
        if self.announced {
            return;
        }
        let seen: Vec<_> = self.probes.iter().map(Probe::seen).collect();
        let ready = self.nodes.iter().zip(&seen).all(|(node, s)| node.is_removed || s.health == Health::Ready);
        let led = view::cluster(&seen).is_some_and(|s| !s.shards.is_empty() && s.leaderless() == 0);
        if ready && (led || elapsed >= LEADER_TIMEOUT) {
            self.announced = true;
            self.drawn = None;
            self.screen.say(&format!("Ready after {:.1} s.", elapsed.as_secs_f64()));
            if let Some(commands) = view::secure_commands(&self.layout) {
                self.screen.say(&commands);
            }
            if !self.screen.is_live() {
                let lines = self.lines();
                self.screen.say(&lines.join("\n"));
            }
        } else if elapsed >= START_TIMEOUT && !self.hinted {
            self.hinted = true;
            let late =
                self.nodes.iter().zip(&seen).filter(|(_, seen)| seen.health != Health::Ready).map(|(node, _)| node);
            let logs: Vec<_> = late.map(|n| n.plan.log().display().to_string()).collect();
            self.screen.say(&format!("Not ready after {} s yet; see {}", START_TIMEOUT.as_secs(), logs.join(", ")));
        }
    }

    fn lines(&self) -> Vec<String> {
        let seen: Vec<_> = self.probes.iter().map(Probe::seen).collect();
        view::block(&self.layout, &self.nodes, &seen, &self.proxies.links, self.begun.elapsed())
    }

    fn draw(&mut self) {
        if self.screen.is_live() {
            let lines = self.lines();
            self.screen.draw(&lines);
        }
        self.drawn = Some(Instant::now());
    }

    fn write_endpoints(&self) -> Result<(), Failure> {
        let pids: Vec<_> = self.nodes.iter().map(Node::pid).collect();
        let written = self.layout.write_endpoints(&pids, &self.proxies.links);
        written.map_err(|e| Failure::failed(format!("{}: dev.json cannot be written: {e}", self.layout.shown)))
    }

    /// Asks every node to stop and waits; a second signal, or the limit, kills. `code` if all of them stopped cleanly.
    async fn stop(&mut self, mut code: u8) -> u8 {
        self.screen.draw(&[]);
        let running = self.nodes.iter().filter(|n| n.pid().is_some()).count();
        if running > 0 {
            let (nodes, them) = if running == 1 { ("node", "it") } else { ("nodes", "them") };
            self.screen.say(&format!("Stopping {running} {nodes}; Ctrl-C again kills {them}."));
        }
        for node in &mut self.nodes {
            node.stay_down();
            node.signal(Signal::TERM);
        }
        let deadline = Instant::now() + STOP_LIMIT;
        let mut tick = tokio::time::interval(TICK);
        while self.nodes.iter().any(|n| n.pid().is_some()) {
            tokio::select! {
                () = self.signals.next() => {
                    self.kill();
                    return EXIT_INTERRUPTED;
                }
                _ = tick.tick() => (),
            }
            code = code.max(self.reap_stopping());
            if Instant::now() >= deadline {
                let late: Vec<_> =
                    self.nodes.iter().filter(|n| n.pid().is_some()).map(|n| format!("n{}", n.plan.id)).collect();
                self.screen.say(&format!(
                    "{} did not stop within {} s; killed.",
                    late.join(", "),
                    STOP_LIMIT.as_secs()
                ));
                self.kill();
                return EXIT_FAILED;
            }
        }
        self.layout.remove_endpoints();
        self.screen.say(&format!(
            "Stopped. The data stays in {}: the same command starts the cluster again.",
            self.layout.shown
        ));
        code
    }

    /// Collects nodes that stopped; 1 if one of them did not do so cleanly.
    fn reap_stopping(&mut self) -> u8 {
        let mut code = 0;
        for i in 0..self.nodes.len() {
            self.show_log(i);
            if let Some(exit) = self.nodes[i].reap(false).filter(|d| d.code != Some(0)) {
                self.screen.say(&format!("n{} did not stop cleanly: {}", self.nodes[i].plan.id, exit.how));
                code = EXIT_FAILED;
            }
        }
        code
    }

    fn kill(&mut self) {
        for node in &self.nodes {
            node.signal(Signal::KILL);
        }
        let deadline = Instant::now() + KILL_LIMIT;
        while self.nodes.iter().any(|n| n.pid().is_some()) && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(5));
            self.nodes.iter_mut().for_each(|n| drop(n.reap(false)));
        }
        self.layout.remove_endpoints();
    }
}
