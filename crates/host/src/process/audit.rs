//! Recording audit events, and the task that writes them to the system shard.
//!
//! | to record | call |
//! |---|---|
//! | A login or a refusal | [`AuditLog::record`] |
//! | A read or write | `Permit::audited` |
//! | An admin command that commits in the system shard | [`AuditLog::record_change`] around the code that submits it |
//! | Any other admin command | [`AuditLog::begin_command`] before it runs, or [`AuditLog::record_start`] within `record_change` |

use super::Membership;
use crate::mailbox::Answer;
use crate::{Node, clock};
use audit::{Actor, Category, Cursor, Event, Message, Outcome, Page, SEED_BYTES, Seed, Ticket};
use cluster::{AdminCommand, AuditChange, Control, Feature, Request, Work};
use command::{Fault, Reply};
use gateway::RequestPath;
use gateway::audit::{AuditUnavailable, Auditor};
use gateway::etcd::INTERNAL_NAMESPACES;
use node::Shared;
use parking_lot::Mutex;
use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;
use stdx::{NodeId, ShardId};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// How long events are collected into a batch, unless a command waits for one of them.
const BATCH_INTERVAL: Duration = Duration::from_millis(50);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// A node counts as away after this long, so that one that has just started does not take itself for cut off.
const AWAY_AFTER: Duration = Duration::from_secs(1);
/// How long a shutdown waits for its last events.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
/// How often a node with `audit.enabled = true` checks that the cluster's policy agrees.
const ENABLE_INTERVAL: Duration = Duration::from_secs(1);

tokio::task_local! {
    /// The admin command that the current task is carrying out.
    static CHANGE: RefCell<Change>;
}

struct Change {
    event: Event,
    /// A `started` record was queued.
    has_started: bool,
    /// The system shard has recorded it.
    is_recorded: bool,
    /// A request was sent, and its outcome is not known.
    is_in_doubt: bool,
    /// The ID of the trace that the caller named.
    trace_id: Option<u128>,
}

/// This node's end of the audit log: it queues events, and connects the writer task with the requests that wait for their records.
pub struct AuditLog {
    auditor: Arc<Auditor>,
    shared: Arc<Shared>,
    membership: Arc<Membership>,
    request_timeout: Duration,
    /// Asks for a batch to be sent at once.
    hurry: Notify,
    /// Signalled after each attempt.
    attempts: watch::Sender<()>,
}

/// An event whose outcome is still open. If it is dropped, it is recorded as `unknown`.
#[must_use = "call `finish` with the outcome"]
pub struct PendingEvent(Option<(Arc<Auditor>, Event)>);

impl PendingEvent {
    /// Records the event.
    pub fn finish(mut self, outcome: Outcome) {
        self.record(outcome);
    }

    fn record(&mut self, outcome: Outcome) {
        if let Some((auditor, event)) = self.0.take() {
            let time = event.time;
            auditor.record(event.with_outcome(outcome), time);
        }
    }
}

impl Drop for PendingEvent {
    fn drop(&mut self) {
        self.record(Outcome::Unknown);
    }
}

/// Logs an admin command, whether or not the audit log is on. Viewers can read events, so the parameters are those of a command
/// about placement, namespaces or alerts, and only once it was accepted: a refused one may hold a misplaced secret.
fn log_admin_command(Change { event, trace_id, .. }: &Change, outcome: Outcome) {
    const PRIVATE: [&str; 9] =
        ["user", "role", "token", "password", "audit", "backup", "restore", "instance", "maintenance"];
    let text = |bytes: &[u8]| (!bytes.is_empty()).then(|| stdx::escape(bytes).to_string());
    let action = text(&event.action).unwrap_or_default();
    let is_accepted = outcome == Outcome::Success;
    let is_public = is_accepted && !PRIVATE.iter().any(|word| action.contains(word));
    tracing::info!(
        event = "admin-command",
        action = if !is_accepted && !is_plain_word(&action) { "invalid" } else { &action },
        user = text(&event.actor.user),
        source = text(&event.actor.source),
        name = event.keys.first().filter(|_| is_public).and_then(|name| text(name)),
        namespace = text(&event.namespace).filter(|_| is_public || (is_accepted && action.contains("restore"))),
        parameters = text(&event.detail).filter(|_| is_public),
        outcome = outcome.name(),
        trace_id = trace_id.map(|id| format!("{id:032x}")),
        "an admin command has ended"
    );
}

