//! A single-threaded executor. Tasks are polled in the order in which they were woken, so a run is deterministic.

use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, Wake, Waker};

/// Polls in one run. More mean that a task spins without waiting for a request or a timer.
const POLLS_MAX: u32 = 100_000;

type ReadyQueue = Arc<Mutex<VecDeque<u64>>>;

/// The tasks of one simulated process. Dropping it cancels them, as a kill does.
#[derive(Default)]
pub struct Executor {
    tasks: BTreeMap<u64, Task>,
    ready: ReadyQueue,
    spawned: u64,
}

struct Task {
    future: Pin<Box<dyn Future<Output = ()>>>,
    waker: Waker,
    is_client: bool,
}

struct TaskWaker {
    id: u64,
    ready: ReadyQueue,
}

/// Locks a mutex that only the simulator's thread uses.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        lock(&self.ready).push_back(self.id);
    }
}

impl Executor {
    /// Adds a task that may run as long as the process.
    pub fn spawn(&mut self, future: impl Future<Output = ()> + 'static) {
        self.add(Box::pin(future), false);
    }

    /// Adds a task that must finish before the history ends.
    pub fn spawn_client(&mut self, future: impl Future<Output = ()> + 'static) {
        self.add(Box::pin(future), true);
    }

    fn add(&mut self, future: Pin<Box<dyn Future<Output = ()>>>, is_client: bool) {
        self.spawned += 1;
        let waker = Waker::from(Arc::new(TaskWaker { id: self.spawned, ready: self.ready.clone() }));
        waker.wake_by_ref();
        self.tasks.insert(self.spawned, Task { future, waker, is_client });
    }

    /// The clients that have not finished.
    pub fn clients(&self) -> usize {
        self.tasks.values().filter(|task| task.is_client).count()
    }

    /// Polls tasks until all of them wait.
    pub fn run(&mut self) {
        for _ in 0..POLLS_MAX {
            let Some(id) = lock(&self.ready).pop_front() else { return };
            let Some(task) = self.tasks.get_mut(&id) else { continue };
            if task.future.as_mut().poll(&mut Context::from_waker(&task.waker)).is_ready() {
                self.tasks.remove(&id);
            }
        }
        panic!("a layer's task wakes itself without end");
    }
}

/// The output of `future`, unless `limit` completes first. Then `future` is cancelled.
pub async fn until<T>(limit: impl Future<Output = ()>, future: impl Future<Output = T>) -> Option<T> {
    let (mut limit, mut future) = (pin!(limit), pin!(future));
    poll_fn(|cx| match future.as_mut().poll(cx) {
        Poll::Ready(output) => Poll::Ready(Some(output)),
        Poll::Pending => limit.as_mut().poll(cx).map(|()| None),
    })
    .await
}
