//! Name resolution at a bounded cost.
//!
//! The system's resolver blocks a thread and cannot be cancelled. So each name has at most one lookup at a time, and lookups share a
//! fixed number of threads. Names that were slow last time have threads of their own, so they do not delay the others.

use host::tasks;
use parking_lot::Mutex;
use std::io;
use std::net::{IpAddr, ToSocketAddrs as _};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, timeout};

/// How long an answer is used without a new lookup. The system's resolver does not report TTLs.
const FRESH: Duration = Duration::from_secs(2);
/// A lookup that takes longer is slow, and the previous answer is used meanwhile.
const SLOW: Duration = Duration::from_millis(500);
/// How long a lookup waits for a thread.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(10);
/// Threads for names that were fast or are new, and as many for those that were slow.
const THREADS: usize = 16;
/// Names that are remembered; the least used ones are evicted.
const NAMES_MAX: usize = 16_384;
/// Addresses that are kept of one answer.
const ADDRESSES_MAX: usize = 32;

/// At least one address, or why there is none.
pub(super) type Answer = Result<Arc<[IpAddr]>, Arc<str>>;
type Lookup = Arc<dyn Fn(&str) -> io::Result<Vec<IpAddr>> + Send + Sync>;

pub(super) struct Resolver {
    names: quick_cache::sync::Cache<String, Arc<Name>>,
    lookup: Lookup,
    fast_threads: Arc<Semaphore>,
    slow_threads: Arc<Semaphore>,
}

#[derive(Default)]
struct Name {
    answer: watch::Sender<Option<(Instant, Answer)>>,
    state: Mutex<LookupState>,
}

#[derive(Default)]
struct LookupState {
    /// When the pending lookup was asked for.
    pending_since: Option<Instant>,
    was_slow: bool,
    /// The addresses of the latest lookup that found any.
    last_known: Option<Arc<[IpAddr]>>,
}

impl Resolver {
    pub fn system() -> Resolver {
        Resolver::new(Arc::new(|name| Ok((name, 0).to_socket_addrs()?.map(|address| address.ip()).collect())))
    }

    fn new(lookup: Lookup) -> Resolver {
        let threads = || Arc::new(Semaphore::new(THREADS));
        let names = quick_cache::sync::Cache::new(NAMES_MAX);
        Resolver { names, lookup, fast_threads: threads(), slow_threads: threads() }
    }

    /// The addresses of a name. The first lookup of a name may take any time, so the caller sets a deadline.
    pub async fn resolve(&self, text: &str) -> Answer {
        let Ok(name) = self.names.get_or_insert_with(text, || Ok::<_, std::convert::Infallible>(Arc::default()));
        let mut answers = name.answer.subscribe();
        let previous = answers.borrow_and_update().clone();
        if let Some((_, answer)) = previous.as_ref().filter(|(at, _)| at.elapsed() < FRESH) {
            return answer.clone();
        }
        let since = self.start_lookup(text, &name);
        match previous {
            Some((_, Ok(_))) => drop(tokio::time::timeout_at(since + SLOW, answers.changed()).await),
            _ => drop(answers.changed().await),
        }
        let (_, answer) = answers.borrow().clone().expect("there was an answer, or one has arrived");
        answer
    }

    /// As [`Resolver::resolve`], but a name that resolves slowly or not at all keeps the addresses that it had last.
    pub async fn resolve_or_last_known(&self, text: &str) -> Option<Arc<[IpAddr]>> {
        let known = self.names.get(text).and_then(|name| name.state.lock().last_known.clone());
        let Some(known) = known else { return self.resolve(text).await.ok() };
        Some(timeout(SLOW, self.resolve(text)).await.ok().and_then(Result::ok).unwrap_or(known))
    }

    /// Starts a lookup unless one is pending, and returns since when it is.
    fn start_lookup(&self, text: &str, name: &Arc<Name>) -> Instant {
        let mut state = name.state.lock();
        let threads = if state.was_slow { &self.slow_threads } else { &self.fast_threads };
        *state.pending_since.get_or_insert_with(|| {
            tasks::spawn("name-lookup", look_up(text.to_owned(), name.clone(), self.lookup.clone(), threads.clone()));
            Instant::now()
        })
    }
}

async fn look_up(text: String, name: Arc<Name>, lookup: Lookup, threads: Arc<Semaphore>) {
    let Ok(_thread) = timeout(QUEUE_TIMEOUT, threads.acquire()).await else {
        name.state.lock().pending_since = None;
        // This says nothing about the name, so its addresses stay.
        return name.answer.send_modify(|answer| {
            answer.get_or_insert_with(|| (Instant::now(), Err("too many lookups are pending".into())));
        });
    };
    let started = Instant::now();
    let found = tasks::blocking(move || lookup(&text)).await;
    let answer: Answer = match found {
        Ok(ips) if ips.is_empty() => Err("it has no address".into()),
        Ok(ips) => Ok(ips.into_iter().take(ADDRESSES_MAX).collect()),
        Err(error) => Err(error.to_string().into()),
    };
    let mut state = name.state.lock();
    let last_known = answer.clone().ok().or(state.last_known.take());
    *state = LookupState { pending_since: None, was_slow: started.elapsed() > SLOW, last_known };
    name.answer.send_replace(Some((Instant::now(), answer)));
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;
    use std::sync::mpsc;

    const FIRST: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 1));
    const SECOND: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 2));

    /// A resolver whose lookups block until the test sends their answer.
    fn scripted() -> (Resolver, mpsc::Sender<IpAddr>) {
        let (send, answers) = mpsc::channel();
        let answers = Mutex::new(answers);
        (Resolver::new(Arc::new(move |_| Ok(answers.lock().recv().into_iter().collect()))), send)
    }

    #[tokio::test]
    async fn abandoned_requests_for_a_name_share_one_lookup() {
        let (resolver, answer) = scripted();
        (0..100).for_each(|_| assert!(resolver.resolve("web.example").now_or_never().is_none()));
        tokio::task::yield_now().await;
        assert_eq!(resolver.fast_threads.available_permits(), THREADS - 1);
        answer.send(FIRST).unwrap();
        assert_eq!(*resolver.resolve("web.example").await.unwrap(), [FIRST]);
    }

    #[tokio::test]
    async fn the_previous_answer_is_used_until_a_slow_lookup_ends() {
        let (resolver, answer) = scripted();
        answer.send(FIRST).unwrap();
        resolver.resolve("web.example").await.unwrap();
        tokio::time::sleep(FRESH).await;
        assert_eq!(*resolver.resolve("web.example").await.unwrap(), [FIRST]);
        let mut answers = resolver.names.get("web.example").unwrap().answer.subscribe();
        answer.send(SECOND).unwrap();
        answers.changed().await.unwrap();
        assert_eq!(*resolver.resolve("web.example").await.unwrap(), [SECOND]);
    }
}
