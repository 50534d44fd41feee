//! `polder privacy report`.

use super::policy::age;
use crate::admin::{Failure, Output, call};
use crate::table::{align, row};
use api::{BackupPrivacy, Client, NamespacePrivacy, PrivacyPolicy};
use serde_json::json;
use stdx::escape;

pub fn run(client: &Client) -> Result<Output, Failure> {
    let report = call(client, |client| client.privacy().report())?;
    let mut lines = Vec::new();
    for namespace in &report.namespaces {
        lines.push(format!("Namespace {}", escape(&namespace.name)));
        lines.extend(align(&facts(namespace, &report.policy)).iter().map(|line| format!("  {line}")));
        lines.push(String::new());
    }
    let (holds, audit) = (report.policy.holds.len(), if report.audited { "on" } else { "off" });
    lines.push(format!("Legal holds: {holds}. Open erasures: {}. The audit log is {audit}.", report.open_erasures));
    lines.extend(report.warnings.iter().map(|warning| format!("Warning: {}", escape(warning))));
    Ok(Output { text: lines.join("\n") + "\n", json: json!(report) })
}

fn facts(namespace: &NamespacePrivacy, policy: &PrivacyPolicy) -> Vec<Vec<String>> {
    let rules = policy.rules.iter().filter(|rule| rule.namespace == namespace.name);
    let mut personal: Vec<String> = rules.map(|rule| rule.pattern.clone()).collect();
    personal.extend(namespace.has_tags.then(|| "tagged keys".to_owned()));
    personal.extend(namespace.has_sessions.then(|| "sessions, until they expire".to_owned()));
    let retention = policy.retention.iter().filter(|rule| rule.namespace == namespace.name);
    let retention = retention.map(|rule| format!("{} for at most {}", rule.pattern, age(rule.max_age_seconds)));
    let nodes: Vec<String> = namespace.nodes.iter().map(|node| format!("n{node}")).collect();
    let regions =
        if namespace.regions.is_empty() { String::new() } else { format!(" in {}", namespace.regions.join(", ")) };

    let mut rows = Vec::new();
    for (label, values, otherwise) in [
        ("personal data", personal, "none declared"),
        ("retention", retention.collect(), "no limit"),
        ("replicas", vec![nodes.join(", ") + &regions], ""),
        ("allowed regions", namespace.allowed_regions.clone(), "any"),
        ("backups", namespace.backups.iter().map(backup).collect(), "no recent job"),
    ] {
        rows.push(row([&label, &values.first().map_or(otherwise, String::as_str)]));
        rows.extend(values.iter().skip(1).map(|value| row([&"", value])));
    }
    rows
}

fn backup(backup: &BackupPrivacy) -> String {
    let region = backup.region.as_ref().map(|region| format!(" in {region}")).unwrap_or_default();
    let kept =
        backup.keep_seconds.map_or_else(|| "until deleted".to_owned(), |seconds| format!("for {}", age(seconds)));
    format!(
        "{}{region}, kept {kept}, {} subject keys",
        backup.destination,
        if backup.sealed { "with" } else { "without" }
    )
}
