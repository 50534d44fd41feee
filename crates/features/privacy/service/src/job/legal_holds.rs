//! Keeps legal holds in force in a restored cluster.
//!
//! A hold names its subject by a keyed pseudonym, and each cluster has its own key. A cluster with holds therefore stores that key
//! with its users, which backups include, and subjects are looked up under every key that came with restored users.

use access::Users;
use cluster::{ClusterMap, Control, ErasureMessage, Feature, LegalHold};
use command::Reply;
use erasure::{Command, Message, Subject};
use host::Node;
use privacy::PseudonymKey;
use std::time::Duration;
use stdx::ShardId;

const UPGRADE_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The holds that block a subject's erasure, with their IDs.
pub fn find<'a>(map: &'a ClusterMap, users: &Users, subject: &Subject) -> Vec<(&'a u64, &'a LegalHold)> {
    let names = privacy::spellings(subject.name.as_bytes());
    let keys = users.hold_keys().map(PseudonymKey);
    let others = keys.flat_map(|key| names.each_ref().map(|name| key.pseudonym(name).to_string()));
    let pseudonyms: Vec<String> = others.chain([subject.pseudonym.clone()]).collect();
    let blocks = |hold: &LegalHold| pseudonyms.contains(&hold.pseudonym) && hold.blocks(subject.namespace.as_deref());
    map.privacy.holds.iter().filter(|(_, hold)| blocks(hold)).collect()
}

/// Stores this cluster's key with its users. `None` if the system shard has not confirmed that.
pub async fn store_key(node: &Node) -> Option<()> {
    let message = Message::Ledger(Command::PseudonymKey(host::keys::random().ok()?)).encode();
    let answer = node.ask_leader(ShardId::SYSTEM, Control::Erasure(ErasureMessage(message))).await;
    let Ok(Reply::Bulk(json)) = answer else { return None };
    node.add_hold_key(serde_json::from_slice(&json).ok()?).await
}

/// Stores the key for holds from before the upgrade to a cluster version that allows it.
pub async fn store_key_after_upgrade(node: &Node) {
    loop {
        let map = node.shared.table().map.clone();
        let is_due = map.cluster_version.allows(Feature::HoldKeys) && !map.privacy.holds.is_empty();
        if is_due && (node.gateway.users.get().hold_keys().next().is_some() || store_key(node).await.is_some()) {
            return;
        }
        tokio::time::sleep(UPGRADE_POLL_INTERVAL).await;
    }
}
