//! The `[outbound]` table.

use super::error::Report;
use super::typed::Typed;
use remote::proxy::{Exception, Proxy};

pub(super) fn read(typed: &Typed<'_>, report: &mut Report) -> Option<Proxy> {
    let exceptions = typed.list("outbound.no_proxy").iter().filter_map(|entry| Exception::parse(entry)).collect();
    Proxy::parse(&typed.text("outbound.proxy"), exceptions).unwrap_or_else(|why| {
        report.error(&typed.origin("outbound.proxy"), format!("`outbound.proxy` {why}"), "write http://HOST:PORT");
        None
    })
}
