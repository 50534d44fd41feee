//! Clients compete for one lock, and increment one counter with compare-and-set.
//!
//! - No session acquires the lock while another certainly holds it. In the end, no session that has ended holds it.
//! - Each value of the counter is written once, and a linearizable read shows every acknowledged increment.

use super::{CALLER, Client};
use registry::kv::{Entry, Operation, Verb};
use registry::{Consistency, Error, LockSession, SESSION_TTL_MIN};
use std::collections::BTreeSet;
use stdx::Mono;

const ACQUIRED: &str = "lock acquired";
const CONTENDED: &str = "lock refused to a second session";
const BROKEN: &str = "holder's session destroyed";
const INCREMENTED: &str = "compare-and-set succeeded";
const CONFLICT: &str = "compare-and-set conflict";
pub const CASES: &[&str] = &[ACQUIRED, CONTENDED, BROKEN, INCREMENTED, CONFLICT];

const LOCK: &str = "lock";
const COUNTER: &str = "counter";
/// A session tries this many times to acquire the lock.
const ATTEMPTS: usize = 4;
const RETRY_MS_MAX: u64 = 40;
const HOLD_MS_MAX: u64 = 80;

/// What is certain about the lock and the counter.
#[derive(Default)]
pub struct Locks {
    /// The session that holds the lock, and until when its TTL cannot have ended it.
    holder: Option<(String, Mono)>,
    /// Sessions whose release or destruction has begun.
    releasing: BTreeSet<String>,
    /// The acknowledged values of the counter.
    counted: BTreeSet<u64>,
}

fn count_of(entry: &Entry) -> u64 {
    let text = str::from_utf8(&entry.record.value).ok();
    text.and_then(|text| text.parse().ok()).expect("clients write only numbers to the counter")
}

impl Client {
    pub(super) async fn use_lock(&self) {
        let (host, safe_until) = (&self.host, self.host.time() + SESSION_TTL_MIN);
        let ttl_ms = if host.one_in(2) { SESSION_TTL_MIN.as_millis() as u64 } else { 0 };
        let new = LockSession { node: "client".to_owned(), ttl_ms, deletes_keys: host.one_in(2), ..Default::default() };
        let Some(session) = self.answered(self.registry.create_session(CALLER, new).await) else { return };
        if self.acquire(&session, safe_until).await {
            host.pause(HOLD_MS_MAX).await;
            if host.one_in(2) {
                self.begin_release(&session);
                let unlock = Operation { session: session.clone(), ..Operation::new(Verb::Unlock, LOCK) };
                self.answered(self.registry.kv_write(CALLER, unlock).await);
            }
        } else if host.one_in(4) {
            self.break_lock().await;
        }
        self.destroy(&session).await;
    }

    async fn acquire(&self, session: &str, safe_until: Mono) -> bool {
        for _ in 0..ATTEMPTS {
            let lock = Operation { session: session.to_owned(), ..Operation::new(Verb::Lock, LOCK) };
            match self.registry.kv_write(CALLER, lock).await {
                Ok(true) => {
                    self.acquired(session, safe_until);
                    return true;
                }
                Ok(false) => self.host.cover(CONTENDED, true),
                // Another client has destroyed the session.
                Err(Error::Refused(_)) => return false,
                failed => drop(self.answered(failed)),
            }
            self.host.pause(RETRY_MS_MAX).await;
        }
        false
    }

    fn acquired(&self, session: &str, safe_until: Mono) {
        self.host.note(format!("session {session} has acquired the lock"));
        let Locks { holder, releasing, .. } = &mut *self.checkers.locks.borrow_mut();
        let holds =
            |(session, safe_until): &(String, Mono)| !releasing.contains(session) && self.host.time() < *safe_until;
        let new = (session.to_owned(), safe_until);
        if holds(&new) {
            self.host.cover(ACQUIRED, true);
            if let Some((other, _)) = holder.replace(new).filter(holds) {
                self.host.fail(format!("sessions {} and {} both hold the lock", &other[..8], &session[..8]));
            }
        }
    }

    fn begin_release(&self, session: &str) {
        self.host.note(format!("session {session} may release the lock"));
        self.checkers.locks.borrow_mut().releasing.insert(session.to_owned());
    }

    async fn destroy(&self, session: &str) -> bool {
        self.begin_release(session);
        self.answered(self.registry.destroy_session(CALLER, session).await).is_some()
    }

    async fn lock_holder(&self) -> Result<Option<String>, Error> {
        let entry = self.registry.kv_get(CALLER, LOCK, Consistency::Linearizable).await?.value;
        Ok(entry.map(|entry| entry.record.session).filter(|session| !session.is_empty()))
    }

    /// Destroys the holder's session, as an operator does whose client has died.
    async fn break_lock(&self) {
        if let Some(holder) = self.answered(self.lock_holder().await).flatten() {
            self.host.cover(BROKEN, self.destroy(&holder).await);
        }
    }

    pub(super) async fn require_released_locks(&self) -> Result<(), String> {
        self.registry.sync(Consistency::Linearizable).await.map_err(|error| error.to_string())?;
        match self.lock_holder().await.map_err(|error| error.to_string())? {
            Some(holder) if self.registry.view().session(&holder).is_none() => {
                Err(format!("session {holder} has ended, and still holds the lock"))
            }
            _ => Ok(()),
        }
    }

    pub(super) async fn increment(&self) {
        let consistency = if self.host.one_in(2) { Consistency::Linearizable } else { Consistency::Eventual };
        let acknowledged = self.checkers.locks.borrow().counted.last().copied().unwrap_or(0);
        let Some(read) = self.answered(self.registry.kv_get(CALLER, COUNTER, consistency).await) else { return };
        let (count, index) = read.value.map_or((0, 0), |entry| (count_of(&entry), entry.modify_index.unsigned_abs()));
        self.host.require(count >= acknowledged || consistency == Consistency::Eventual, || {
            format!("the counter is {count} after {acknowledged} was acknowledged")
        });
        let write = Operation { value: (count + 1).to_string().into(), index, ..Operation::new(Verb::Cas, COUNTER) };
        let Some(is_written) = self.answered(self.registry.kv_write(CALLER, write).await) else { return };
        self.host.cover(if is_written { INCREMENTED } else { CONFLICT }, true);
        let is_lost = is_written && !self.checkers.locks.borrow_mut().counted.insert(count + 1);
        self.host.require(!is_lost, || format!("two compare-and-sets raised the counter from {count}"));
    }
}
