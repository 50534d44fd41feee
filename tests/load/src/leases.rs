//! What it takes to keep leases alive. The messages are those of etcd's `rpc.proto`:
//!
//! ```text
//!   LeaseGrantRequest     { int64 TTL = 1; int64 ID = 2; }
//!   LeaseKeepAliveRequest { int64 ID = 1; }     LeaseKeepAliveResponse { int64 TTL = 3; }
//! ```

use crate::etcd::{call, connect};
use crate::stream::Stream;
use crate::wire::{number, number_of};
use crate::{Failure, Measured, finish, spawn};
use bytes::Bytes;
use h2::client::SendRequest;
use std::ops::Range;
use std::rc::Rc;
use std::time::{Duration, Instant};

/// Requests under way on a connection while leases are granted.
const GRANTS_AT_ONCE: usize = 16;
/// Leases that are due within this time are renewed together, as clients of etcd do it.
const TICK: Duration = Duration::from_millis(100);

/// Leases with numbers from 1 on, and how they are kept.
#[derive(Clone, Copy)]
pub struct Plan {
    /// How many there are.
    pub leases: usize,
    /// Connections that share them, with a stream each.
    pub connections: usize,
    /// Seconds that a lease lasts without being renewed.
    pub ttl_s: i64,
    /// From one renewal of a lease to the next.
    pub every: Duration,
}

impl Plan {
    /// The numbers of the leases of a connection.
    fn share(&self, connection: usize) -> Range<usize> {
        1 + self.leases * connection / self.connections..1 + self.leases * (connection + 1) / self.connections
    }
}

/// Grants all leases; gives the connections that are to keep them.
pub async fn grant(plan: Plan, port: impl Fn(usize) -> u16) -> Result<Vec<SendRequest<Bytes>>, Failure> {
    let (mut connections, mut clients) = (Vec::new(), Vec::new());
    for connection in 0..plan.connections {
        let client = connect(port(connection)).await?;
        for first in 0..GRANTS_AT_ONCE {
            let (mut client, own) = (client.clone(), plan.share(connection).skip(first).step_by(GRANTS_AT_ONCE));
            clients.push(spawn(async move {
                for id in own {
                    let mut message = Vec::new();
                    number(&mut message, 1, plan.ttl_s);
                    number(&mut message, 2, id as i64);
                    call(&mut client, "/etcdserverpb.Lease/LeaseGrant", &message).await?;
                }
                Ok(())
            }));
        }
        connections.push(client);
    }
    finish(clients).await?;
    Ok(connections)
}

/// Renews every lease at its time, until the measured time is over. One that has ended is a failure.
pub async fn keep(plan: Plan, connections: Vec<SendRequest<Bytes>>, measured: Rc<Measured>) -> Result<(), Failure> {
    let clients = connections.into_iter().enumerate().map(|(connection, client)| {
        let measured = measured.clone();
        spawn(async move { keep_share(plan, connection, client, &measured).await })
    });
    finish(clients.collect()).await
}

async fn keep_share(
    plan: Plan,
    connection: usize,
    client: SendRequest<Bytes>,
    measured: &Measured,
) -> Result<(), Failure> {
    let (own, ticks) = (plan.share(connection), plan.every.div_duration_f64(TICK).max(1.0) as usize);
    let due = |tick: usize| own.start + own.len() * tick / ticks;
    let mut stream = Stream::open(client, "/etcdserverpb.Lease/LeaseKeepAlive").await?;
    // Connections take turns, as clients that know nothing of each other do.
    let first = tokio::time::Instant::now() + TICK * connection as u32 / plan.connections as u32;
    let mut pace = tokio::time::interval_at(first, TICK);
    for tick in (0..ticks).cycle() {
        pace.tick().await;
        let began = Instant::now();
        if began >= measured.until {
            break;
        }
        for id in due(tick)..due(tick + 1) {
            let mut message = Vec::new();
            number(&mut message, 1, id as i64);
            stream.say(&message)?;
        }
        for id in due(tick)..due(tick + 1) {
            if number_of(&stream.next().await?, 3) == 0 {
                return Err(format!("lease {id} has ended").into());
            }
            measured.count(began);
        }
    }
    Ok(())
}
