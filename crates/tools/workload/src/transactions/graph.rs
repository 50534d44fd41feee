//! A directed graph, and the search for a cycle in it.

use std::collections::{BTreeMap, VecDeque};

/// The edges from each node, with the reason for each.
pub(super) struct Graph(Vec<Vec<(usize, &'static str)>>);

impl Graph {
    pub fn new(nodes: usize) -> Graph {
        Graph(vec![Vec::new(); nodes])
    }

    pub fn add_node(&mut self) -> usize {
        self.0.push(Vec::new());
        self.0.len() - 1
    }

    pub fn add_edge(&mut self, from: usize, to: usize, reason: &'static str) {
        self.0[from].extend((from != to).then_some((to, reason)));
    }

    /// The nodes of a short cycle, each with the reason why it precedes the next.
    pub fn cycle(&self) -> Option<Vec<(usize, &'static str)>> {
        let start = self.node_on_cycle()?;
        let (mut reached_from, mut queue) = (BTreeMap::new(), VecDeque::from([start]));
        while let Some(from) = queue.pop_front().filter(|_| !reached_from.contains_key(&start)) {
            for (to, reason) in &self.0[from] {
                reached_from.entry(*to).or_insert_with(|| {
                    queue.push_back(*to);
                    (from, *reason)
                });
            }
        }
        let mut cycle = Vec::from_iter(std::iter::successors(Some(reached_from[&start]), |(node, _)| {
            (*node != start).then(|| reached_from[node])
        }));
        cycle.reverse();
        Some(cycle)
    }

    /// A depth-first search, which ends at the first edge back into its path.
    fn node_on_cycle(&self) -> Option<usize> {
        let (mut followed, mut is_on_path) = (vec![0; self.0.len()], vec![false; self.0.len()]);
        for root in 0..self.0.len() {
            let mut path = vec![root];
            while let Some(&node) = path.last() {
                let next = self.0[node].get(followed[node]);
                (is_on_path[node], followed[node]) = (next.is_some(), followed[node] + 1);
                match next {
                    Some((to, _)) if is_on_path[*to] => return Some(*to),
                    Some((to, _)) => path.push(*to),
                    None => drop(path.pop()),
                }
            }
        }
        None
    }
}
