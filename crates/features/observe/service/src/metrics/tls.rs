//! Transport security: modes, certificate expiry, reloads and refusals.

use host::Node;
use telemetry::Registry;

/// Adds the modes, and the rest if the node uses TLS.
pub(super) fn collect(node: &Node, metrics: &mut Registry) {
    let mut modes = metrics.gauges("polder_tls_mode", "1 for the modes of tls.clients and tls.peers.");
    for (side, mode) in [("clients", node.config.tls.clients), ("peers", node.config.tls.peers)] {
        modes.set(&[("side", side), ("mode", mode.name())], true);
    }
    let Some(report) = node.transport.report() else { return };
    let help = "When the node's certificate expires, and the first of its trusted CAs.";
    let mut expiry = metrics.gauges("polder_tls_expiry_timestamp_seconds", help);
    expiry.set(&[("certificate", "node")], report.credentials.certificate().expires.0 / 1000);
    if let Some(certificate) = report.credentials.clients_certificate() {
        expiry.set(&[("certificate", "clients")], certificate.expires.0 / 1000);
    }
    if let Some(first) = report.credentials.authorities().iter().map(|authority| authority.expires).min() {
        expiry.set(&[("certificate", "ca")], first.0 / 1000);
    }
    let help = "When the newest certificate that a user has shown this node expires.";
    let mut clients = metrics.gauges("polder_tls_client_expiry_timestamp_seconds", help);
    for (user, (_, expires_ms)) in node.transport.client_certificates() {
        clients.set(&[("user", user.as_str())], expires_ms / 1000);
    }
    metrics.counter("polder_tls_reloads_total", "Reloads of changed TLS files.", report.reloads);
    metrics.gauge("polder_tls_reload_errors", "Changed TLS files that cannot be used.", report.reload_errors.len());
    metrics.counter("polder_tls_handshakes_total", "Completed handshakes on this node's ports.", report.handshakes);
    let help = "Connections without TLS on ports that accept both.";
    metrics.counter("polder_tls_plain_connections_total", help, report.plain_connections);
    let mut refusals = metrics.counters("polder_tls_refusals_total", "Connections refused by a TLS port.");
    for (reason, count) in report.refusals {
        refusals.set(&[("reason", reason)], count);
    }
    let help = "Open connections ended because their certificate expired, was revoked or lost its CA.";
    metrics.counter("polder_tls_connections_ended_total", help, report.ended);
}
