//! Wall clocks that jump. The monotonic clock is left alone: leases are measured with it.

use super::{Fault, shuffled};
use crate::cluster::{Cluster, HTTP};
use crate::http;
use crate::net::address;
use crate::tools::Outcome;
use std::net::SocketAddr;
use std::time::{SystemTime, UNIX_EPOCH};
use stdx::Rng;

/// How far clocks jump: this part of what the run allows.
const PARTS: [i64; 3] = [1, 2, 10];

/// How often a node is asked for its time: an answer that was long on its way says nothing about a small step.
const ASK_TIMES: u32 = 20;

/// Steps of some nodes' clocks; at the end about half of them go back at once, the others keep their offset.
#[derive(Default)]
pub struct Step {
    stepped: Vec<(usize, i64, bool)>,
}

impl Fault for Step {
    fn begin(&mut self, cluster: &mut Cluster, rng: &mut Rng) -> Outcome<Option<String>> {
        let count = usize::try_from(rng.range(1, cluster.nodes.len() as u64 + 1)).unwrap_or(1);
        let mut what = Vec::new();
        for node in shuffled(cluster.nodes.len(), rng).into_iter().take(count) {
            let most = i64::try_from(cluster.clock_error.as_millis()).unwrap_or(i64::MAX);
            let step = most / PARTS[usize::try_from(rng.below(PARTS.len() as u64)).unwrap_or_default()];
            let offset = if rng.one_in(2) { step } else { -step };
            cluster.nodes[node].preload.set_clock(offset)?;
            self.stepped.push((node, offset, rng.one_in(2)));
            what.push(format!("node {} by {:+.1} s", node + 1, offset as f64 / 1000.0));
        }
        Ok(Some(what.join(", ")))
    }

    fn end(&mut self, cluster: &mut Cluster) -> Outcome<bool> {
        let mut seen = false;
        for (node, offset, back) in self.stepped.drain(..) {
            // A node that is down or paused does not say; one that does is enough.
            let stepped = |ahead: i64| (ahead - offset).abs() <= offset.abs() / 2;
            seen = seen || (0..ASK_TIMES).any(|_| ahead_ms(node).is_some_and(stepped));
            if back {
                cluster.nodes[node].preload.set_clock(0)?;
            }
        }
        Ok(seen)
    }
}

/// How far a node's wall clock is ahead of this machine's, in milliseconds, as the node says.
fn ahead_ms(node: usize) -> Option<i64> {
    let (_, body) = http::get(SocketAddr::from((address(node), HTTP)), "/api/v1/debug").ok()?;
    let theirs = serde_json::from_str::<serde_json::Value>(&body).ok()?["now_ms"].as_i64()?;
    let ours = SystemTime::now().duration_since(UNIX_EPOCH).ok()?.as_millis();
    Some(theirs - i64::try_from(ours).ok()?)
}
