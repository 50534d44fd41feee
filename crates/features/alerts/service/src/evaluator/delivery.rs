//! Sends notifications. Each receiver has its own task, so one that is down or slow delays no other.

use super::Alerts;
use alerts::{Notification, Receiver};
use config::{Config, ReceiverSettings};
use host::{clock, tasks};
use remote::http::Http;
use remote::webhook::PostError;
use serde_json::Value;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use stdx::Backoff;
use tokio::time::Instant;

/// A request that takes longer is repeated, although the receiver may have processed it.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause after a failure doubles from `alerts.interval` up to so many intervals.
const BACKOFF_INTERVALS_MAX: u32 = 16;
/// How often Alertmanager is sent the firing alerts again. It forgets them when it restarts, and resolves them at their `endsAt`.
const REFRESH_INTERVALS: u32 = 30;
const REFRESH_MAX: Duration = Duration::from_secs(600);

/// The client of one receiver, with its counters.
pub struct Sender {
    /// The kind of receiver.
    pub kind: Receiver,
    /// Notifications that the receiver accepted.
    pub sent: AtomicU64,
    /// Requests that failed, and are tried again.
    pub failed: AtomicU64,
    /// Notifications that were dropped because the receiver refused their content.
    pub rejected: AtomicU64,
    settings: ReceiverSettings,
    ca: Option<PathBuf>,
    cluster: String,
}

impl Sender {
    pub(super) fn new(settings: &ReceiverSettings, config: &Config) -> Sender {
        let (sent, failed, rejected) = Default::default();
        let (ca, cluster) = (config.alerts.ca.clone(), config.cluster.clone());
        Sender { kind: settings.kind, sent, failed, rejected, settings: settings.clone(), ca, cluster }
    }

    /// Sends one notification.
    ///
    /// # Errors
    /// The receiver did not accept it.
    pub async fn send(self: &Arc<Self>, notification: &Notification) -> Result<(), PostError> {
        self.post(notification.body(self.kind, &self.cluster, clock::wall().0), Some(notification.id())).await
    }

    async fn post(self: &Arc<Self>, body: Value, id: Option<String>) -> Result<(), PostError> {
        let transient = |why: String| PostError { why, is_final: false };
        let sender = self.clone();
        let post = move || {
            let url = sender.settings.url().map_err(transient)?;
            let authorization = sender.settings.token().map_err(transient)?.map(|token| format!("Bearer {token}"));
            let headers = [("authorization", &authorization), ("idempotency-key", &id)];
            let headers: Vec<_> = headers.iter().filter_map(|(name, value)| Some((*name, value.as_deref()?))).collect();
            // A new client has no stale connection, and reads the current CAs.
            let http = Http::new(sender.ca.as_deref(), REQUEST_TIMEOUT).map_err(transient)?;
            http.post_json(&url, &headers, body.to_string().as_bytes())
        };
        tasks::blocking(post).await
    }
}

/// Empties a receiver's queue after each round.
pub(super) async fn deliver((alerts, sender): (Arc<Alerts>, Arc<Sender>)) {
    let interval = alerts.node.config.alerts.interval;
    let mut rounds = alerts.rounds.subscribe();
    let (mut backoff, mut refresh_at) = (Backoff::new(interval, interval * BACKOFF_INTERVALS_MAX), Instant::now());
    while rounds.changed().await.is_ok() {
        let mut result = drain(&alerts, &sender).await;
        if result.is_ok() && sender.kind == Receiver::Alertmanager && Instant::now() >= refresh_at {
            result = refresh(&alerts, &sender).await;
            refresh_at =
                Instant::now() + (interval * if result.is_ok() { REFRESH_INTERVALS } else { 0 }).min(REFRESH_MAX);
        }
        if result.is_ok() {
            backoff.reset();
        } else {
            tokio::time::sleep(backoff.next_pause()).await;
        }
    }
}

async fn drain(alerts: &Alerts, sender: &Arc<Sender>) -> Result<(), PostError> {
    loop {
        let next = alerts.alerter.lock().next_notification(sender.kind, clock::now());
        let Some(notification) = next.filter(|_| !alerts.node.lifecycle.draining()) else { return Ok(()) };
        let (receiver, id) = (sender.kind.name(), notification.id());
        match record_outcome(alerts, sender, sender.send(&notification).await) {
            Ok(()) => {
                sender.sent.fetch_add(1, Relaxed);
                tracing::info!(event = "notification-sent", receiver, id, "sent a notification");
            }
            // Sending it again would block the queue for ever.
            Err(PostError { why, is_final: true }) => {
                sender.rejected.fetch_add(1, Relaxed);
                tracing::warn!(event = "notification-rejected", receiver, id, why, "dropped a notification");
            }
            Err(error) => return Err(error),
        }
        let update = alerts.alerter.lock().delivered(sender.kind, &notification);
        alerts.publish(&update).await;
    }
}

async fn refresh(alerts: &Alerts, sender: &Arc<Sender>) -> Result<(), PostError> {
    let firing = {
        let alerter = alerts.alerter.lock();
        if alerter.may_notify(clock::now()) { alerter.ledger().notified(sender.kind) } else { Vec::new() }
    };
    if firing.is_empty() {
        return Ok(());
    }
    let body = Notification::for_alertmanager(&firing, &sender.cluster, clock::wall().0);
    record_outcome(alerts, sender, sender.post(body, None).await)
}

/// Counts a failure, and logs when a receiver begins or ceases to fail.
fn record_outcome(alerts: &Alerts, sender: &Sender, result: Result<(), PostError>) -> Result<(), PostError> {
    let why = result.as_ref().err().map(|error| error.why.clone());
    sender.failed.fetch_add(result.as_ref().is_err_and(|error| !error.is_final).into(), Relaxed);
    let was_failing = alerts.alerter.lock().set_error(sender.kind, why.clone());
    let receiver = sender.kind.name();
    match why {
        Some(why) if !was_failing => {
            tracing::warn!(event = "receiver-failing", receiver, why, "a receiver of alerts fails")
        }
        None if was_failing => {
            tracing::info!(event = "receiver-recovered", receiver, "a receiver of alerts works again")
        }
        _ => {}
    }
    result
}
