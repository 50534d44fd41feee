//! The streams of an HTTP/2 connection, in the connection's own task.
//!
//! ```text
//!   answers ─▶ streams ── frames ──▶ connection ◀──▶ socket
//!                 ▲                       │
//!                 └── streams that begin ─┘
//! ```
//!
//! The two are polled alternately: first every stream that was woken, then the connection, which writes their frames with one
//! call. If each stream had a task, each response would wake the connection, which would write it alone; and an event for many
//! streams would wake many tasks instead of one.
//!
//! Invariant: a part that is woken is polled again before the task sleeps.
//!
//! Not here: long work. It keeps the whole connection waiting, and belongs into a task of its own.

use futures_util::stream::FuturesUnordered;
use hyper::rt::Executor;
use parking_lot::Mutex;
use std::future::{Future, poll_fn};
use std::mem::take;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Wake, Waker};
use tokio::task::coop::unconstrained;
use tokio_stream::Stream as _;

/// The rounds of polling before the task yields to the thread's other tasks.
const ROUNDS_MAX: usize = 8;

/// The two parts, as indexes.
const STREAMS: usize = 0;
const CONNECTION: usize = 1;

type Running = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The executor to which hyper hands new streams. Each stream holds a clone, so it must not own them.
#[derive(Clone)]
pub struct Begun(Weak<Mutex<Vec<Running>>>);

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for Begun {
    fn execute(&self, stream: F) {
        let Some(begun) = self.0.upgrade() else { return };
        // tokio's cooperative budget limits how much a task takes from channels before it yields. All streams would share that
        // budget, and leave none for the connection's writes.
        begun.lock().push(Box::pin(unconstrained(stream)));
    }
}

/// Which parts were woken.
#[derive(Default)]
struct Woken {
    parts: [bool; 2],
    /// The task of both, while it sleeps.
    task: Option<Waker>,
}

/// Wakes one of the two.
struct PartWaker {
    part: usize,
    woken: Arc<Mutex<Woken>>,
}

impl Wake for PartWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let mut woken = self.woken.lock();
        woken.parts[self.part] = true;
        let task = woken.task.take();
        drop(woken);
        if let Some(task) = task {
            task.wake();
        }
    }
}

/// The streams of one connection that are under way.
pub struct Streams {
    begun: Arc<Mutex<Vec<Running>>>,
    running: FuturesUnordered<Running>,
    woken: Arc<Mutex<Woken>>,
    wakers: [Waker; 2],
}

impl Default for Streams {
    fn default() -> Streams {
        let woken = Arc::<Mutex<Woken>>::default();
        let wakers = [STREAMS, CONNECTION].map(|part| Waker::from(Arc::new(PartWaker { part, woken: woken.clone() })));
        Streams { begun: Arc::default(), running: FuturesUnordered::new(), woken, wakers }
    }
}

impl Streams {
    /// The executor for the connection's new streams.
    pub fn begun(&self) -> Begun {
        Begun(Arc::downgrade(&self.begun))
    }

    /// Serves a connection and its streams until it ends. The caller may give up, and call this again.
    pub async fn serve<C: Future>(&mut self, mut connection: Pin<&mut C>) -> C::Output {
        self.wakers[CONNECTION].wake_by_ref();
        poll_fn(|cx| self.poll(connection.as_mut(), cx)).await
    }

