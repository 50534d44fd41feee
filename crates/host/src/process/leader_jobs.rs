//! Jobs that one node runs for the cluster: the leader of a shard.
//!
//! Leadership only avoids wasted work. A deposed leader learns of it late, so every step of a job must be safe on several nodes at once.

use super::membership::Membership;
use cluster::ClusterMap;
use std::time::Duration;
use stdx::ShardId;
use tokio::time::sleep;

/// How often leadership is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

impl Membership {
    /// Whether this node runs a shard's jobs. A leader does so once it has compared its clock with others.
    #[must_use]
    pub(crate) fn runs_jobs_of(&self, shard: ShardId) -> bool {
        self.shared.table().shards.get(&shard).and_then(|shard| shard.job_leader(self.shared.node))
            == Some(self.shared.node)
    }

    /// Runs a job whenever this node leads the shard that `shard` finds in the cluster map. Never returns.
    ///
    /// The job is dropped, wherever it waits, when the leadership or the shard changes. If it returns, it is started again.
    pub async fn while_leader<F: Future<Output = ()>>(
        &self,
        shard: impl Fn(&ClusterMap) -> Option<ShardId>,
        job: impl Fn() -> F,
    ) {
        let led = || shard(&self.shared.table().map).filter(|shard| self.runs_jobs_of(*shard));
        loop {
            if let Some(first) = led() {
                let deposed = async {
                    while led() == Some(first) {
                        sleep(POLL_INTERVAL).await;
                    }
                };
                tokio::select! {
                    biased;
                    () = deposed => {}
                    () = job() => {}
                }
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}
