//! Which node serves a key. All clients share one table.

use crate::link::{Dialer, RespLink};
use crate::target::Endpoint;
use command::{Reply, SLOT_COUNT, slot_of};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::Notify;

/// Bounds the table. Slots of further nodes stay unrouted, and their requests fail with `MOVED`.
const NODES_MAX: usize = 1_024;
const UNROUTED: u16 = u16::MAX;
/// The pause between two readings of the slot map.
const REFRESH_PAUSE: Duration = Duration::from_millis(100);
/// How long one node may take to send the slot map before the next is asked.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(2);

/// Nodes are known by their index, which never changes.
pub(crate) struct Routes {
    nodes: Mutex<Vec<Endpoint>>,
    /// The first so many nodes were given by the user, and take the requests that have no route.
    seeds: AtomicUsize,
    leaders: Box<[AtomicU16]>,
    is_sharded: AtomicBool,
    is_stale: Notify,
}

impl Routes {
    pub fn new(seed: Endpoint) -> Routes {
        Routes {
            nodes: Mutex::new(vec![seed]),
            seeds: AtomicUsize::new(1),
            leaders: (0..SLOT_COUNT).map(|_| AtomicU16::new(UNROUTED)).collect(),
            is_sharded: AtomicBool::new(false),
            is_stale: Notify::new(),
        }
    }

    /// Spreads the clients over one more node. On a sharded port it has no effect, because the slots decide.
    pub fn add_seed(&self, seed: Endpoint) {
        if !self.is_sharded() {
            self.seeds.fetch_max(self.index_of(seed).map_or(0, |index| usize::from(index) + 1), Relaxed);
        }
    }

    pub fn is_sharded(&self) -> bool {
        self.is_sharded.load(Relaxed)
    }

    pub fn endpoint(&self, node: usize) -> Endpoint {
        self.nodes.lock()[node].clone()
    }

    /// The seed of the client with this number.
    pub fn seed(&self, client: usize) -> usize {
        client % self.seeds.load(Relaxed)
    }

    /// The leader of the key's slot, if the port is sharded and the leader is known.
    pub fn leader(&self, key: &[u8]) -> Option<usize> {
        let leader = self.is_sharded().then(|| self.leaders[usize::from(slot_of(key).0)].load(Relaxed));
        leader.filter(|leader| *leader != UNROUTED).map(usize::from)
    }

    /// The nodes that get requests: the leaders on a sharded port, and otherwise the seeds.
    pub fn serving(&self) -> Vec<usize> {
        if !self.is_sharded() {
            return (0..self.seeds.load(Relaxed)).collect();
        }
        let leaders: BTreeSet<u16> = self.leaders.iter().map(|leader| leader.load(Relaxed)).collect();
        leaders.into_iter().filter(|leader| *leader != UNROUTED).map(usize::from).collect()
    }

    /// Applies the error `MOVED slot host:port` that `node` has sent. `None` if it is another error.
    pub fn follow(&self, node: usize, error: &str) -> Option<()> {
        let (slot, address) = error.strip_prefix("MOVED ")?.split_once(' ')?;
        let (host, port) = address.rsplit_once(':')?;
        let leader = self.leaders.get(slot.parse::<usize>().ok()?)?;
        leader.store(self.index_of(self.endpoint(node).announced(host, port.parse().ok()?))?, Relaxed);
        self.is_sharded.store(true, Relaxed);
        self.mark_stale();
        Some(())
    }

    /// Has [`Routes::keep_fresh`] read the slot map again.
    pub fn mark_stale(&self) {
        if self.is_sharded() {
            self.is_stale.notify_one();
        }
    }

    /// Applies the reply of `asked` to `CLUSTER SLOTS`. A standalone port answers with an error, which changes nothing.
    pub fn apply_slot_map(&self, asked: &Endpoint, reply: &Reply) {
        let Reply::Array(ranges) = reply else { return };
        for (slots, leader) in ranges.iter().filter_map(|range| self.parse_range(asked, range)) {
            slots.iter().for_each(|slot| slot.store(leader, Relaxed));
        }
        self.is_sharded.store(true, Relaxed);
    }

