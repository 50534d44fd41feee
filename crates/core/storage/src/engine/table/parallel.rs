//! Sharing independent pieces of work among short-lived threads.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::thread;

/// The results of `work` for all items, in their order. The calling thread is one of the `threads`, so 1 starts none.
pub(super) fn map<T: Sync, U: Send>(items: &[T], threads: usize, work: impl Fn(&T) -> U + Sync) -> Vec<U> {
    let next = AtomicUsize::new(0);
    let share = || {
        let indexes = std::iter::repeat_with(|| next.fetch_add(1, Relaxed));
        Vec::from_iter(indexes.map_while(|index| Some((index, work(items.get(index)?)))))
    };
    let mut results = thread::scope(|scope| {
        // If the system refuses a thread, the others do its share.
        let start = |_| thread::Builder::new().name("engine-part".into()).spawn_scoped(scope, share).ok();
        let others = Vec::from_iter((1..threads.min(items.len())).filter_map(start));
        let mut results = share();
        for other in others {
            results.extend(other.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
        }
        results
    });
    results.sort_unstable_by_key(|(index, _)| *index);
    results.into_iter().map(|(_, result)| result).collect()
}
