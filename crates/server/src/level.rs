//! Levels of the cluster (`cluster::Level`) as this node sees them: which it knows, which its data directory notes, and
//! with whom it speaks.

use crate::datadir::note_level;
use crate::error::StartError;
use crate::mailbox::Wakes;
use crate::node::Node;
use crate::peer::LinkError;
use cluster::{Level, Order};
use protocol::peer::Hello;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// How often a node looks whether the cluster waits for its promise.
const PROMISE_INTERVAL: Duration = Duration::from_secs(1);

/// The level for an empty data directory: that of the cluster, if one of those who answered belongs to it, or else what
/// all of its founders know.
///
/// # Errors
/// When this node, which knows levels up to `knows`, cannot take part in that cluster.
pub fn of_directory(knows: Level, hellos: &BTreeMap<u64, Hello>) -> Result<Level, StartError> {
    let founded = hellos.values().filter(|theirs| theirs.standing.founded);
    match founded.map(|theirs| theirs.standing.level).max() {
        Some(level) if level > knows => Err(StartError::Outdated { level, knows }),
        Some(level) => Ok(level),
        None => Ok(hellos.values().map(|theirs| theirs.knows).fold(knows, Level::min)),
    }
}

impl Node {
    /// Whether a node knows what is written and said in this cluster.
    ///
    /// # Errors
    /// What is wrong, for the log.
    pub fn keeps_up(&self, theirs: &Hello) -> Result<(), LinkError> {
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
    pub fn note_level(&self, level: Level) -> bool {
        let knows = self.config.knows;
        if level > knows {
            self.fail(StartError::Outdated { level, knows }.to_string());
            return false;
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
    fn promise_level(&self, level: Level) {
        let is_noted = {
            let _one_at_a_time = self.adopting.lock();
            self.note_level(level)
        };
        if is_noted {
            let mut wakes = Wakes::default();
            self.suggest(&Order::Promise { node: self.id.0, level }, &mut wakes);
            wakes.finish(&self.peers);
        }
    }
}

/// Promises what the cluster waits for, again and again until the map says so.
pub async fn keep_promises(node: Arc<Node>) {
    loop {
        tokio::time::sleep(PROMISE_INTERVAL).await;
        if let Some(level) = node.owed_level() {
            let node = node.clone();
            // One that fails is made again.
            let _ = tokio::task::spawn_blocking(move || node.promise_level(level)).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stdx::NodeId;

    #[test]
    fn a_directory_is_for_what_the_whole_cluster_knows() {
        let hello = |node: u64, knows: u32, founded: Option<u32>| {
            let mut hello = Hello { knows: Level(knows), ..Hello::new("c".into(), NodeId(node), 1) };
            (hello.standing.founded, hello.standing.level) = (founded.is_some(), Level(founded.unwrap_or(1)));
            (node, hello)
        };
        let level = |hellos: &[(u64, Hello)]| match of_directory(Level(3), &hellos.iter().cloned().collect()) {
            Ok(level) => level.to_string(),
            Err(why) => why.to_string().lines().next().unwrap_or_default().to_owned(),
        };
        assert_eq!(level(&[]), "3", "alone");
        assert_eq!(level(&[hello(1, 4, None), hello(2, 2, None)]), "2", "founders");
        assert_eq!(level(&[hello(1, 4, Some(2)), hello(2, 1, None)]), "2", "a cluster that exists");
        let later = level(&[hello(1, 4, Some(2)), hello(2, 4, Some(4))]);
        assert_eq!(later, "the cluster is at level 4, and this version knows levels up to 3");
    }
}