/// Whether a text has the form of an action's name.
fn is_plain_word(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'-')
}

impl AuditLog {
    pub(super) fn new(
        auditor: Arc<Auditor>,
        shared: Arc<Shared>,
        membership: Arc<Membership>,
        request_timeout: Duration,
    ) -> AuditLog {
        AuditLog {
            auditor,
            shared,
            membership,
            request_timeout,
            hurry: Notify::new(),
            attempts: watch::Sender::default(),
        }
    }

    /// Records an event if the audit log is on. It does not wait. Logins and refusals are rate limited.
    pub fn record(&self, event: Event) {
        self.auditor.record(event, clock::wall());
    }

    /// Whether a rule selects a read or a write of an etcd key range. An empty `end` means the one key. Every write of a
    /// client to Polder's own state is selected.
    #[must_use]
    pub(crate) fn selects_range(&self, namespace: &str, is_write: bool, key: &[u8], end: &[u8]) -> bool {
        let is_selected = || {
            self.shared.table().map.audit.rules_for(namespace, !is_write, is_write).any(|rule| rule.overlaps(key, end))
        };
        self.auditor.is_enabled() && ((is_write && INTERNAL_NAMESPACES.contains(&namespace)) || is_selected())
    }

    /// Begins a read or write that a rule selects.
    ///
    /// # Errors
    /// The request must be refused.
    pub(crate) fn begin_access(&self, event: Event) -> Result<PendingEvent, AuditUnavailable> {
        self.auditor.admit().map(|()| self.pending_event(event))
    }

    /// Begins an admin command: waits until a record with the outcome `started` is committed, or the attempt has failed.
    ///
    /// # Errors
    /// The command must be refused.
    pub async fn begin_command(&self, event: Event) -> Result<PendingEvent, AuditUnavailable> {
        if !self.auditor.is_enabled() {
            return Ok(PendingEvent(None));
        }
        let pending = self.pending_event(event.clone());
        match self.write_ahead(event).await {
            Ok(()) => Ok(pending),
            Err(unavailable) => {
                pending.finish(Outcome::Failure);
                Err(unavailable)
            }
        }
    }

    fn pending_event(&self, event: Event) -> PendingEvent {
        let auditor = &self.auditor;
        PendingEvent(Some((auditor.clone(), auditor.stamp(event, clock::wall()))))
    }

    /// Waits until an event is committed, an attempt to write has failed, the system shard is cut off, or a request would time out.
    pub async fn wait_until_written(&self, ticket: Option<Ticket>) {
        let (Some(ticket), auditor) = (ticket, &self.auditor) else { return };
        let mut attempts = self.attempts.subscribe();
        self.hurry.notify_one();
        // An earlier failure does not count: a leader may have been elected since.
        let settled = async {
            while !auditor.recorder().is_written(ticket) && !self.is_cut_off() {
                let attempt = timeout(RETRY_INTERVAL, attempts.changed()).await;
                if attempt.is_ok_and(|ended| ended.is_err() || auditor.is_stalled()) {
                    break;
                }
            }
        };
        // The caller checks whether the event was written.
        let _ = timeout(self.request_timeout, settled).await;
    }

    /// Whether no write can succeed, because neither this node nor any that it hears reaches a majority of the system shard.
    /// A missing leader is not enough: an election is worth the wait.
    fn is_cut_off(&self) -> bool {
        let (table, now) = (self.shared.table(), clock::now());
        let is_away = |id: &&u64| {
            let health = self.membership.health(NodeId(**id), now);
            health.silent.is_some_and(|unheard_for| unheard_for >= AWAY_AFTER) && health.reached_by.is_empty()
        };
        let lacks_majority = |ids: &[u64]| 2 * ids.iter().filter(is_away).count() >= ids.len();
        let system = table.map.shards.get(&ShardId::SYSTEM.0);
        system.is_some_and(|shard| lacks_majority(&shard.replicas) && lacks_majority(&shard.from))
    }

