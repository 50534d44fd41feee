//! The registry of this node's Redis connections, for `CLIENT LIST`, `CLIENT KILL` and `INFO`.

use crate::redis::pubsub::PushLimits;
use access::{ClientCertificate, DEFAULT_USER, Identity, User};
use bytes::Bytes;
use cluster::{DEFAULT_NAMESPACE, NamespaceId, Unblock};
use command::Reply;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use stdx::{Mono, WallMs};
use tenancy::Account;

/// Controls a connection from another task. The server implements it by waking the connection's task.
pub trait ConnectionHandle: Send + Sync {
    /// Closes the connection without further replies. May be called repeatedly.
    fn close(&self);
    /// The node is shutting down: answer pending commands, refuse new ones, then close.
    fn drain(&self);
    /// The pause state or the users changed: check a waiting command again.
    fn resume(&self);
    /// Ends the blocking command with this number, if it is still blocked.
    fn unblock(&self, number: u64, how: Unblock);
    /// Answers pending commands, accepts no new ones, then closes. Used when access is revoked.
    fn close_after_replies(&self);
    /// Queues a push message. The connection is closed instead if its unread pushes exceed `limits`.
    fn push(&self, message: &Arc<Reply>, limits: PushLimits, now: Mono);
    /// The number and the bytes of the push messages that wait to be written.
    fn queued_pushes(&self) -> (usize, usize) {
        (0, 0)
    }
}

/// The part of a connection's state that other connections can see.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Profile {
    /// CLIENT SETNAME.
    pub name: String,
    /// CLIENT SETINFO LIB-NAME.
    pub lib_name: String,
    /// CLIENT SETINFO LIB-VER.
    pub lib_version: String,
    /// Selected database.
    pub db: u16,
    /// RESP version, 2 or 3.
    pub resp: u8,
    /// Commands queued by MULTI; `None` outside a transaction.
    pub multi: Option<usize>,
    /// READONLY.
    pub readonly: bool,
    /// CLIENT NO-EVICT.
    pub no_evict: bool,
    /// CLIENT NO-TOUCH.
    pub no_touch: bool,
    /// The connection's user; `None` before its first command.
    pub user: Option<Arc<User>>,
    /// How it became that user.
    pub identity: Option<Arc<Identity>>,
    /// The certificate that the client presented, whether or not it logged in with it.
    pub certificate: Option<Arc<ClientCertificate>>,
    /// CLIENT TRACKING: the client that invalidations are redirected to, or 0; `None` while tracking is off.
    pub redirect: Option<u64>,
    /// CLIENT TRACKING BCAST.
    pub broadcasts: bool,
}

/// The connection's last command and buffer sizes.
#[derive(Clone, Copy, Debug, Default)]
struct Activity {
    at: Mono,
    command: &'static str,
    input: usize,
    output: usize,
}

/// One connection's entry in the registry.
pub struct Client {
    /// Increases with each connection. No two open connections in the cluster have the same.
    pub id: u64,
    /// Remote address.
    pub addr: String,
    /// Local address.
    pub laddr: String,
    /// When it connected.
    pub since: Mono,
    namespace: AtomicU32,
    killed: AtomicBool,
    /// The connection accepts no more pushes, though it may still be writing replies.
    pushes_stopped: AtomicBool,
    /// The number of its current blocking command; 0 if there is none.
    blocked: AtomicU64,
    /// One of its commands waits for the end of a `CLIENT PAUSE`.
    paused: AtomicBool,
    /// How many channels, patterns and shard channels it subscribes to.
    subscriptions: [AtomicUsize; 3],
    /// MONITOR.
    monitoring: AtomicBool,
    profile: Mutex<Profile>,
    activity: Mutex<Activity>,
    account: Mutex<Option<Arc<Account>>>,
    handle: Box<dyn ConnectionHandle>,
}

impl Client {
    /// The account that pays for its requests.
    #[must_use]
    pub fn account(&self) -> Option<Arc<Account>> {
        self.account.lock().clone()
    }

