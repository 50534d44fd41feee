//! Clients on every node create, use, rotate and revoke the same few sessions, while each node sweeps expired ones.
//!
//! - No request that begins after an acknowledged revocation or rotation accepts the old id.
//! - A session is missing only if an operation may have removed it, or some node's clock may have reached its deadline.
//! - Versions never fall, and each has one value. A touch extends a session by its idle timeout.
//! - No listing shows more sessions than the user's cap.

mod checker;

use super::{Executor, Host, Phase, Scenario};
use crate::plan::Plan;
use bytes::Bytes;
use checker::{Checker, End, Expectation};
use layer::{Permissions, Transport};
use sessions::{Cap, Error, Issued, NewSession, Overflow, PAGE_MAX, Session, Sessions};
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;
use stdx::{Mono, Rng};

const AFTER_REVOCATION: &str = "request after a revocation";
const AFTER_REVOKE_ALL: &str = "request after a revoke-all";
const AFTER_ROTATION: &str = "request after a rotation";
const RACED_TOUCH: &str = "revocation during a touch";
const CERTAINLY_LIVE: &str = "session that had to be live";
const EXPIRED: &str = "session expired";
const VERSION_CONFLICT: &str = "update with an old version";
const EVICTED: &str = "session evicted by the cap";
const REFUSED: &str = "session refused by the cap";
const AT_CAP: &str = "listing at the cap";

const CALLER: &Permissions = &Permissions::ALL;
/// Clients of each node that also write. One more only reads, so that it goes on while writes are stuck.
const WRITERS: usize = 2;
const THINK_MS_MAX: u64 = 60;
const SWEEP_MS_MAX: u64 = 1_000;
/// Most requests use one of this many latest ids, so that they race.
const RECENT_IDS: u64 = 4;
/// The tasks that share the final reads.
const FINAL_READERS: usize = 16;
/// With a short idle timeout, most touches write.
const IDLE_TIMEOUTS: [Duration; 3] = [Duration::from_millis(300), Duration::from_secs(2), LONG];
const LONG: Duration = Duration::from_hours(1);

/// Users, and what their caps do. Only `PURGED` has all its sessions revoked, so that the others' must survive.
const USERS: [(&str, Option<Overflow>); 4] =
    [("plain", None), (PURGED, None), ("evicting", Some(Overflow::EvictOldest)), ("refusing", Some(Overflow::Refuse))];
const PURGED: &str = "purged";

/// The scenario.
#[derive(Clone)]
pub struct SessionsScenario {
    checker: Rc<RefCell<Checker>>,
    cap: u32,
    /// The most by which two wall clocks differ.
    skew_ms: u64,
}

#[derive(Clone)]
struct Client {
    host: Host,
    store: Sessions,
    shared: SessionsScenario,
}

impl SessionsScenario {
    pub fn new(plan: &Plan, rng: &mut Rng) -> SessionsScenario {
        let skew_ms = 2 * plan.clock_error().as_millis() as u64;
        SessionsScenario { checker: Rc::default(), cap: rng.range(1, 4) as u32, skew_ms }
    }

    fn client(&self, host: &Host) -> Client {
        Client { host: host.clone(), store: Sessions::new(host.keyspace()), shared: self.clone() }
    }
}

impl Scenario for SessionsScenario {
    fn cases(&self) -> Vec<&'static str> {
        vec![
            AFTER_REVOCATION,
            AFTER_REVOKE_ALL,
            AFTER_ROTATION,
            RACED_TOUCH,
            CERTAINLY_LIVE,
            EXPIRED,
            VERSION_CONFLICT,
            EVICTED,
            REFUSED,
            AT_CAP,
        ]
    }

    fn start(&self, host: &Host, executor: &mut Executor) {
        let client = self.client(host);
        (0..=WRITERS).for_each(|number| executor.spawn_client(client.clone().run(number < WRITERS)));
        executor.spawn_client(async move {
            while client.host.phase() < Phase::Stopped {
                // The next sweep repeats what this one fails to do.
                drop(client.store.sweep().await);
                client.host.pause(SWEEP_MS_MAX).await;
            }
        });
    }

    fn conclude(&self, host: &Host, executor: &mut Executor) {
        let ids = self.checker.borrow().credentials.len();
        for first in 0..FINAL_READERS {
            let client = self.client(host);
            executor.spawn_client(async move {
                for number in (first..ids).step_by(FINAL_READERS) {
                    while !client.read(client.expect(number)).await {
                        client.host.pause(THINK_MS_MAX).await;
                    }
                }
            });
        }
    }
}

/// Whether an operation can have no effect after this answer.
fn is_final<T>(answer: &Result<T, Error>) -> bool {
    !matches!(answer, Err(Error::Keyspace(layer::Error::OutcomeUnknown(_))))
}

impl Client {
    async fn run(self, writes: bool) {
        while self.host.phase() < Phase::Stopped {
            self.host.cancellable(self.operation(writes)).await;
            self.host.pause(THINK_MS_MAX).await;
        }
    }