    /// Reads the slot map whenever it is stale, from the last node that answered or else from the next. It never returns.
    pub async fn keep_fresh(&self, dialer: &Dialer) {
        let (mut node, mut link) = (0, None::<RespLink>);
        loop {
            self.is_stale.notified().await;
            let endpoint = self.endpoint(node);
            let read = async {
                let mut link = if let Some(link) = link.take() { link } else { dialer.open_resp(&endpoint).await? };
                link.call(&["CLUSTER", "SLOTS"]).await.map(|reply| (link, reply))
            };
            if let Ok(Ok((answering, reply))) = tokio::time::timeout(REFRESH_TIMEOUT, read).await {
                self.apply_slot_map(&endpoint, &reply);
                link = Some(answering);
            } else {
                node = (node + 1) % self.nodes.lock().len();
                self.mark_stale();
            }
            tokio::time::sleep(REFRESH_PAUSE).await;
        }
    }

    /// `[first slot, last slot, [host, port, …] of the leader, replicas…]`.
    fn parse_range(&self, asked: &Endpoint, range: &Reply) -> Option<(&[AtomicU16], u16)> {
        let Reply::Array(fields) = range else { return None };
        let [Reply::Integer(first), Reply::Integer(last), Reply::Array(leader), ..] = &fields[..] else { return None };
        let (host, port) = match &leader[..] {
            [Reply::Bulk(host), Reply::Integer(port), ..] => (str::from_utf8(host).ok()?, *port),
            [Reply::Null, Reply::Integer(port), ..] => ("", *port),
            _ => return None,
        };
        let slots = self.leaders.get(usize::try_from(*first).ok()?..=usize::try_from(*last).ok()?)?;
        Some((slots, self.index_of(asked.announced(host, port.try_into().ok()?))?))
    }

    /// Adds the node if it is new and there is room.
    fn index_of(&self, endpoint: Endpoint) -> Option<u16> {
        let mut nodes = self.nodes.lock();
        let index = nodes.iter().position(|known| *known == endpoint).unwrap_or(nodes.len());
        if index == nodes.len() && index < NODES_MAX {
            nodes.push(endpoint);
        }
        (index < nodes.len()).then_some(index as u16)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn routes() -> Routes {
        Routes::new(Endpoint { host: "n1".to_owned(), port: 7379 })
    }

    fn leader(routes: &Routes, key: &str) -> Option<String> {
        routes.leader(key.as_bytes()).map(|node| routes.endpoint(node).to_string())
    }

    #[test]
    fn a_redirection_routes_its_slot() {
        let (routes, slot) = (routes(), slot_of(b"a").0);
        for (address, expected) in [("n2:1", "n2:1"), (":2", "n1:2"), ("::1:3", "[::1]:3"), ("[::1]:4", "[::1]:4")] {
            assert_eq!(routes.follow(0, &format!("MOVED {slot} {address}")), Some(()));
            assert_eq!(leader(&routes, "a").as_deref(), Some(expected));
        }
        assert_eq!(leader(&routes, "b"), None);
    }

    #[test]
    fn malformed_redirections_and_slot_ranges_are_ignored() {
        let routes = routes();
        for error in ["MOVED", "MOVED 16384 n2:1", "MOVED -1 n2:1", "MOVED 1 n2", "MOVED 1 n2:99999", "ASK 1 n2:1"] {
            assert_eq!(routes.follow(0, error), None, "{error}");
        }
        let range = |first, last, port| {
            let node = Reply::Array(vec![Reply::Bulk("n2".into()), Reply::Integer(port)]);
            Reply::Array(vec![Reply::Integer(first), Reply::Integer(last), node])
        };
        let map = vec![range(0, 16_383, 1), range(0, 16_384, 2), range(9, 3, 3), range(-1, 5, 4), Reply::Null];
        routes.apply_slot_map(&routes.endpoint(0), &Reply::Array(map));
        assert_eq!((routes.serving(), leader(&routes, "a").as_deref()), (vec![1], Some("n2:1")));
    }
}
