//! `polder privacy rule`, `retention` and `hold`.

use crate::admin::{Failure, Output, call};
use crate::cli::{HoldCommand, PrivacyRuleCommand, RetentionCommand};
use crate::table::{row, table_or};
use api::{AddLegalHold, AddPrivacyRule, Client, SetRetention};
use serde_json::json;
use std::time::Duration;
use stdx::show_span;

pub fn rule(client: &Client, command: Option<PrivacyRuleCommand>) -> Result<Output, Failure> {
    let policy = call(client, |client| match command.unwrap_or(PrivacyRuleCommand::List) {
        PrivacyRuleCommand::List => client.privacy_policy(),
        PrivacyRuleCommand::Add { namespace, pattern } => {
            client.add_privacy_rule(&AddPrivacyRule { namespace, pattern })
        }
        PrivacyRuleCommand::Remove { id } => client.remove_privacy_rule(id).and_then(|()| client.privacy_policy()),
    })?;
    let mut rows = vec![row([&"id", &"namespace", &"pattern", &"since"])];
    rows.extend(policy.rules.iter().map(|rule| row([&rule.id, &rule.namespace, &rule.pattern, &rule.since])));
    Ok(Output { text: table_or(&rows, "There are no privacy rules."), json: json!({ "rules": policy.rules }) })
}

pub fn retention(client: &Client, command: Option<RetentionCommand>) -> Result<Output, Failure> {
    let policy = call(client, |client| match command.unwrap_or(RetentionCommand::List) {
        RetentionCommand::List => client.privacy_policy(),
        RetentionCommand::Set { namespace, pattern, max_age } => {
            client.set_retention(&SetRetention { namespace, pattern, max_age_seconds: max_age.as_secs() })
        }
        RetentionCommand::Remove { id } => client.remove_retention(id).and_then(|()| client.privacy_policy()),
    })?;
    let mut rows = vec![row([&"id", &"namespace", &"pattern", &"longest life"])];
    rows.extend(
        policy.retention.iter().map(|rule| row([&rule.id, &rule.namespace, &rule.pattern, &age(rule.max_age_seconds)])),
    );
    Ok(Output {
        text: table_or(&rows, "There are no retention rules."),
        json: json!({ "retention": policy.retention }),
    })
}

pub fn hold(client: &Client, command: Option<HoldCommand>) -> Result<Output, Failure> {
    let policy = call(client, |client| match command.unwrap_or(HoldCommand::List) {
        HoldCommand::List => client.privacy_policy(),
        HoldCommand::Add { subject, reason } => client.add_legal_hold(&AddLegalHold { subject, reason }),
        HoldCommand::Remove { id } => client.remove_legal_hold(id).and_then(|()| client.privacy_policy()),
    })?;
    let mut rows = vec![row([&"id", &"pseudonym", &"reason"])];
    rows.extend(policy.holds.iter().map(|hold| row([&hold.id, &hold.pseudonym, &hold.reason])));
    Ok(Output { text: table_or(&rows, "There are no legal holds."), json: json!({ "holds": policy.holds }) })
}

/// `30d`, or `1d 12h`.
pub fn age(seconds: u64) -> String {
    let text = show_span(Duration::from_secs(seconds));
    text.split_once(" 0").map_or(&text[..], |(whole, _)| whole).to_owned()
}
