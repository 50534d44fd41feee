//! Consul's blocking queries, and how long a registration takes to reach all queries for its service.

use crate::http1::Connection;
use crate::measure::Measured;
use crate::{Outcome, Run};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

const QUERY: &str = "/v1/health/service/watched";
/// Time for the server to take in all queries before the next change.
const PAUSE: Duration = Duration::from_millis(500);
/// How long a change may take to arrive.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Changes a service again and again. Each response to a blocking query counts, from the moment at which its change was sent.
pub async fn run(run: &Run) -> Outcome<serde_json::Value> {
    let mut writer = Connection::open(run.target.port(0)).await?;
    register(&mut writer, 0).await?;
    let mut readers = Vec::new();
    for number in 0..run.clients {
        let mut reader = Connection::open(run.target.port(number)).await?;
        reader.send("GET", QUERY.as_bytes(), b"", b"").await?;
        reader.receive().await?;
        readers.push(reader);
    }
    let measured = Measured::start(run);
    let mut round = 0;
    while Instant::now() < measured.until {
        round += 1;
        readers = change(&mut writer, readers, round, measured).await?;
    }
    Ok(measured.result())
}

/// Blocks all readers, makes one change, and returns the readers once each has seen it.
async fn change(
    writer: &mut Connection,
    mut readers: Vec<Connection>,
    round: u64,
    measured: &'static Measured,
) -> Outcome<Vec<Connection>> {
    for reader in &mut readers {
        block(reader).await?;
    }
    tokio::time::sleep(PAUSE).await;
    let began = Instant::now();
    let mut waiting = JoinSet::new();
    for mut reader in readers {
        waiting.spawn_local(async move {
            wait_for(&mut reader, &tag(round)).await?;
            measured.count(began);
            Outcome::Ok(reader)
        });
    }
    register(writer, round).await?;
    let done = tokio::time::timeout(TIMEOUT, waiting.join_all()).await;
    done.map_err(|_| "some blocking queries never saw a change")?.into_iter().collect()
}

async fn block(reader: &mut Connection) -> Outcome {
    let path = format!("{QUERY}?index={}", reader.index);
    reader.send("GET", path.as_bytes(), b"", b"").await
}

/// A blocking query may return early, so the reader asks again until the response has the tag.
async fn wait_for(reader: &mut Connection, tag: &str) -> Outcome {
    loop {
        reader.receive().await?;
        if reader.contains(tag) {
            return Ok(());
        }
        block(reader).await?;
    }
}

async fn register(writer: &mut Connection, round: u64) -> Outcome {
    let service = format!(r#"{{"Service":"watched","Port":80,"Tags":[{}]}}"#, tag(round));
    let body = format!(r#"{{"Node":"watched","Address":"127.0.0.1","Service":{service}}}"#);
    writer.send("PUT", b"/v1/catalog/register", b"", body.as_bytes()).await?;
    writer.receive().await
}

/// The round's tag, as JSON.
fn tag(round: u64) -> String {
    format!("\"round-{round}\"")
}
