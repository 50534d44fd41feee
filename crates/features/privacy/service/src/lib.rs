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
use host::layers::Layers;
use routes::{erasures, export, policy, reach, report, tags};
use std::sync::Arc;

/// Starts the feature, and registers what it adds to the admin port. Needs the runtime's context.
/// The node takes part in purges for as long as the result exists.
pub fn start(node: &Arc<Node>, layers: &Layers, routes: &mut Routes) -> Arc<Purging> {
    let mut add = routes.with(node);
    add.json(GetPrivacyPolicy, async |node, it| Ok(policy::get(&node, &it.scope())));
    add.json(GetPrivacyReport, async |node, it| report::report(&node, &it.scope()).await);
    add.json(AddPrivacyRule, async |node, it| policy::add_rule(&node, &it.scope(), it.parse()?).await);
    add.empty(RemovePrivacyRule, async |node, it| policy::remove_rule(&node, &it.scope(), &it.name).await);
    add.json(SetRetention, async |node, it| policy::set_retention(&node, &it.scope(), it.parse()?).await);
    add.empty(RemoveRetention, async |node, it| policy::remove_retention(&node, &it.scope(), &it.name).await);
    add.json(AddLegalHold, async |node, it| policy::add_hold(&node, &it.scope(), it.parse()?).await);
    add.empty(RemoveLegalHold, async |node, it| policy::remove_hold(&node, &it.scope(), &it.name).await);
    add.json(TagKey, async |node, it| tags::tag(&node, &it.scope(), it.parse()?).await);
    add.json(FindSubject, async |node, it| export::listing(&node, &it.scope(), it.parse()?).await);
    add.json(ExportSubject, async |node, it| export::page(&node, &it.scope(), it.parse()?).await);
    add.json(EraseSubjects, async |node, it| erasures::erase(&node, &it.scope(), it.parse()?).await);
    add.json(QueryErasures, async |node, it| erasures::query(&node, &it.scope(), it.parse()?).await);
    add.json(PreviewErasure, async |node, it| reach::of_erasure(&node, &it.scope(), it.parse()?).await);
    add.json(PreviewPrivacyRule, async |node, it| reach::of_rule(&node, &it.scope(), it.parse()?).await);
    add.json(PreviewRetention, async |node, it| reach::of_retention(&node, &it.scope(), it.parse()?).await);
    add.json(PreviewNamespaceLoss, async |node, it| reach::of_namespace(&node, &it.scope(), &it.name).await);
    job::start(node, layers)
}
