//! What a shard needs from its worker during one step.

use crate::io::StateOutput;
use stdx::{Mono, Rng, WallMs};

/// The clocks at the start of a step, the worker's randomness, and the effects so far.
pub(crate) struct Context<'a, R> {
    pub now: Mono,
    pub wall: WallMs,
    pub rng: &'a mut Rng,
    pub out: &'a mut Vec<StateOutput<R>>,
}
