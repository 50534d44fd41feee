//! Levels of the cluster (`cluster::Level`) as this node sees them: which it knows, which its data directory notes, and
//! with whom it speaks.

use crate::datadir::note_level;
use crate::error::StartError;
use crate::link::LinkError;
use crate::mailbox::Wakes;
use crate::node::Node;
use cluster::{Level, Order};
use protocol::peer::Hello;

use std::sync::Arc;
use std::time::Duration;

/// How often a node looks whether the cluster waits for its promise.
const ACKNOWLEDGE_INTERVAL: Duration = Duration::from_secs(1);

impl Node {
    /// Whether a node knows what is written and said in this cluster.
    ///
    /// # Errors
    /// What is wrong, for the log.
    pub fn check_peer_version(&self, theirs: &Hello) -> Result<(), LinkError> {
        // Whoever is let in has to know what the cluster is rising to, too.
        let applies = theirs.applies.is_some();
        let level = if applies { self.standing().level } else { self.shared.table().map.level };
        if theirs.knows >= level {
            Ok(())
        } else {
            Err(LinkError::Outdated { node: theirs.node, knows: theirs.knows, level })
        }
    }

    /// Notes a level for good, before anything of it is used here. Returns whether that is done.
    pub fn persist_version(&self, level: Level) -> bool {
        let knows = self.config.knows;
        if level > knows {
            self.fail(StartError::Outdated { level, knows }.to_string());
            return false;
        }
        // A gateway has no data directory. Its release is checked each time it joins.
        if self.config.is_gateway() {
            return true;
        }
        let noted = note_level(&self.config.data_dir, level);
        if let Err(error) = &noted {
            tracing::warn!(%error, %level, "the level of the cluster could not be noted; it is tried again");
        }
        noted.is_ok()
    }

    /// The level that the cluster waits for this node to promise, if it can.
    fn owed_level(&self) -> Option<Level> {
        self.shared.table().map.owed_level(self.id.0, self.config.knows)
    }

    /// Promises to know a level from here on. Waits for the disk.
    fn acknowledge_version(&self, level: Level) {
        let is_noted = {
            let _one_at_a_time = self.adopting.lock();
            self.persist_version(level)
        };
        if is_noted {
            let mut wakes = Wakes::default();
            self.send_admin_command(&Order::Promise { node: self.id.0, level }, &mut wakes);
            wakes.finish(&self.peers);
        }
    }
}

/// Promises what the cluster waits for, again and again until the map says so.
pub async fn acknowledge_versions(node: Arc<Node>) {
    loop {
        tokio::time::sleep(ACKNOWLEDGE_INTERVAL).await;
        if let Some(level) = node.owed_level() {
            let node = node.clone();
            // One that fails is made again.
            let _ = tokio::task::spawn_blocking(move || node.acknowledge_version(level)).await;
        }
    }
}
