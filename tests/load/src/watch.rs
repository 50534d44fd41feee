//! Watchers, and how long a put takes to reach everybody who watches its key. The messages are those of etcd's `rpc.proto`:
//!
//! ```text
//!   WatchRequest  { WatchCreateRequest create_request = 1; }     WatchCreateRequest { bytes key = 1; }
//!   WatchResponse { repeated Event events = 11; }                Event { KeyValue kv = 2; }     KeyValue { bytes value = 5; }
//! ```

use crate::etcd::{PUT, call, connect, put};
use crate::keys::Keys;
use crate::stream::Stream;
use crate::wire::{all, bytes};
use crate::{Failure, Measured};
use std::cell::RefCell;
use std::rc::Rc;
use std::time::{Duration, Instant};

const KEY: &str = "watched";
/// The first bytes of a value are its put's number.
const DIGITS: usize = 12;
/// How long the last events may take.
const PATIENCE: Duration = Duration::from_secs(30);

/// When each put was sent.
type Puts = Rc<RefCell<Vec<Instant>>>;

/// How much is watched.
#[derive(Clone, Copy)]
pub struct Plan {
    /// How many watchers there are.
    pub watchers: usize,
    /// Streams that they share.
    pub streams: usize,
    /// Connections that the streams share.
    pub connections: usize,
}

/// Streams with their watchers, once all of these are there; `key` gives what each watches.
async fn open(port: u16, plan: Plan, key: impl Fn(usize) -> String) -> Result<Vec<(Stream, usize)>, Failure> {
    let (mut connections, mut streams) = (Vec::new(), Vec::new());
    for _ in 0..plan.connections {
        connections.push(connect(port).await?);
    }
    for number in 0..plan.streams {
        let own = plan.watchers * number / plan.streams..plan.watchers * (number + 1) / plan.streams;
        let mut stream =
            Stream::open(connections[number % connections.len()].clone(), "/etcdserverpb.Watch/Watch").await?;
        for watcher in own.clone() {
            let (mut create, mut message) = (Vec::new(), Vec::new());
            bytes(&mut create, 1, key(watcher).as_bytes());
            bytes(&mut message, 1, &create);
            stream.say(&message)?;
        }
        for _ in own.clone() {
            stream.next().await?;
        }
        streams.push((stream, own.len()));
    }
    Ok(streams)
}

/// Watchers of keys that nobody writes, for as long as `until` takes; `there` is called when all are there.
pub async fn idle(port: u16, plan: Plan, there: impl FnOnce(), until: impl Future) -> Result<(), Failure> {
    let streams = open(port, plan, |watcher| format!("{KEY}/{watcher}")).await?;
    there();
    until.await;
    drop(streams);
    Ok(())
}

/// Puts with this pause between them until the measured time is over; each event counts.
pub async fn run(
    port: u16,
    plan: Plan,
    pause: Duration,
    mut keys: Keys,
    measured: impl FnOnce() -> Rc<Measured>,
) -> Result<Rc<Measured>, Failure> {
    let puts = Puts::default();
    let streams = open(port, plan, |_| KEY.to_owned()).await?;
    let measured = measured();
    let listening: Vec<_> = streams
        .into_iter()
        .map(|(stream, watchers)| {
            let (puts, measured) = (puts.clone(), measured.clone());
            crate::spawn(async move { listen(stream, watchers, &puts, &measured).await })
        })
        .collect();
    let mut client = connect(port).await?;
    let mut pace = tokio::time::interval(pause);
    loop {
        let began = pace.tick().await.into_std();
        let is_last = began >= measured.until;
        let text = if is_last { "last".to_owned() } else { format!("{:0DIGITS$}", puts.borrow().len()) };
        let mut value = keys.value();
        value.splice(..DIGITS.min(value.len()), text.into_bytes());
        puts.borrow_mut().push(Instant::now());
        call(&mut client, PUT, &put(KEY, &value)).await?;
        if is_last {
            break;
        }
    }
    for stream in listening {
        tokio::time::timeout(PATIENCE, stream).await.map_err(|_| "some events never came")???;
    }
    Ok(measured)
}

/// Counts events until each watcher has seen the last put.
async fn listen(mut stream: Stream, watchers: usize, puts: &Puts, measured: &Measured) -> Result<(), Failure> {
    let mut done = 0;
    while done < watchers {
        let message = stream.next().await?;
        let values = all(&message, 11).flat_map(|event| all(event, 2)).flat_map(|kv| all(kv, 5));
        for value in values {
            if value.starts_with(b"last") {
                done += 1;
                continue;
            }
            let number: usize = std::str::from_utf8(value.get(..DIGITS).unwrap_or_default())?.parse()?;
            let sent = *puts.borrow().get(number).ok_or("an event of a put that was never sent")?;
            measured.count(sent);
        }
    }
    Ok(())
}