    pub(crate) fn set_account(&self, account: Arc<Account>) {
        *self.account.lock() = Some(account);
    }

    /// The connection's namespace.
    #[must_use]
    pub fn namespace(&self) -> NamespaceId {
        self.namespace.load(Relaxed)
    }

    /// Records the connection's namespace.
    pub fn set_namespace(&self, namespace: NamespaceId) {
        self.namespace.store(namespace, Relaxed);
    }

    /// Whether the connection was killed, or closes after its pending replies.
    #[must_use]
    pub fn killed(&self) -> bool {
        self.killed.load(Relaxed)
    }

    pub(crate) fn accepts_pushes(&self) -> bool {
        !self.pushes_stopped.load(Relaxed)
    }

    pub(super) fn stop_accepting_pushes(&self) {
        self.pushes_stopped.store(true, Relaxed);
    }

    /// Records the connection's last command and the bytes in its input and output buffers.
    pub fn touch(&self, at: Mono, command: &'static str, input: usize, output: usize) {
        *self.activity.lock() = Activity { at, command, input, output };
    }

    /// Makes a changed profile visible to other connections.
    pub fn publish(&self, profile: &Profile) {
        self.profile.lock().clone_from(profile);
    }

    /// Records the number of the connection's current blocking command, if any.
    pub fn set_blocked(&self, number: Option<u64>) {
        self.blocked.store(number.unwrap_or(0), Relaxed);
    }

    /// Records whether a command of the connection waits for the end of a pause.
    pub fn set_paused(&self, paused: bool) {
        self.paused.store(paused, Relaxed);
    }

    /// The connection's RESP version.
    pub(crate) fn resp(&self) -> u8 {
        self.profile.lock().resp
    }

    pub(crate) fn push(&self, message: &Arc<Reply>, limits: PushLimits, now: Mono) {
        self.handle.push(message, limits, now);
    }

    /// How many channels, patterns and shard channels it subscribes to.
    #[must_use]
    pub fn subscriptions(&self) -> [usize; 3] {
        [0, 1, 2].map(|kind: usize| self.subscriptions[kind].load(Relaxed))
    }

    pub(crate) fn set_subscriptions(&self, counts: [usize; 3]) {
        self.subscriptions.iter().zip(counts).for_each(|(cell, count)| cell.store(count, Relaxed));
    }

    pub(super) fn set_monitoring(&self, on: bool) {
        self.monitoring.store(on, Relaxed);
    }

    pub(crate) fn is_monitoring(&self) -> bool {
        self.monitoring.load(Relaxed)
    }

    /// The connection's user, once it has sent a command.
    pub(super) fn user(&self) -> Option<Arc<User>> {
        self.profile.lock().user.clone()
    }

    /// The connection's identity and user, once it has sent a command.
    pub(super) fn login(&self) -> Option<(Arc<Identity>, Arc<User>)> {
        let profile = self.profile.lock();
        profile.identity.clone().zip(profile.user.clone())
    }

    pub(super) fn certificate(&self) -> Option<Arc<ClientCertificate>> {
        self.profile.lock().certificate.clone()
    }

    /// When the first of its identity and its certificate expires.
    pub(super) fn expires(&self) -> Option<WallMs> {
        let profile = self.profile.lock();
        let of_identity = profile.identity.as_ref().and_then(|identity| identity.expires);
        of_identity.into_iter().chain(profile.certificate.as_ref().map(|certificate| certificate.expires)).min()
    }

    /// Wakes a connection that would not notice a change of its permissions until its next command.
    pub(super) fn wake_for_review(&self) {
        if self.is_blocked() || self.is_monitoring() {
            self.handle.resume();
        }
    }

    /// Closes the connection once its pending commands are answered. `CLIENT LIST` omits it at once.
    pub(super) fn close_after_replies(&self) {
        if !self.killed.swap(true, Relaxed) {
            self.handle.close_after_replies();
        }
    }

