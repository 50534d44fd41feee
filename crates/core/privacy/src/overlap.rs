//! Decides whether two patterns share a key, by searching the product of their automata.

use std::collections::BTreeSet;

/// One part of a key.
#[derive(Clone, Copy)]
pub(crate) enum Step {
    Byte(u8),
    /// One byte of a class.
    One(fn(u8) -> bool),
    /// One or more bytes of a class.
    Many(fn(u8) -> bool),
    /// One or more bytes other than this one.
    Until(Option<u8>),
}

impl Step {
    fn takes(self, byte: u8) -> bool {
        match self {
            Step::Byte(own) => own == byte,
            Step::One(fits) | Step::Many(fits) => fits(byte),
            Step::Until(delimiter) => delimiter != Some(byte),
        }
    }
}

/// Accepts the keys of a pattern. A state counts the steps that have begun.
pub(crate) struct Automaton {
    pub steps: Vec<Step>,
    /// Whether anything may follow the last step.
    pub is_open: bool,
}

impl Automaton {
    pub fn overlaps(&self, other: &Automaton) -> bool {
        let (mut seen, mut pending) = (BTreeSet::from([(0, 0)]), vec![(0, 0)]);
        while let Some((own, theirs)) = pending.pop() {
            if own == self.steps.len() && theirs == other.steps.len() {
                return true;
            }
            for byte in 0..=u8::MAX {
                let pairs = self.after(own, byte).flat_map(|a| other.after(theirs, byte).map(move |b| (a, b)));
                pending.extend(pairs.filter(|pair| seen.insert(*pair)));
            }
        }
        false
    }

    fn after(&self, state: usize, byte: u8) -> impl Iterator<Item = usize> {
        let advances = self.steps.get(state).is_some_and(|step| step.takes(byte));
        let current = state.checked_sub(1).map(|at| self.steps[at]);
        let repeats = current.is_some_and(|step| matches!(step, Step::Many(_) | Step::Until(_)) && step.takes(byte));
        let stays = repeats || (self.is_open && state == self.steps.len());
        advances.then_some(state + 1).into_iter().chain(stays.then_some(state))
    }
}
