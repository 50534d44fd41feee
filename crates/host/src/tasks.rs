//! Every task and thread has a name, and a policy for its panic.
//!
//! | started by | for | a panic |
//! |---|---|---|
//! | [`spawn`], [`spawn_thread`] | one connection, request or step | ends it, and raises an alert |
//! | [`spawn_job`] | background work that can start afresh | restarts it after a pause, and raises an alert |
//! | `Lifecycle::spawn_essential` | a task that the node cannot serve without | stops the node |
//! | `platform::spawn_essential` | the workers' and the engine's threads | ends the process |
//! | [`blocking`] | a task's wait for the disk or a library | continues in that task |
//!
//! Invariant: no other code of the server starts a task or a thread. The gate checks that.

use crate::clock;
use futures_util::FutureExt as _;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use stdx::{Backoff, Mono};
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

/// The pause before a job's restart. It doubles with each panic, until the job has run for the longest pause.
const RESTART_PAUSE_MIN: Duration = Duration::from_secs(1);
const RESTART_PAUSE_MAX: Duration = Duration::from_secs(60);
/// How long a panic keeps its alert firing.
const REPORTED_FOR: Duration = Duration::from_mins(15);

/// The panics of this process by task: their number, and the time of the latest.
static PANICS: Mutex<BTreeMap<&str, (u64, Mono)>> = Mutex::new(BTreeMap::new());

/// A task. It goes on when this is dropped. As a future it yields the task's result, or `None` if that panicked or was aborted.
pub struct Task<T>(JoinHandle<Option<T>>);

impl<T> Future for Task<T> {
    type Output = Option<T>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<T>> {
        Pin::new(&mut self.0).poll(cx).map(|joined| joined.ok().flatten())
    }
}

impl Task<()> {
    /// Ties the task to the result.
    pub fn owned(self) -> OwnedTask {
        OwnedTask(self)
    }
}

/// A task that is aborted when this is dropped.
#[must_use = "the task ends when this is dropped"]
pub struct OwnedTask(Task<()>);

impl OwnedTask {
    /// Aborts the task, and waits until it has released what it holds.
    pub async fn stop(mut self) {
        self.0.0.abort();
        (&mut self.0).await;
    }
}

impl Drop for OwnedTask {
    fn drop(&mut self) {
        self.0.0.abort();
    }
}

/// The panic's message is on standard error. It may quote data, so the event has only the name.
fn note_panic(name: &'static str) {
    tracing::error!(event = "task-failed", task = name, "a task has panicked; this is a bug in Polder");
    let mut panics = PANICS.lock();
    let (count, latest) = panics.entry(name).or_default();
    (*count, *latest) = (*count + 1, clock::now());
}

/// The number of panics since the process started.
pub fn panics() -> u64 {
    PANICS.lock().values().map(|(count, _)| count).sum()
}

/// The tasks that have panicked lately.
pub fn recently_failed() -> Vec<String> {
    let is_recent = |latest: Mono| clock::now().since(latest) < REPORTED_FOR;
    PANICS.lock().iter().filter(|(_, (_, latest))| is_recent(*latest)).map(|(name, _)| (*name).to_owned()).collect()
}

/// Runs `work`. `None` if it has panicked, which raises the alert.
pub fn catching<T>(name: &'static str, work: impl FnOnce() -> T) -> Option<T> {
    catch_unwind(AssertUnwindSafe(work)).map_err(|_| note_panic(name)).ok()
}

/// The same for a future. It is built of combinators, because an async block would hold the future twice.
pub(crate) fn supervised<F: Future>(name: &'static str, work: F) -> impl Future<Output = Option<F::Output>> {
    AssertUnwindSafe(work).catch_unwind().map(move |result| result.map_err(|_| note_panic(name)).ok())
}

/// Starts a task that serves one connection, request or step.
pub fn spawn<F: Future<Output: Send> + Send + 'static>(name: &'static str, work: F) -> Task<F::Output> {
    spawn_on(&Handle::current(), name, work)
}

/// The same from a thread outside the runtime.
pub fn spawn_on<F>(runtime: &Handle, name: &'static str, work: F) -> Task<F::Output>
where
    F: Future<Output: Send> + Send + 'static,
{
    Task(runtime.spawn(supervised(name, work)))
}

/// Starts a job, which runs until it returns. After a panic it is started again, with a new clone of its `state`.
pub fn spawn_job<S, F>(name: &'static str, state: &S, run: impl Fn(S) -> F + Send + 'static) -> Task<()>
where
    S: Clone + Send + 'static,
    F: Future<Output = ()> + Send + 'static,
{
    let state = state.clone();
    spawn(name, async move {
        let mut backoff = Backoff::new(RESTART_PAUSE_MIN, RESTART_PAUSE_MAX);
        loop {
            let began = tokio::time::Instant::now();
            if let Some(job) = catching(name, || run(state.clone()))
                && supervised(name, job).await.is_some()
            {
                return;
            }
            if began.elapsed() >= RESTART_PAUSE_MAX {
                backoff.reset();
            }
            tokio::time::sleep(backoff.next_pause()).await;
        }
    })
}

/// Runs `work` where it may block. It goes on if this future is dropped, and never ends if the runtime shuts down first.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(work).await.map_err(|error| error.try_into_panic()) {
        Ok(result) => result,
        Err(Ok(panic)) => resume_unwind(panic),
        Err(Err(_)) => std::future::pending().await,
    }
}

/// Starts a thread for work that waits for another service, so that a shutdown need not wait for it. The result can be awaited.
///
/// # Errors
/// The thread cannot be started. The future fails if it has panicked.
pub fn spawn_thread<T: Send + 'static, W: FnOnce() -> T + Send + 'static>(
    name: &'static str,
    work: W,
) -> io::Result<impl Future<Output = io::Result<T>> + use<T, W>> {
    let (sender, receiver) = oneshot::channel();
    let run = move || drop(catching(name, work).map(|result| sender.send(result)));
    let started = std::thread::Builder::new().name(name.to_owned()).spawn(run);
    started.map_err(|error| io::Error::other(format!("no thread can be started: {error}")))?;
    Ok(receiver.map(move |result| result.map_err(|_| io::Error::other(format!("the thread '{name}' has failed")))))
}

/// Runs `work` on such a thread, and waits for it.
///
/// # Errors
/// The thread cannot be started, or has panicked.
pub async fn on_thread<T: Send + 'static>(
    name: &'static str,
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    spawn_thread(name, work)?.await
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

    fn has_failed(name: &str) -> bool {
        recently_failed().iter().any(|failed| failed == name)
    }

    #[tokio::test]
    async fn a_panic_ends_only_its_task_or_thread_and_is_reported() {
        assert_eq!(spawn("sound", async { 7 }).await, Some(7));
        assert_eq!(spawn("task", async { panic!("planted") }).await, None::<()>);
        assert_eq!(spawn("waiter", blocking(|| panic!("planted"))).await, None::<()>);
        assert_eq!(on_thread("sound", || 7).await.unwrap(), 7);
        assert!(on_thread::<()>("thread", || panic!("planted")).await.is_err());
        assert_eq!(["sound", "task", "waiter", "thread"].map(has_failed), [false, true, true, true]);
    }

    #[tokio::test]
    async fn a_job_is_restarted_until_it_returns() {
        let runs = Arc::new(AtomicU32::new(0));
        let job = spawn_job("job", &runs, |runs| async move { assert!(runs.fetch_add(1, Relaxed) > 0, "planted") });
        assert_eq!(job.await, Some(()));
        assert_eq!((runs.load(Relaxed), has_failed("job")), (2, true));
    }
}