    fn poll<C: Future>(&mut self, mut connection: Pin<&mut C>, cx: &mut Context<'_>) -> Poll<C::Output> {
        for _ in 0..ROUNDS_MAX {
            if self.is_due(STREAMS) {
                let mut cx = Context::from_waker(&self.wakers[STREAMS]);
                while let Poll::Ready(Some(())) = Pin::new(&mut self.running).poll_next(&mut cx) {}
            }
            if self.is_due(CONNECTION) {
                let mut cx = Context::from_waker(&self.wakers[CONNECTION]);
                if let Poll::Ready(ended) = connection.as_mut().poll(&mut cx) {
                    return Poll::Ready(ended);
                }
            }
            let begun = take(&mut *self.begun.lock());
            if !begun.is_empty() {
                self.running.extend(begun);
                self.wakers[STREAMS].wake_by_ref();
            }
            let mut woken = self.woken.lock();
            if woken.parts == [false; 2] {
                woken.task = Some(cx.waker().clone());
                return Poll::Pending;
            }
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    /// Whether a part was woken since it was last polled.
    fn is_due(&self, part: usize) -> bool {
        take(&mut self.woken.lock().parts[part])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::{Cell, RefCell};
    use std::pin::pin;
    use tokio::runtime::Builder;
    use tokio::sync::{Notify, mpsc};

    #[test]
    fn what_streams_say_together_is_written_at_once() {
        let mut streams = Streams::default();
        let begun = streams.begun();
        let (go, said) = (Arc::new(Notify::new()), Arc::new(Mutex::new(0)));
        let to_write = Arc::new(Mutex::new(None::<Waker>));
        let written = RefCell::new(Vec::new());
        let mut connection = pin!(poll_fn(|cx| {
            if to_write.lock().replace(cx.waker().clone()).is_none() {
                for _ in 0..3 {
                    let (go, said, to_write) = (go.clone(), said.clone(), to_write.clone());
                    begun.execute(async move {
                        go.notified().await;
                        *said.lock() += 1;
                        to_write.lock().as_ref().unwrap().wake_by_ref();
                    });
                }
            }
            written.borrow_mut().push(*said.lock());
            if *said.lock() == 3 { Poll::Ready("ended") } else { Poll::Pending }
        }));
        let mut served = pin!(streams.serve(connection.as_mut()));
        let mut cx = Context::from_waker(Waker::noop());
        assert_eq!(served.as_mut().poll(&mut cx), Poll::Pending);
        go.notify_waiters();
        assert_eq!(served.as_mut().poll(&mut cx), Poll::Ready("ended"));
        assert_eq!(*written.borrow(), [0, 3]);
    }

    #[test]
    fn all_streams_have_their_turn_however_many_go_on() {
        const MANY: usize = 1000;
        let mut streams = Streams::default();
        let (begun, said) = (streams.begun(), Arc::new(Mutex::new(0_usize)));
        let mut connection = pin!(poll_fn(|cx| {
            let so_far = *said.lock();
            if so_far > 0 {
                return Poll::Ready(so_far);
            }
            for _ in 0..MANY {
                let (send, mut receive) = mpsc::channel(1);
                send.try_send(()).unwrap();
                let said = said.clone();
                begun.execute(async move {
                    receive.recv().await;
                    *said.lock() += 1;
                });
            }
            cx.waker().wake_by_ref();
            Poll::Pending
        }));
        // Only a task of tokio's has to rest.
        let runtime = Builder::new_current_thread().build().unwrap();
        assert_eq!(runtime.block_on(streams.serve(connection.as_mut())), MANY);
    }

    #[test]
    fn what_begins_while_the_connection_ends_is_dropped_with_it() {
        let held = Arc::new(());
        let mut streams = Streams::default();
        let (begun, holds) = (streams.begun(), held.clone());
        let mut connection = pin!(async move {
            // Streams of hyper's hold the place where they are put.
            let stream = (holds, begun.clone());
            begun.execute(async move { drop(stream) });
        });
        {
            let served = pin!(streams.serve(connection.as_mut()));
            assert!(served.poll(&mut Context::from_waker(Waker::noop())).is_ready());
        }
        drop(streams);
        assert_eq!(Arc::strong_count(&held), 1);
    }

    #[test]
    fn a_connection_that_never_rests_leaves_others_their_turn() {
        let turns = Cell::new(0);
        let mut connection = pin!(poll_fn(|cx| {
            turns.set(turns.get() + 1);
            cx.waker().wake_by_ref();
            Poll::<()>::Pending
        }));
        let mut streams = Streams::default();
        let served = pin!(streams.serve(connection.as_mut()));
        assert!(served.poll(&mut Context::from_waker(Waker::noop())).is_pending());
        assert_eq!(turns.get(), ROUNDS_MAX);
    }
}