    async fn operation(&self, writes: bool) {
        let ids = self.checker(|checker| checker.credentials.len()) as u64;
        if ids == 0 {
            return self.create().await;
        }
        let age = self.host.below(if self.host.one_in(5) { ids } else { ids.min(RECENT_IDS) });
        let expected = self.expect((ids - 1 - age) as usize);
        match if writes { self.host.below(32) } else { 0 } {
            0..3 => drop(self.read(expected).await),
            3..14 => self.touch(expected).await,
            14..19 => self.update(expected).await,
            19..21 => self.rotate(expected).await,
            21 => self.log_in(expected).await,
            22..25 => self.revoke(expected).await,
            25 => self.revoke_all().await,
            26..28 => self.list().await,
            _ => self.create().await,
        }
    }

    fn checker<T>(&self, with: impl FnOnce(&mut Checker) -> T) -> T {
        with(&mut self.shared.checker.borrow_mut())
    }

    fn expect(&self, number: usize) -> Expectation {
        self.checker(|checker| checker.expect(number))
    }

    fn unique_data(&self) -> Bytes {
        format!("{:x}", self.host.below(u64::MAX)).into()
    }

    fn pick_user(&self) -> (&'static str, Option<Cap>) {
        let (user, overflow) = USERS[self.host.below(USERS.len() as u64) as usize];
        (user, overflow.map(|overflow| Cap { max: self.shared.cap, overflow }))
    }

    /// Judges the answer to a request with an id, and returns whether it said if the session exists.
    fn judge(&self, what: &str, expected: &Expectation, answer: Result<(&Session, Option<Bytes>), &Error>) -> bool {
        let (host, number) = (&self.host, expected.number);
        host.note(format!("{what} id {number}: {:?}", answer.as_ref().map(|(session, data)| (session.version, data))));
        let may_have_ended = self.checker(|checker| checker.may_have_ended(number));
        let may_have_expired = host.cluster_time().is_none_or(|now| now.0 + self.shared.skew_ms >= expected.expires.0);
        let may_be_missing = may_have_ended || may_have_expired;
        let verdict = match answer {
            Ok((session, data)) => self.checker(|checker| checker.found(expected, session, data)),
            Err(Error::VersionMismatch { .. } | Error::LimitReached { .. }) => expected.require_not_ended(),
            Err(Error::NotFound) if may_be_missing => {
                host.cover(EXPIRED, !may_have_ended);
                Ok(())
            }
            Err(Error::NotFound) => Err(format!("id {number} is lost: nothing has ended it, and it has not expired")),
            Err(Error::Keyspace(_)) => return false,
            Err(error) => Err(format!("a valid request was refused: {error}")),
        };
        verdict.unwrap_or_else(|violation| host.fail(violation));
        host.cover(CERTAINLY_LIVE, !may_be_missing);
        host.cover(AFTER_REVOCATION, expected.end == Some(End::Revocation));
        host.cover(AFTER_REVOKE_ALL, expected.end == Some(End::RevokeAll));
        host.cover(AFTER_ROTATION, expected.end == Some(End::Rotation));
        true
    }

    async fn read(&self, expected: Expectation) -> bool {
        let answer = self.store.read(CALLER, &expected.id).await;
        self.judge("read", &expected, answer.as_ref().map(|(session, data)| (session, Some(data.clone()))))
    }

    async fn touch(&self, expected: Expectation) {
        let Ok(began) = self.host.keyspace().time().await else { return };
        let answer = self.store.touch(CALLER, &expected.id).await;
        self.judge("touch", &expected, answer.as_ref().map(|(session, data)| (session, Some(data.clone()))));
        self.host
            .cover(RACED_TOUCH, expected.end.is_none() && self.expect(expected.number).end == Some(End::Revocation));
        // A clock that steps back during the touch shortens it.
        if let Ok((session, _)) = answer {
            let expected_ms = began.min(self.host.wall()).0 + session.idle_timeout.as_millis() as u64;
            let is_extended = session.expires.0 >= expected_ms.min(session.absolute_deadline.0);
            self.host.require(is_extended, || format!("a touch did not extend id {}", expected.number));
        }
    }

    async fn update(&self, expected: Expectation) {
        let (data, version) = (self.unique_data(), self.host.one_in(2).then_some(expected.version));
        let answer = self.store.update(CALLER, &expected.id, data.clone(), version).await;
        self.judge("update", &expected, answer.as_ref().map(|session| (session, Some(data))));
        self.host.cover(VERSION_CONFLICT, matches!(answer, Err(Error::VersionMismatch { .. })));
        if let (Ok(Session { version: new, .. }), Some(old)) = (answer, version) {
            self.host.require(new == old + 1, || format!("an update of version {old} made version {new}"));
        }
    }

