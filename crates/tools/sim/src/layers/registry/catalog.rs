//! Clients register and deregister the same few instances through all members.
//!
//! A linearizable read shows each instance as some write left it, and no acknowledged write lies wholly between that one and the read.

use super::{CALLER, Client, is_final, origin, service};
use registry::{Consistency, InstanceKey, Registration, Topic, View};
use std::collections::BTreeMap;
use stdx::Mono;

const VIEW_BEHIND: &str = "read on a view that was behind";
const DEREGISTERED: &str = "read after a deregistration";
pub const CASES: &[&str] = &[VIEW_BEHIND, DEREGISTERED];

pub const SERVICE: &str = "web";
/// Both hosts use the same IDs.
const HOSTS: [&str; 2] = ["a.example", "b.example"];
/// The ID in use changes at this interval, in nanoseconds, so that a write of unknown outcome does not excuse reads for long.
const ID_INTERVAL_NS: u64 = 2_000_000_000;

/// A registration with its port, or a deregistration.
struct Write {
    port: Option<u32>,
    began: Mono,
    state: State,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Open,
    Acknowledged(Mono),
    Refused,
}

/// The writes of each instance.
#[derive(Default)]
pub struct Writes(BTreeMap<InstanceKey, Vec<Write>>);

/// The ports that a read may show which began at `began` and ends now. `None` stands for an absent instance.
fn permitted(writes: &[Write], began: Mono) -> Vec<Option<u32>> {
    let acknowledged = writes.iter().filter(|write| matches!(write.state, State::Acknowledged(at) if at < began));
    let latest = acknowledged.map(|write| write.began).max();
    let may_be_last = |write: &&Write| match write.state {
        State::Open => true,
        State::Acknowledged(at) => latest.is_none_or(|latest| at >= latest),
        State::Refused => false,
    };
    writes.iter().filter(may_be_last).map(|write| write.port).chain(latest.is_none().then_some(None)).collect()
}

pub fn ports(view: &View) -> BTreeMap<InstanceKey, u32> {
    view.instances(SERVICE).map(|found| (found.key(), found.service().port)).collect()
}

impl Client {
    pub(super) async fn change_catalog(&self) {
        let (host, began) = (&self.host, self.host.time());
        let node = HOSTS[host.below(HOSTS.len() as u64) as usize];
        // Deregistering earlier IDs keeps the catalog small, and empties the nodes.
        let age = host.below(3);
        let key =
            InstanceKey { node: node.to_owned(), id: (began.0 / ID_INTERVAL_NS).saturating_sub(age / 2).to_string() };
        let (port, place) = {
            let all = &mut self.checkers.catalog.borrow_mut().0;
            let writes = all.entry(key.clone()).or_default();
            // A retry repeats the last write, which often leaves nothing to change.
            let retried = writes.last().map(|last| last.port).filter(|_| host.one_in(4));
            let port = retried.unwrap_or((age == 0).then_some(writes.len() as u32 + 1));
            writes.push(Write { port, began, state: State::Open });
            (port, writes.len() - 1)
        };
        let answer = match port {
            Some(port) => {
                let registration = Registration { service: service(SERVICE, &key.id, port), ..Registration::default() };
                self.registry.register(CALLER, &origin(node), registration).await.map(drop)
            }
            None => self.registry.deregister(CALLER, &key).await,
        };
        host.note(format!("set instance {} on {node} to {port:?}: {answer:?}", key.id));
        if is_final(&answer) {
            let state = self.answered(answer).map_or(State::Refused, |()| State::Acknowledged(host.time()));
            self.checkers.catalog.borrow_mut().0.entry(key).or_default()[place].state = state;
        }
    }

    pub(super) async fn read_catalog(&self) {
        let (began, before) = (self.host.time(), ports(&self.registry.view()));
        let answer =
            self.registry.read(&Topic::service(SERVICE), Consistency::Linearizable, |view, _| ports(view)).await;
        let Some(read) = self.answered(answer) else { return };
        for (key, writes) in &self.checkers.catalog.borrow().0 {
            let (port, permitted) = (read.value.get(key).copied(), permitted(writes, began));
            self.host.require(permitted.contains(&port), || {
                format!(
                    "a linearizable read shows {port:?} for instance {} on {}, not one of {permitted:?}",
                    key.id, key.node
                )
            });
            self.host.cover(VIEW_BEHIND, !permitted.contains(&before.get(key).copied()));
            self.host.cover(DEREGISTERED, before.contains_key(key) && permitted.iter().all(Option::is_none));
        }
    }
}
