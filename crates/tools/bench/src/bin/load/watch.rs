//! etcd watchers, and how long a put takes to reach all watchers of its key. All connections go to the first port.

use crate::grpc::{Stream, connect};
use crate::kv::{PUT, put};
use crate::measure::Measured;
use crate::{EtcdRun, Outcome, share};
use bench::frame;
use clap::Args;
use etcd::etcdserverpb::watch_request::RequestUnion;
use etcd::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use std::time::{Duration, Instant};

const KEY: &str = "watched";
/// The first bytes of a value are its put's number.
const DIGITS: usize = 12;
/// The start of the last put's value.
const LAST: &str = "last";
/// How long the last events may take.
const TIMEOUT: Duration = Duration::from_secs(30);

/// When each put was sent.
type Puts = Rc<RefCell<Vec<Instant>>>;

#[derive(Args)]
pub struct Watch {
    #[command(flatten)]
    etcd: EtcdRun,
    /// Streams that the watchers share; 0: one for each connection
    #[arg(long, default_value_t = 0)]
    streams: usize,
    /// Puts in a second
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..))]
    puts: u32,
}

/// Creates watchers of keys that are never written, prints a line, and keeps them until the input ends.
pub async fn idle(watch: &Watch) -> Outcome<serde_json::Value> {
    let _streams = open(watch, |watcher| format!("{KEY}/{watcher}")).await?;
    let result = serde_json::json!({ "watchers": watch.etcd.run.clients });
    println!("{result}");
    tokio::task::spawn_blocking(|| io::copy(&mut io::stdin(), &mut io::sink())).await??;
    Ok(result)
}

/// Puts at a steady rate until the measured time is over. Each event is a sample.
pub async fn run(watch: &Watch) -> Outcome<serde_json::Value> {
    let (run, puts) = (&watch.etcd.run, Puts::default());
    let streams = open(watch, |_| KEY.to_owned()).await?;
    let measured = Measured::start(run);
    let listeners = streams.into_iter().map(|(stream, watchers)| listen(stream, watchers, puts.clone(), measured));
    let listeners: Vec<_> = listeners.map(tokio::task::spawn_local).collect();
    let (channel, mut keys) = (connect(&run.target, 0).await?, run.target.keys(0));
    let mut pace = tokio::time::interval(Duration::from_secs(1) / watch.puts);
    let mut is_last = false;
    while !is_last {
        is_last = pace.tick().await.into_std() >= measured.until;
        let label = if is_last { LAST.to_owned() } else { format!("{:0DIGITS$}", puts.borrow().len()) };
        let value = [label.as_bytes(), keys.value().get(DIGITS..).unwrap_or_default()].concat();
        puts.borrow_mut().push(Instant::now());
        channel.call(PUT, frame(&put(KEY.as_bytes(), &value))).await?;
    }
    for listener in listeners {
        tokio::time::timeout(TIMEOUT, listener).await.map_err(|_| "some events never came")???;
    }
    Ok(measured.result())
}

/// Creates all watchers, each of the key that `key` gives. Returns each stream with its number of watchers.
async fn open(watch: &Watch, key: impl Fn(usize) -> String) -> Outcome<Vec<(Stream, usize)>> {
    let (run, mut channels, mut streams) = (&watch.etcd.run, Vec::new(), Vec::new());
    for _ in 0..watch.etcd.connection_count() {
        channels.push(connect(&run.target, 0).await?);
    }
    let count = if watch.streams == 0 { channels.len() } else { watch.streams };
    for number in 0..count {
        let own = share(run.clients, number, count);
        let mut stream = Stream::open(channels[number % channels.len()].clone(), "/etcdserverpb.Watch/Watch").await?;
        for watcher in own.clone() {
            let create = WatchCreateRequest { key: key(watcher).into(), ..WatchCreateRequest::default() };
            stream.send(&WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) })?;
        }
        for _ in own.clone() {
            stream.receive::<WatchResponse>().await?;
        }
        streams.push((stream, own.len()));
    }
    Ok(streams)
}

/// Counts events until each watcher has seen the last put.
async fn listen(mut stream: Stream, watchers: usize, puts: Puts, measured: &Measured) -> Outcome {
    let mut done = 0;
    while done < watchers {
        for kv in stream.receive::<WatchResponse>().await?.events.into_iter().filter_map(|event| event.kv) {
            if kv.value.starts_with(LAST.as_bytes()) {
                done += 1;
                continue;
            }
            let number: usize = str::from_utf8(kv.value.get(..DIGITS).unwrap_or_default())?.parse()?;
            measured.count(*puts.borrow().get(number).ok_or("an event of a put that was never sent")?);
        }
    }
    Ok(())
}