    /// Runs `work`, whose calls of [`Node::call_system`] commit `event` together with their effects. If the system shard has recorded
    /// nothing by the end, because `work` failed earlier or found no leader, the event is queued instead.
    pub async fn record_change<T>(
        &self,
        event: Event,
        work: impl Future<Output = T>,
        outcome: impl FnOnce(&T) -> Outcome,
    ) -> T {
        let event = self.auditor.stamp(event, clock::wall());
        let change = Change { event, has_started: false, is_recorded: false, is_in_doubt: false, trace_id: None };
        let recorded = async {
            let result = work.await;
            let outcome = outcome(&result);
            CHANGE.with(|change| log_admin_command(&change.borrow(), outcome));
            let unwritten = CHANGE.with(|change| self.conclude_change(&change.borrow(), outcome));
            self.wait_until_written(unwritten).await;
            result
        };
        CHANGE.scope(RefCell::new(change), recorded).await
    }

    /// Queues what the system shard has not recorded. Returns the ticket of a success that has no durable record yet.
    fn conclude_change(&self, change: &Change, outcome: Outcome) -> Option<Ticket> {
        let event = change.event.clone();
        let event = match outcome {
            _ if change.is_in_doubt => event.with_detail("").with_outcome(Outcome::Unknown),
            _ if change.is_recorded => return None,
            Outcome::Success => event,
            // The parameters of a refused command may hold a misplaced secret.
            _ => event.with_detail("").with_outcome(outcome),
        };
        let ticket = self.auditor.record(event, change.event.time);
        ticket.filter(|_| outcome == Outcome::Success && !change.has_started)
    }

    /// Writes a `started` record for the enclosing [`AuditLog::record_change`], whose effects are outside the system shard.
    ///
    /// # Errors
    /// The command must be refused.
    pub async fn record_start(&self) -> Result<(), AuditUnavailable> {
        let started = CHANGE.try_with(|change| {
            change.borrow_mut().has_started = true;
            change.borrow().event.clone()
        });
        match started {
            Ok(event) if self.auditor.is_enabled() => self.write_ahead(event).await,
            _ => Ok(()),
        }
    }

    async fn write_ahead(&self, event: Event) -> Result<(), AuditUnavailable> {
        let ticket = self.auditor.record(event.with_outcome(Outcome::Started), clock::wall());
        self.wait_until_written(ticket).await;
        self.auditor.admit_written(ticket)
    }

    /// Whether the current task runs within [`AuditLog::record_change`].
    #[must_use]
    pub(crate) fn is_recording_change(&self) -> bool {
        CHANGE.try_with(|_| ()).is_ok()
    }

    /// Names the trace of the enclosing [`AuditLog::record_change`], if there is one, for its log line.
    pub fn trace_change(&self, trace_id: Option<u128>) {
        let _ = CHANGE.try_with(|change| change.borrow_mut().trace_id = trace_id);
    }

    /// Amends the event of the enclosing [`AuditLog::record_change`], if there is one.
    pub fn describe_change(&self, describe: impl FnOnce(Event) -> Event) {
        let _ = CHANGE.try_with(|change| {
            let event = describe(change.borrow().event.clone());
            change.borrow_mut().event = event;
        });
    }

    /// Writes what is queued, including the counts of the rate limits. For a shutdown.
    pub async fn flush(&self) {
        let ticket = {
            let mut recorder = self.auditor.recorder();
            recorder.close_windows();
            recorder.latest()
        };
        let _ = timeout(FLUSH_TIMEOUT, self.wait_until_written(Some(ticket))).await;
    }
}

impl Node {
    /// Sends a change to the system shard, with the event of the enclosing [`AuditLog::record_change`].
    ///
    /// # Errors
    /// The faults of any write.
    pub async fn call_system(&self, mut request: Request) -> Answer {
        let auditor = &self.gateway.audit;
        if let Work::Single(command) = &request.work {
            self.audit.describe_change(|event| gateway::audit::describe_user_change(event, command));
        }
        // The command that turns the log on is its first record.
        let is_policy = matches!(&request.work, Work::Control(Control::Admin(command)) if matches!(**command, AdminCommand::Audit { .. }));
        let principal = CHANGE.try_with(|change| auditor.principal(&change.borrow().event, &self.shared.table().map));
        let Some(principal) = principal.ok().flatten().filter(|_| auditor.is_enabled() || is_policy) else {
            return self.call(request, RequestPath::Dispatched).await.answer;
        };
        request.principal = principal;
        let answer = self.call(request, RequestPath::Dispatched).await.answer;
        CHANGE.with(|change| {
            let mut change = change.borrow_mut();
            change.is_recorded = answer.is_ok();
            change.is_in_doubt |= answer == Err(Fault::OutcomeUnknown);
        });
        answer
    }

