//! The `MEMORY` subcommands that describe the node rather than a key.

use super::{number, text};
use crate::context::Context;
use command::{Command, Reply};

pub(crate) fn memory(command: &Command, cx: Context<'_>) -> Reply {
    match command.spec.name {
        "memory|purge" => Reply::OK,
        "memory|malloc-stats" => Reply::Bulk("Stats not supported for the current allocator".into()),
        "memory|doctor" => Reply::Verbatim(*b"txt", doctor(cx).into()),
        _ => stats(cx),
    }
}

/// The memory use of the process. Keys are on disk behind a cache, so Redis's per-key figures are unknown and left out.
fn stats(cx: Context<'_>) -> Reply {
    let usage = cx.gateway.usage();
    Reply::Map(vec![
        (text("peak.allocated"), number(usage.resident_peak)),
        (text("total.allocated"), number(usage.resident)),
        (text("allocator.resident"), number(usage.resident)),
        (text("peak.percentage"), Reply::Double(usage.resident as f64 * 100.0 / usage.resident_peak.max(1) as f64)),
        (text("clients.normal"), number(cx.gateway.clients.buffered_bytes() as u64)),
    ])
}

fn doctor(cx: Context<'_>) -> String {
    /// The share of the machine's memory from which the doctor warns.
    const RESIDENT_PERCENT_MAX: u64 = 75;
    let (usage, total) = (cx.gateway.usage(), cx.gateway.process.memory_total);
    if total > 0 && usage.resident / total.div_ceil(100).max(1) >= RESIDENT_PERCENT_MAX {
        return format!(
            "This node takes {} of the machine's {} bytes. Give it a smaller cache (limits.memory.cache) or a larger machine.\n",
            usage.resident, total
        );
    }
    "Nothing about this node's memory needs attention.\n".to_owned()
}
