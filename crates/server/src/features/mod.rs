//! The features that run on the host. Each owns its state, and registers its jobs and its handlers of other nodes' calls in its `start`.
//!
//! Invariant: a feature that needs another is given it here. None finds another through the node.

pub mod alerts;
pub mod backup;
mod certificates;
mod diagnostics;
pub mod export;
pub mod history;
mod keys;
pub mod metering;
pub mod privacy;
pub mod registry;
mod shared_settings;
pub mod standby;

use crate::host::Node;
use crate::layers::Layers;
use std::sync::Arc;
use tokio::sync::watch;

/// The running features of a node.
pub struct Features {
    pub alerts: Arc<alerts::Alerts>,
    pub backups: Arc<backup::Backups>,
    pub diagnostics: Arc<diagnostics::Diagnostics>,
    pub exports: Arc<export::Exports>,
    pub history: Arc<history::History>,
    pub meter: Arc<metering::Meter>,
    pub registries: Arc<registry::Registries>,
    _purging: Arc<privacy::Purging>,
}

impl Features {
    /// Starts them all. `drain` is set when the node begins to shut down. Needs the runtime's context.
    pub fn start(node: &Arc<Node>, layers: &Layers, drain: &watch::Receiver<bool>) -> Features {
        let (backups, meter) = (backup::Backups::start(node), metering::Meter::start(node, layers));
        let alerts = alerts::Alerts::start(node, &backups, &meter, diagnostics::saved_ledger(node));
        shared_settings::start(&backups);
        certificates::start(node);
        keys::start(node);
        standby::start(node);
        Features {
            diagnostics: diagnostics::Diagnostics::start(node, &alerts),
            exports: export::Exports::start(node),
            history: history::History::start(node),
            registries: registry::Registries::start(node, layers, drain),
            _purging: privacy::start(node),
            alerts,
            backups,
            meter,
        }
    }
}
