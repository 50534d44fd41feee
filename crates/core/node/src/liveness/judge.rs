//! Since when a node is in trouble, and whether others had better lead in its place.

use cluster::health::{Sign, Trouble};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use stdx::{Mono, NodeId};

/// Trouble counts when it was seen for so long without a break: longer than it takes to notice that a node died, and a burst of writes.
const BEGINS_AFTER: Duration = Duration::from_secs(3);
/// And until it was not seen for so long: leadership that came back at once would go again with the next burst.
const ENDS_AFTER: Duration = Duration::from_secs(10);

/// Trouble that was seen lately.
#[derive(Debug)]
struct Course {
    /// As it was seen last.
    sign: Sign,
    since: Mono,
    seen: Duration,
    unseen: Duration,
    counts: bool,
}

/// What is wrong with the nodes of the cluster, as far as that lasts.
#[derive(Debug, Default)]
pub struct Judge {
    courses: BTreeMap<(NodeId, Trouble), Course>,
}

impl Judge {
    /// So much time passed since the last look, and this is how everybody stands.
    pub fn look(&mut self, signs: Vec<Sign>, passed: Duration, now: Mono) {
        self.courses.values_mut().for_each(|course| course.unseen += passed);
        let mut seen = BTreeSet::new();
        for sign in signs {
            let key = (sign.node, sign.trouble);
            if !sign.is_bad(self.courses.get(&key).is_some_and(|course| course.counts)) {
                continue;
            }
            seen.insert(key);
            if let Some(course) = self.courses.get_mut(&key) {
                course.sign = sign;
                course.seen += passed;
                course.unseen = Duration::ZERO;
                course.counts |= course.seen >= BEGINS_AFTER;
            } else {
                let (seen, unseen) = (Duration::ZERO, Duration::ZERO);
                self.courses.insert(key, Course { sign, since: now, seen, unseen, counts: false });
            }
        }
        self.courses.retain(|key, course| seen.contains(key) || (course.counts && course.unseen < ENDS_AFTER));
    }

    /// Whether a node was in this trouble lately, if only for a moment.
    pub fn watches(&self, node: NodeId, trouble: Trouble) -> bool {
        self.courses.contains_key(&(node, trouble))
    }

    /// The trouble that counts, and since when it was seen.
    pub fn troubles(&self) -> impl Iterator<Item = (&Sign, Mono)> {
        self.courses.values().filter(|course| course.counts).map(|course| (&course.sign, course.since))
    }

    /// The nodes in whose place others had better lead, in a cluster of `nodes` of which these are alive: those that do not reach
    /// everybody, if somebody does, and those that are slow, as long as all of them together are a minority.
    pub fn impaired(&self, alive: &BTreeSet<NodeId>, nodes: usize) -> BTreeSet<NodeId> {
        let troubles = self.troubles().map(|(sign, _)| sign);
        let (cut, slow): (Vec<&Sign>, Vec<&Sign>) =
            troubles.partition(|sign| matches!(sign.trouble, Trouble::CutFrom(_)));
        let mut impaired: BTreeSet<NodeId> = cut.into_iter().map(|sign| sign.node).collect();
        if alive.is_subset(&impaired) {
            impaired.clear();
        }
        let minority = nodes.saturating_sub(1) / 2;
        for sign in slow {
            if impaired.len() < minority {
                impaired.insert(sign.node);
            }
        }
        impaired
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster::health::Measured;
    use stdx::Rng;

    const LOOK: Duration = Duration::from_millis(100);
    const NOBODY: [u64; 0] = [];

    fn slow(node: u64, us: u64) -> Sign {
        let measured = Some(Measured { us, bound_us: 50_000 });
        Sign { node: NodeId(node), trouble: Trouble::SlowDisk, measured, by: vec![NodeId(node)] }
    }

    fn cut(node: u64, from: u64) -> Sign {
        Sign { node: NodeId(node), trouble: Trouble::CutFrom(NodeId(from)), measured: None, by: vec![NodeId(2)] }
    }

    /// Shows the same signs for a while, and returns who is impaired then, of so many nodes.
    fn after(judge: &mut Judge, signs: &[Sign], seconds: u32, nodes: u64) -> Vec<u64> {
        (0..seconds * 10).for_each(|_| judge.look(signs.to_vec(), LOOK, Mono(1)));
        judge.impaired(&(1..=nodes).map(NodeId).collect(), nodes as usize).iter().map(|id| id.0).collect()
    }

    #[test]
    fn trouble_must_last_and_so_must_its_end() {
        let mut judge = Judge::default();
        for _ in 0..5 {
            assert_eq!(after(&mut judge, &[slow(1, 90_000)], 2, 3), NOBODY);
            assert_eq!(after(&mut judge, &[slow(1, 40_000)], 1, 3), NOBODY, "a break");
        }
        assert_eq!(after(&mut judge, &[slow(1, 90_000)], 4, 3), [1]);
        assert_eq!(after(&mut judge, &[slow(1, 40_000)], 60, 3), [1], "not twice as good as the bound");
        for _ in 0..5 {
            assert_eq!(after(&mut judge, &[slow(1, 1_000)], 9, 3), [1]);
            assert_eq!(after(&mut judge, &[slow(1, 40_000)], 1, 3), [1], "again");
        }
        assert_eq!(after(&mut judge, &[slow(1, 1_000)], 11, 3), NOBODY);
    }

    #[test]
    fn a_node_that_reaches_everybody_is_preferred() {
        let mut judge = Judge::default();
        assert_eq!(after(&mut judge, &[cut(1, 3), cut(3, 1)], 4, 3), [1, 3]);
        assert_eq!(after(&mut judge, &[cut(1, 3), cut(3, 1), slow(2, 90_000)], 4, 3), [1, 3], "though it is slow");
        assert_eq!(after(&mut judge, &[cut(1, 3), cut(3, 1), cut(2, 1)], 4, 3), [2], "nobody does, and one is slow");
    }

    /// Whatever is seen, some node is as good as any, and slowness alone never concerns half of the nodes.
    #[test]
    fn somebody_may_always_lead() {
        let mut rng = Rng::new(3);
        for _ in 0..100 {
            let nodes = rng.range(1, 8);
            let mut judge = Judge::default();
            for _ in 0..3 {
                let mut node = || 1 + rng.below(nodes);
                let mut signs: Vec<Sign> = (0..nodes).map(|_| slow(node(), 90_000)).collect();
                let slow_only = after(&mut judge, &signs, 4, nodes);
                assert!(2 * slow_only.len() < nodes as usize, "{nodes} nodes: {slow_only:?}");
                signs.extend((0..2).map(|_| cut(node(), nodes + 1)));
                assert!(after(&mut judge, &signs, 4, nodes).len() < nodes as usize);
                assert_eq!(after(&mut judge, &[], 11, nodes), NOBODY);
            }
        }
    }
}
