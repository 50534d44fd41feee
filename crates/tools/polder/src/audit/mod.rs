//! `polder audit`: the audit log's policy, its records, and their verification.

mod records;
mod retention;
mod verify;

pub use verify::public_key;

use crate::admin::{Failure, Output, call};
use crate::cli::{AuditArgs, AuditCommand, RecordFormat, RuleCommand, print};
use crate::clock::{millis, show_millis};
use crate::confirm::Confirmation;
use crate::table::{align, row, table, table_or};
use api::{AuditPolicy, AuditQuery, AuditRule, Client, CreateAuditRule, UpdateAuditPolicy};
use serde_json::json;
use std::process::ExitCode;
use stdx::Size;

/// Runs the command.
pub fn run(args: AuditArgs) -> Result<ExitCode, Failure> {
    let AuditArgs { connection, json, command } = args;
    let client = || connection.client();
    let listing = if json { RecordFormat::Jsonl } else { RecordFormat::Text };
    let update = |change: UpdateAuditPolicy| {
        let policy = call(&client()?, |client| client.audit().update_policy(&change))?;
        Ok::<_, Failure>(Output { text: table(&policy_rows(&policy)), json: json!(policy) })
    };
    let output = match command {
        AuditCommand::Status => status(&client()?)?,
        AuditCommand::Enable => update(UpdateAuditPolicy { enabled: Some(true), ..Default::default() })?,
        AuditCommand::Disable => update(UpdateAuditPolicy { enabled: Some(false), ..Default::default() })?,
        AuditCommand::Retention { max_age, max_size, confirm } => {
            let change = UpdateAuditPolicy { enabled: None, max_age_ms: max_age.map(millis), max_bytes: max_size };
            let dry_run = retention::confirm(&client()?, &change, Confirmation { args: confirm, as_json: json })?;
            dry_run.map_or_else(|| update(change), Ok)?
        }
        AuditCommand::Rule(command) => rule(&client()?, command)?,
        AuditCommand::Key => {
            let key = call(&client()?, |client| client.audit().key())?;
            Output { text: format!("{}\n", key.public_key), json: json!(key) }
        }
        AuditCommand::Checkpoint => {
            print(&(call(&client()?, |client| client.audit().checkpoint())?.to_json() + "\n"));
            return Ok(ExitCode::SUCCESS);
        }
        AuditCommand::Query { filter, limit, format } => {
            return records::query(&client()?, filter, limit, format.unwrap_or(listing));
        }
        AuditCommand::Tail { filter, lines, follow } => {
            return records::tail(&client()?, filter, lines, follow, listing);
        }
        AuditCommand::Export { out, format, after } => {
            return records::export(&client()?, out.as_deref(), format, after);
        }
        AuditCommand::Verify { files, public_key, checkpoints } => {
            let verifier = verify::verifier(&public_key, &checkpoints)?;
            if files.is_empty() { verify::cluster(verifier, &client()?)? } else { verify::files(verifier, &files)? }
        }
    };
    output.print(json);
    Ok(ExitCode::SUCCESS)
}

fn status(client: &Client) -> Result<Output, Failure> {
    let policy = call(client, |client| client.audit().policy())?;
    let log = call(client, |client| client.audit().query(&AuditQuery { limit: Some(0), ..AuditQuery::default() }))?;
    let records = match log.head_seq.saturating_sub(log.base_seq) {
        0 => "none".to_owned(),
        count => format!("{count} ({} to {}), {}", log.base_seq + 1, log.head_seq, Size(log.bytes)),
    };
    let mut rows = policy_rows(&policy);
    rows.push(row([&"records", &records]));
    let text = format!("{}\n\n{}", align(&rows).join("\n"), render_rules(&policy.rules));
    Ok(Output {
        text,
        json: json!({ "policy": policy, "base_seq": log.base_seq, "head_seq": log.head_seq, "bytes": log.bytes }),
    })
}

fn policy_rows(policy: &AuditPolicy) -> Vec<Vec<String>> {
    let age = show_millis(policy.max_age_ms);
    vec![
        row([&"audit log", &if policy.enabled { "on" } else { "off" }]),
        row([&"retention", &format!("{age}, up to {}", Size(policy.max_bytes))]),
    ]
}

fn rule(client: &Client, command: RuleCommand) -> Result<Output, Failure> {
    Ok(match command {
        RuleCommand::Add { namespace, keys, reads, writes } => {
            let rule =
                call(client, |client| client.audit().add_rule(&CreateAuditRule { namespace, keys, reads, writes }))?;
            Output { json: json!(rule), text: render_rules(&[rule]) }
        }
        RuleCommand::List => {
            let rules = call(client, |client| client.audit().policy())?.rules;
            Output { text: render_rules(&rules), json: json!({ "rules": rules }) }
        }
        RuleCommand::Remove { id } => {
            call(client, |client| client.audit().remove_rule(id))?;
            Output::done(format!("Rule {id} is removed.\n"))
        }
    })
}

fn render_rules(rules: &[AuditRule]) -> String {
    let mut rows = vec![row([&"rule", &"namespace", &"keys", &"records"])];
    rows.extend(rules.iter().map(|rule| {
        let kinds = [rule.reads.then_some("reads"), rule.writes.then_some("writes")];
        let kinds = Vec::from_iter(kinds.into_iter().flatten()).join(", ");
        row([&rule.id, &rule.namespace.as_deref().unwrap_or("(all)"), &rule.keys, &kinds])
    }));
    table_or(&rows, "No rules: reads and writes are not recorded. See `polder audit rule add`.")
}
