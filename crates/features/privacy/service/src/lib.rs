//! Privacy on a running node: the job of erasures, and rules, exports, legal holds and erasures in the admin API.
//!
//! Not here: the rules (`privacy`) and the steps of an erasure (`erasure`).

mod job;
mod routes;

pub use job::{LiveCluster, Purging, job_shard};
pub use routes::{ledger, pseudonym_key};

use api::Operation::*;
use host::Node;
use host::admin::Routes;
use routes::{erasures, export, policy, report, tags};
use std::sync::Arc;

/// Starts the feature, and registers what it adds to the admin port. Needs the runtime's context.
/// The node takes part in purges for as long as the result exists.
pub fn start(node: &Arc<Node>, routes: &mut Routes) -> Arc<Purging> {
    let mut add = routes.with(node);
    add.json(GetPrivacyPolicy, async |node, _| Ok(policy::get(&node)));
    add.json(GetPrivacyReport, async |node, _| report::report(&node).await);
    add.json(AddPrivacyRule, async |node, request| policy::add_rule(&node, request.parse()?).await);
    add.empty(RemovePrivacyRule, async |node, request| policy::remove_rule(&node, &request.name).await);
    add.json(SetRetention, async |node, request| policy::set_retention(&node, request.parse()?).await);
    add.empty(RemoveRetention, async |node, request| policy::remove_retention(&node, &request.name).await);
    add.json(AddLegalHold, async |node, request| policy::add_hold(&node, request.parse()?).await);
    add.empty(RemoveLegalHold, async |node, request| policy::remove_hold(&node, &request.name).await);
    add.json(TagKey, async |node, request| tags::tag(&node, request.parse()?).await);
    add.json(FindSubject, async |node, request| export::listing(&node, request.parse()?).await);
    add.json(ExportSubject, async |node, request| export::page(&node, request.parse()?).await);
    add.json(EraseSubjects, async |node, request| erasures::erase(&node, request.parse()?).await);
    add.json(QueryErasures, async |node, request| erasures::query(&node, request.parse()?).await);
    job::start(node)
}