    /// Whether the client has a subscription of any kind.
    pub fn is_subscribed(&self) -> bool {
        self.subscriptions() != [0; 3]
    }

    fn is_blocked(&self) -> bool {
        self.blocked.load(Relaxed) > 0 || self.paused.load(Relaxed)
    }

    fn kind(&self) -> ClientKind {
        if self.is_subscribed() { ClientKind::PubSub } else { ClientKind::Normal }
    }

    /// Closes the connection at once, even after `close_after_replies`: the client may never read those replies.
    fn kill(&self) {
        self.killed.store(true, Relaxed);
        self.handle.close();
    }

    /// Seconds since the connection was last active.
    #[must_use]
    pub fn idle(&self, now: Mono) -> u64 {
        now.since(self.activity.lock().at).as_secs()
    }

    /// The line of CLIENT LIST, without its line end.
    #[must_use]
    pub fn line(&self, now: Mono) -> String {
        let p = self.profile.lock().clone();
        let a = *self.activity.lock();
        let [sub, psub, ssub] = self.subscriptions();
        let flags = [
            (self.is_monitoring(), 'O'),
            (self.is_subscribed(), 'P'),
            (p.multi.is_some(), 'x'),
            (self.is_blocked(), 'b'),
            (p.readonly, 'r'),
            (p.no_evict, 'e'),
            (p.no_touch, 'T'),
            (p.redirect.is_some(), 't'),
            (p.broadcasts, 'B'),
        ];
        let mut flags: String = flags.into_iter().filter(|(is_set, _)| *is_set).map(|(_, flag)| flag).collect();
        if flags.is_empty() {
            flags.push('N');
        }
        let multi = p.multi.map_or(-1, |n| i64::try_from(n).unwrap_or(i64::MAX));
        let (pushes, push_bytes) = self.handle.queued_pushes();
        format!(
            "id={} addr={} laddr={} fd=-1 name={} age={} idle={} flags={flags} db={} sub={sub} psub={psub} ssub={ssub} multi={multi} qbuf={} \
             qbuf-free=0 argv-mem=0 multi-mem=0 rbs=0 rbp=0 obl={} oll={pushes} omem={} tot-mem={} events=r cmd={} \
             user={} redir={} resp={} lib-name={} lib-ver={}",
            self.id,
            self.addr,
            self.laddr,
            p.name,
            now.since(self.since).as_secs(),
            now.since(a.at).as_secs(),
            p.db,
            a.input,
            a.output,
            a.output + push_bytes,
            a.input + a.output + push_bytes,
            if a.command.is_empty() { "NULL" } else { a.command },
            stdx::escape(p.user.as_ref().map_or(DEFAULT_USER, |user| &user.name)),
            p.redirect.map_or(-1, |id| i64::try_from(id).unwrap_or(i64::MAX)),
            p.resp,
            p.lib_name,
            p.lib_version,
        )
    }
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Client").field("id", &self.id).field("addr", &self.addr).finish_non_exhaustive()
    }
}

/// The `TYPE` filter of `CLIENT LIST` and `CLIENT KILL`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ClientKind {
    /// Has no subscription.
    Normal,
    /// Has at least one subscription.
    PubSub,
    /// A replica or a master. Matches no connection.
    Replication,
}

/// Selects connections for `CLIENT LIST` and `CLIENT KILL`. All conditions must hold.
#[derive(Clone, Debug, Default)]
pub struct Filter {
    /// The namespace, which is always a condition.
    pub namespace: NamespaceId,
    /// Client IDs.
    pub ids: Option<Vec<u64>>,
    /// Remote address.
    pub addr: Option<String>,
    /// Local address.
    pub laddr: Option<String>,
    /// `MAXAGE`: connected for at least this many seconds.
    pub max_age_s: Option<u64>,
    /// Client type.
    pub kind: Option<ClientKind>,
    /// User name.
    pub user: Option<Bytes>,
    /// A client ID to leave out.
    pub except: Option<u64>,
}