    /// Reads a page of the log from the leader, with a checkpoint if `sign` is set.
    ///
    /// # Errors
    /// Why there is no page.
    pub async fn read_audit_log(&self, cursor: Option<Cursor>, sign: bool) -> Result<Page, String> {
        let mut seed = Seed([0; SEED_BYTES]);
        if sign && !platform::fill_secret(&mut seed.0) {
            return Err("the system's random number generator failed".to_owned());
        }
        let message = Message::Read { cursor, sign: sign.then(|| (seed, self.config.cluster.clone())) };
        Page::decode(self.ask_audit_log(&message).await?).map_err(|error| error.to_string())
    }

    async fn ask_audit_log(&self, message: &Message) -> Result<bytes::Bytes, String> {
        if !self.shared.table().map.cluster_version.allows(Feature::Audit) {
            return Err(cluster::Refusal::NotYet(Feature::Audit).to_string());
        }
        match self.ask_leader(ShardId::SYSTEM, Control::Audit(cluster::AuditMessage(message.encode()))).await {
            Ok(Reply::Bulk(answer)) => Ok(answer),
            Ok(Reply::Error(why)) => Err(why.to_string()),
            Ok(_) => Err("the leader's answer is malformed".to_owned()),
            Err(Fault::OutcomeUnknown) => Err("the leader of the system shard did not answer".to_owned()),
            Err(fault) => Err(fault.to_string()),
        }
    }
}

/// A notice of the node itself.
pub fn system_event(action: &str) -> Event {
    Event::new(Actor::NODE, Category::System, action)
}

/// Sends the queued events to the system shard, one batch at a time, and each until it is committed.
pub async fn write_audit_log(node: Arc<Node>) {
    let (auditor, writer) = (&node.gateway.audit, super::first_request());
    let mut map_version = node.membership.map_version.subscribe();
    loop {
        let batch = auditor.recorder().next_batch(writer, clock::wall());
        let Some(batch) = batch else {
            tokio::select! {
                () = sleep(BATCH_INTERVAL), if auditor.is_enabled() => {}
                _ = map_version.changed() => {}
                () = node.audit.hurry.notified() => {}
            }
            continue;
        };
        let number = batch.number;
        let written = node.ask_audit_log(&Message::Append(batch)).await;
        match (auditor.batch_answered(number, written.is_ok()), &written) {
            (true, Ok(_)) => tracing::info!(event = "audit-log-resumed", "the audit log is being written again"),
            (true, Err(why)) => {
                tracing::warn!(event = "audit-log-stalled", why, "the audit log cannot be written; events are queued")
            }
            (false, _) => {}
        }
        node.audit.attempts.send_replace(());
        if written.is_err() {
            sleep(RETRY_INTERVAL).await;
        } else if !auditor.recorder().has_full_batch() {
            let _ = timeout(BATCH_INTERVAL, node.audit.hurry.notified()).await;
        }
    }
}

/// Turns the log on for the whole cluster, for as long as this node's settings require it.
pub async fn require_audit_log(node: Arc<Node>) {
    if !node.config.audit.settings.required {
        return;
    }
    loop {
        let map = node.shared.table().map.clone();
        if map.cluster_version.allows(Feature::Audit) && !map.audit.enabled {
            let change = AuditChange::Set { enabled: Some(true), max_age_ms: None, max_bytes: None };
            node.with_wakes(|wakes| node.send_admin_command(&AdminCommand::Audit { change }, wakes));
        }
        sleep(ENABLE_INTERVAL).await;
    }
}

/// Writes a signed checkpoint to the process log at intervals while this node leads the system shard, also when nothing happens.
pub async fn log_checkpoints(node: Arc<Node>) {
    let interval = node.config.audit.checkpoint_interval;
    if interval.is_zero() {
        return;
    }
    // The time is kept across leaderships, so that frequent elections do not postpone it for ever.
    let due = Mutex::new(Instant::now() + interval);
    let job = || async {
        let at = *due.lock();
        sleep_until(at).await;
        *due.lock() = Instant::now() + interval;
        if node.gateway.audit.is_enabled()
            && let Ok(Page { signed: Some((checkpoint, _)), .. }) = node.read_audit_log(None, true).await
        {
            tracing::info!(checkpoint = checkpoint.to_json(), "audit checkpoint");
        }
    };
    node.membership.while_leader(|_| Some(ShardId::SYSTEM), job).await;
}
