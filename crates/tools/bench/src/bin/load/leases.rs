//! Grants etcd leases, and keeps them alive.

use crate::grpc::Stream;
use crate::measure::{Measured, run_all};
use crate::{EtcdRun, Outcome, share};
use bench::{GrpcChannel, frame};
use clap::Args;
use etcd::etcdserverpb::{LeaseGrantRequest, LeaseKeepAliveRequest, LeaseKeepAliveResponse};
use std::ops::Range;
use std::rc::Rc;
use std::time::{Duration, Instant};

/// Requests in flight on a connection while leases are granted.
const GRANTS_IN_FLIGHT: usize = 16;
/// Leases that are due within this time are renewed together, as etcd's clients do.
const TICK: Duration = Duration::from_millis(100);

#[derive(Args)]
pub struct Leases {
    /// `--clients` says how many leases there are
    #[command(flatten)]
    etcd: EtcdRun,
    /// Seconds that a lease lasts without being renewed
    #[arg(long, default_value_t = 60)]
    ttl: i64,
    /// Seconds from one renewal of a lease to the next
    #[arg(long, default_value_t = 20)]
    every: u64,
}

/// Grants all leases and prints a line, then renews them until the measured time is over. An expired lease is a failure.
pub async fn run(leases: &'static Leases) -> Outcome<serde_json::Value> {
    let channels = leases.etcd.connect().await?;
    let grants = channels.iter().enumerate().flat_map(|(connection, channel)| {
        (0..GRANTS_IN_FLIGHT).map(move |first| leases.grant(channel.clone(), connection, first))
    });
    run_all(grants).await?;
    println!("{}", serde_json::json!({ "granted": leases.etcd.run.clients }));
    let measured = Measured::start(&leases.etcd.run);
    let renewals =
        channels.into_iter().zip(0..).map(|(channel, connection)| leases.renew(channel, connection, measured));
    run_all(renewals).await?;
    Ok(measured.result())
}

impl Leases {
    /// The IDs of a connection's leases. IDs start at 1.
    fn ids(&self, connection: usize) -> Range<usize> {
        let own = share(self.etcd.run.clients, connection, self.etcd.connection_count());
        own.start + 1..own.end + 1
    }

    async fn grant(&self, channel: Rc<GrpcChannel>, connection: usize, first: usize) -> Outcome {
        for id in self.ids(connection).skip(first).step_by(GRANTS_IN_FLIGHT) {
            let request = LeaseGrantRequest { ttl: self.ttl, id: id as i64 };
            channel.call("/etcdserverpb.Lease/LeaseGrant", frame(&request)).await?;
        }
        Ok(())
    }

    async fn renew(&self, channel: Rc<GrpcChannel>, connection: usize, measured: &Measured) -> Outcome {
        let (own, ticks) =
            (self.ids(connection), Duration::from_secs(self.every).div_duration_f64(TICK).max(1.0) as usize);
        let mut stream = Stream::open(channel, "/etcdserverpb.Lease/LeaseKeepAlive").await?;
        // Connections are staggered, as independent clients are.
        let first = tokio::time::Instant::now() + TICK * connection as u32 / self.etcd.connection_count() as u32;
        let mut pace = tokio::time::interval_at(first, TICK);
        for tick in (0..ticks).cycle() {
            pace.tick().await;
            let began = Instant::now();
            if began >= measured.until {
                break;
            }
            let due = share(own.len(), tick, ticks).map(|offset| own.start + offset);
            for id in due.clone() {
                stream.send(&LeaseKeepAliveRequest { id: id as i64 })?;
            }
            for id in due {
                if stream.receive::<LeaseKeepAliveResponse>().await?.ttl == 0 {
                    return Err(format!("lease {id} has ended").into());
                }
                measured.count(began);
            }
        }
        Ok(())
    }
}