impl Filter {
    fn matches(&self, c: &Client, now: Mono) -> bool {
        let is_user = |name: &Bytes| c.user().map_or(name == DEFAULT_USER, |user| user.name == *name);
        !c.killed()
            && c.namespace() == self.namespace
            && self.kind.is_none_or(|kind| kind == c.kind())
            && self.user.as_ref().is_none_or(is_user)
            && self.ids.as_ref().is_none_or(|ids| ids.contains(&c.id))
            && self.addr.as_ref().is_none_or(|a| *a == c.addr)
            && self.laddr.as_ref().is_none_or(|a| *a == c.laddr)
            && self.max_age_s.is_none_or(|s| now.since(c.since).as_secs() >= s)
            && self.except != Some(c.id)
    }
}

/// A client ID is `map version | counter | the node's position in that map`. Node numbers have 32 bits, but a map version
/// and a position identify a node in fewer. IDs stay below 2^53, so that JavaScript and Lua hold them exactly.
const POSITION_BITS: u32 = 8;
const COUNTER_BITS: u32 = 27;
const VERSION_BITS: u32 = 18;
const _: () = assert!(POSITION_BITS + COUNTER_BITS + VERSION_BITS <= 53 && cluster::NODES_MAX < 1 << POSITION_BITS);

/// All connections of this node.
#[derive(Debug, Default)]
pub struct Clients {
    live: Mutex<BTreeMap<u64, Arc<Client>>>,
    last_id: AtomicU64,
    /// The bits of an ID besides its counter; 0 outside a cluster.
    id_base: AtomicU64,
    max: AtomicUsize,
}

impl Clients {
    /// A registry that admits at most `max` connections at a time.
    #[must_use]
    pub fn new(max: usize) -> Clients {
        Clients { max: AtomicUsize::new(max), ..Clients::default() }
    }

    /// Changes the limit. Existing connections stay open.
    pub fn set_max(&self, max: usize) {
        self.max.store(max, Relaxed);
    }

    /// Takes later IDs from the range of this node, which is at `position` among the nodes of a cluster map.
    pub(crate) fn set_id_range(&self, map_version: u64, position: Option<usize>) {
        let version = map_version % ((1 << VERSION_BITS) - 1) + 1;
        let position = position.unwrap_or(cluster::NODES_MAX) as u64 % (1 << POSITION_BITS);
        self.id_base.store(version << (COUNTER_BITS + POSITION_BITS) | position, Relaxed);
    }

    fn next_id(&self, live: &BTreeMap<u64, Arc<Client>>) -> u64 {
        loop {
            let counter = self.last_id.fetch_add(1, Relaxed) + 1;
            let id = match self.id_base.load(Relaxed) {
                0 => counter,
                base => base | (counter % (1 << COUNTER_BITS)) << POSITION_BITS,
            };
            if !live.contains_key(&id) {
                return id;
            }
        }
    }

    /// Registers a connection.
    ///
    /// # Errors
    /// The reply to send before closing, if the limit is reached.
    pub fn connect(
        &self,
        addr: String,
        laddr: String,
        now: Mono,
        handle: Box<dyn ConnectionHandle>,
    ) -> Result<Arc<Client>, Reply> {
        let mut live = self.live.lock();
        if live.len() >= self.max.load(Relaxed) {
            return Err(Reply::error("ERR max number of clients reached"));
        }
        let client = Arc::new(Client {
            id: self.next_id(&live),
            addr,
            laddr,
            since: now,
            namespace: AtomicU32::new(DEFAULT_NAMESPACE),
            killed: AtomicBool::new(false),
            pushes_stopped: AtomicBool::new(false),
            blocked: AtomicU64::new(0),
            paused: AtomicBool::new(false),
            subscriptions: Default::default(),
            monitoring: AtomicBool::new(false),
            profile: Mutex::new(Profile { resp: 2, ..Profile::default() }),
            activity: Mutex::new(Activity { at: now, ..Activity::default() }),
            account: Mutex::default(),
            handle,
        });
        live.insert(client.id, client.clone());
        Ok(client)
    }

