//! The steps of a run, from the checks to the deletion of its keys.

use crate::client::Cluster;
use crate::control::Control;
use crate::error::Error;
use crate::keys::Keys;
use crate::link::Dialer;
use crate::plan::Plan;
use crate::report::{Cleanup, Report};
use crate::target::Target;
use crate::{bulk, measure, preflight};
use futures_util::future::try_join_all;
use std::sync::Arc;

/// How a run has ended.
#[derive(Debug)]
pub struct Outcome {
    /// What was measured, or why nothing was.
    pub report: Result<Report, Error>,
    /// Keys can be left in either case.
    pub cleanup: Cleanup,
}

/// Runs a benchmark on threads of its own, and blocks until its keys are deleted.
#[must_use]
pub fn run(target: &Target, plan: &Plan, control: &Arc<Control>) -> Outcome {
    let outcome = plan.check().map_err(Error::from).and_then(|()| {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        builder.worker_threads(plan.threads as usize).thread_name("bench").enable_all();
        let runtime = builder.build().map_err(Error::Runtime)?;
        let outcome = runtime.block_on(run_and_clean_up(target, plan, control));
        // A name lookup that hangs must not hold up the exit.
        runtime.shutdown_background();
        outcome
    });
    outcome.unwrap_or_else(|error| Outcome { report: Err(error), cleanup: Cleanup::default() })
}

/// Returns an error only while nothing has been written.
async fn run_and_clean_up(target: &Target, plan: &Plan, control: &Arc<Control>) -> Result<Outcome, Error> {
    let (dialer, keys) = (Arc::new(Dialer::new(target, plan.setup_timeout())?), Arc::new(Keys::new(plan)));
    let discovery = target.endpoints.iter().map(|endpoint| preflight::discover(endpoint, &dialer, &keys, plan));
    let clusters = control.unless_interrupted(try_join_all(discovery)).await.ok_or(Error::Interrupted)??;
    let (cluster, others) = clusters.split_first().ok_or(Error::NoEndpoint)?;
    for cluster in clusters.iter().cloned() {
        tokio::spawn(async move { cluster.routes.keep_fresh(&cluster.dialer).await });
    }

    let report = match control.unless_abandoned(prepare(cluster, others, plan, control)).await {
        Some(Ok(())) => measure::measure(cluster, plan, control).await,
        Some(Err(error)) => Err(error),
        None => Err(Error::Interrupted),
    };
    let error = match control.unless_abandoned(bulk::delete(cluster, plan, control)).await {
        Some(deleted) => deleted.err().map(|error| error.message),
        None => Some("interrupted twice".to_owned()),
    };
    let keys_left = keys.written_count();
    let cleanup = Cleanup {
        prefix: keys.prefix().to_owned(),
        keys_left,
        error: error.filter(|_| keys_left > 0),
        timed_out_writes: keys.timed_out_writes(),
    };
    Ok(Outcome { report, cleanup })
}

async fn prepare(cluster: &Arc<Cluster>, others: &[Arc<Cluster>], plan: &Plan, control: &Control) -> Result<(), Error> {
    preflight::probe(cluster, others, plan, control).await?;
    others.iter().for_each(|other| cluster.routes.add_seed(other.routes.endpoint(0)));
    if plan.read_percent > 0 {
        bulk::load(cluster, plan, control).await?;
    }
    Ok(())
}
