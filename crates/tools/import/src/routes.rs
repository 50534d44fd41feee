//! Commands for the sharded port go to the leader of their slot, which `MOVED` replies name.

use crate::address::Address;
use crate::connection::{Connection, ConnectionError, Words};
use command::{Reply, Slot, slot_of};
use std::collections::BTreeMap;

/// The leaders of slots, as far as they were named.
#[derive(Default)]
pub struct Routes {
    /// Indexes into `nodes`.
    leaders: BTreeMap<Slot, usize>,
    nodes: Vec<(Address, Option<Connection>)>,
}

impl Routes {
    /// Whether no slot was redirected.
    pub fn is_empty(&self) -> bool {
        self.leaders.is_empty()
    }

    /// Sends each command to the leader of its slot, or to `home` where that is not known. Commands without a key go with
    /// the first command that has one, so that a transaction stays together.
    ///
    /// # Errors
    /// A connection's.
    pub fn exchange(&mut self, commands: &[Words], home: &mut Connection) -> Result<Vec<Reply>, ConnectionError> {
        let slots: Vec<Option<Slot>> = commands.iter().map(slot).collect();
        let first = slots.iter().flatten().next().copied();
        let mut by_node: BTreeMap<Option<usize>, Vec<usize>> = BTreeMap::new();
        for (at, slot) in slots.into_iter().enumerate() {
            by_node.entry(slot.or(first).and_then(|slot| self.leaders.get(&slot).copied())).or_default().push(at);
        }
        let mut replies = vec![Reply::Null; commands.len()];
        for (node, positions) in by_node {
            let connection = match node.map(|node| &mut self.nodes[node]) {
                None => &mut *home,
                Some((_, Some(connection))) => connection,
                Some((address, closed)) => closed.insert(Connection::open(address)?),
            };
            let theirs: Vec<Words> = positions.iter().map(|at| commands[*at].clone()).collect();
            for (at, reply) in positions.into_iter().zip(connection.exchange(&theirs)?) {
                replies[at] = reply;
            }
        }
        Ok(replies)
    }

    /// Notes the leaders that `MOVED` replies name, and turns those replies into `TRYAGAIN`.
    pub fn learn(&mut self, replies: &mut [Reply], home: &Address) {
        for reply in replies {
            let Reply::Error(text) = reply else { continue };
            let Some((slot, leader)) = redirection(text, home) else { continue };
            let node = self.nodes.iter().position(|(address, _)| *address == leader).unwrap_or_else(|| {
                self.nodes.push((leader, None));
                self.nodes.len() - 1
            });
            self.leaders.insert(slot, node);
            *reply = Reply::Error(format!("TRYAGAIN {text}").into());
        }
    }
}

fn slot(words: &Words) -> Option<Slot> {
    Some(slot_of(words.get(command::named(words)?.positions(words).next()?)?))
}

/// `MOVED slot host:port`.
fn redirection(text: &str, home: &Address) -> Option<(Slot, Address)> {
    let (slot, endpoint) = text.strip_prefix("MOVED ")?.split_once(' ')?;
    Some((Slot(slot.parse().ok()?), home.at(endpoint)?))
}