    async fn rotate(&self, expected: Expectation) {
        let (began, number) = (self.host.time(), expected.number);
        self.checker(|checker| checker.credentials[number].may_be_rotated = true);
        let answer = self.store.rotate(CALLER, &expected.id).await;
        self.judge("rotate", &expected, answer.as_ref().map(|issued| (&issued.session, None)));
        if let Ok(issued) = answer {
            self.checker(|checker| checker.credentials[number].end = Some(End::Rotation));
            self.issued(issued, began);
        }
    }

    /// Rotates a session to a user, which gives it another handle.
    async fn log_in(&self, expected: Expectation) {
        let ((user, cap), handle) = (self.pick_user(), expected.id.handle());
        self.checker(|checker| checker.session(handle).may_be_revoked |= expected.end.is_none());
        let answer = self.add(user, cap, self.store.rotate_to(CALLER, &expected.id, user, cap)).await;
        self.judge("log in with", &expected, answer.as_ref().map(|session| (session, None)));
        if answer.is_ok() {
            self.checker(|checker| checker.session(handle).end = Some(End::Rotation));
        }
    }

    async fn create(&self) {
        let (user, cap) = self.pick_user();
        let new = NewSession {
            user: Some(user.to_owned()),
            label: String::new(),
            data: self.unique_data(),
            idle_timeout: IDLE_TIMEOUTS[self.host.below(IDLE_TIMEOUTS.len() as u64) as usize],
            absolute_timeout: LONG,
            cap,
        };
        drop(self.add(user, cap, self.store.create(CALLER, new)).await);
    }

    /// Runs an operation that adds a session to a user.
    async fn add(
        &self,
        user: &str,
        cap: Option<Cap>,
        operation: impl Future<Output = Result<Issued, Error>>,
    ) -> Result<Session, Error> {
        // A session is the oldest of too many only after its own addition and `max` more.
        let evicts = cap.filter(|cap| cap.overflow == Overflow::EvictOldest);
        let removal = evicts.map(|cap| self.checker(|checker| checker.begin_removal(user, cap.max as usize + 1)));
        let began = self.host.time();
        let answer = operation.await;
        if let Some(removal) = removal.filter(|_| is_final(&answer)) {
            self.checker(|checker| checker.end_removal(user, removal, self.host.time()));
        }
        self.host.cover(REFUSED, matches!(answer, Err(Error::LimitReached { .. })));
        Ok(self.issued(answer?, began))
    }

    fn issued(&self, Issued { id, session, evicted }: Issued, began: Mono) -> Session {
        self.host.cover(EVICTED, evicted > 0);
        let number = self.checker(|checker| checker.credentials.len());
        self.host.note(format!("id {number} is issued for session {} of {}", session.handle, session.user));
        self.checker(|checker| checker.issued(id, &session, began));
        session
    }

    async fn revoke(&self, expected: Expectation) {
        let (handle, number, by_handle) = (expected.id.handle(), expected.number, self.host.one_in(3));
        self.checker(|checker| checker.session(handle).may_be_revoked |= by_handle || expected.end.is_none());
        let answer = if by_handle {
            self.store.revoke_handle(CALLER, handle).await
        } else {
            self.store.revoke(CALLER, &expected.id).await
        };
        self.host.note(format!("revoke {} {number}: {answer:?}", if by_handle { "the session of id" } else { "id" }));
        let Ok(existed) = answer else { return };
        if existed && !by_handle {
            expected.require_not_ended().unwrap_or_else(|violation| self.host.fail(violation));
        }
        self.checker(|checker| {
            // An id that is not accepted may have been rotated, and its session lives on.
            let end = if existed || by_handle {
                &mut checker.session(handle).end
            } else {
                &mut checker.credentials[number].end
            };
            end.get_or_insert(End::Revocation);
        });
    }

    async fn revoke_all(&self) {
        let (mut handles, removal) =
            self.checker(|checker| (checker.handles_of(PURGED), checker.begin_removal(PURGED, 1)));
        let except = self.host.pick(&handles).copied().filter(|_| self.host.one_in(2));
        handles.retain(|handle| Some(*handle) != except);
        let answer = self.store.revoke_all(CALLER, PURGED, except).await;
        self.host.note(format!("revoke all sessions of {PURGED}: {answer:?}"));
        if is_final(&answer) {
            self.checker(|checker| checker.end_removal(PURGED, removal, self.host.time()));
        }
        for handle in handles.into_iter().filter(|_| answer.is_ok()) {
            self.checker(|checker| _ = checker.session(handle).end.get_or_insert(End::RevokeAll));
        }
    }

    async fn list(&self) {
        let ((user, cap), ended) = (self.pick_user(), self.checker(|checker| checker.ended()));
        let Ok(listing) = self.store.list(CALLER, Some(user), None, PAGE_MAX).await else { return };
        let (listed, max) = (listing.sessions.len(), cap.map_or(usize::MAX, |cap| cap.max as usize));
        self.host.cover(AT_CAP, listed == max);
        self.host.require(listed <= max, || format!("user {user} has {listed} sessions with a cap of {max}"));
        for Session { handle, .. } in listing.sessions {
            self.host.require(!ended.contains(&handle), || format!("session {handle} was listed after it had ended"));
        }
    }
}
