//! Random choices. Each takes exactly one draw, even from an empty slice.

use stdx::Rng;

/// A random element; `None` if there is none.
pub fn choose<T: Copy>(rng: &mut Rng, from: &[T]) -> Option<T> {
    from.get(rng.below(from.len() as u64) as usize).copied()
}

/// A random element of a slice that is not empty.
pub fn pick<T: Copy>(rng: &mut Rng, from: &[T]) -> T {
    choose(rng, from).expect("there is something to pick from")
}