    /// Removes a closed connection.
    pub fn disconnect(&self, id: u64) {
        self.live.lock().remove(&id);
    }

    /// Looks up a connection by client ID.
    #[must_use]
    pub fn get(&self, id: u64) -> Option<Arc<Client>> {
        self.live.lock().get(&id).cloned()
    }

    /// Looks up a connection by client ID, within one namespace.
    #[must_use]
    pub fn get_in(&self, namespace: NamespaceId, id: u64) -> Option<Arc<Client>> {
        self.get(id).filter(|client| client.namespace() == namespace)
    }

    /// The number of connections in a namespace, and how many of them are blocked or paused.
    #[must_use]
    pub fn count_in(&self, namespace: NamespaceId) -> (usize, usize) {
        let live = self.live.lock();
        let own = || live.values().filter(|client| client.namespace() == namespace);
        (own().count(), own().filter(|client| client.is_blocked()).count())
    }

    /// Bytes in all connections' buffers, as last recorded.
    #[must_use]
    pub fn buffered_bytes(&self) -> usize {
        let held = |client: &Arc<Client>| {
            let a = *client.activity.lock();
            a.input + a.output
        };
        self.live.lock().values().map(held).sum()
    }

    /// The number of connections.
    #[must_use]
    pub fn len(&self) -> usize {
        self.live.lock().len()
    }

    /// Whether there are no connections.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(super) fn all(&self) -> Vec<Arc<Client>> {
        self.live.lock().values().cloned().collect()
    }

    /// The connections that `filter` selects, oldest first.
    #[must_use]
    pub fn select(&self, filter: &Filter, now: Mono) -> Vec<Arc<Client>> {
        self.live.lock().values().filter(|c| filter.matches(c, now)).cloned().collect()
    }

    /// Kills the connections that `filter` selects, except `caller`, which must close itself after its reply. Returns
    /// how many were selected, and whether the caller is one of them.
    pub fn kill(&self, filter: &Filter, caller: u64, now: Mono) -> (usize, bool) {
        let chosen = self.select(filter, now);
        for client in chosen.iter().filter(|c| c.id != caller) {
            client.kill();
        }
        (chosen.len(), chosen.iter().any(|c| c.id == caller))
    }

    /// Ends a connection's blocking command. Returns whether it was blocked.
    pub fn unblock(&self, namespace: NamespaceId, id: u64, how: Unblock) -> bool {
        self.get_in(namespace, id).is_some_and(|client| match client.blocked.swap(0, Relaxed) {
            0 => false,
            number => {
                client.handle.unblock(number, how);
                true
            }
        })
    }

    /// Wakes the connections that have a paused command.
    pub(super) fn resume(&self) {
        let live = self.live.lock();
        live.values().filter(|client| client.paused.load(Relaxed)).for_each(|client| client.handle.resume());
    }

    /// Kills connections that were idle for longer than `idle`, or left output unread for longer than `stall`.
    pub fn sweep(&self, now: Mono, idle: Option<Duration>, stall: Duration) {
        for client in self.live.lock().values() {
            let a = *client.activity.lock();
            let still = now.since(a.at);
            let idles = a.output == 0 && !client.is_blocked() && !client.is_subscribed() && !client.is_monitoring();
            if idle.is_some_and(|limit| still > limit && idles) || (a.output > 0 && still > stall) {
                client.kill();
            }
        }
    }

    /// Tells every connection to drain, at the start of a shutdown.
    pub fn drain_all(&self) {
        for client in self.live.lock().values() {
            client.handle.drain();
        }
    }

    /// Kills the remaining connections, at the end of a shutdown.
    pub fn close_all(&self) {
        for client in self.live.lock().values() {
            client.kill();
        }
    }
}
