//! `polder privacy`: rules, tags, holds, exports and erasures of personal data.

mod erasures;
mod export;
mod policy;
mod report;

use crate::admin::{Failure, Output, call};
use crate::cli::{GroupArgs, PrivacyCommand, TagArgs};
use api::{Blob, Client, TagKey};
use serde_json::json;
use std::process::ExitCode;

/// Runs the command.
pub fn run(args: GroupArgs<PrivacyCommand>) -> Result<ExitCode, Failure> {
    let client = || args.connection.client();
    let output = match args.command {
        PrivacyCommand::Rule { command } => policy::rule(&client()?, command)?,
        PrivacyCommand::Retention { command } => policy::retention(&client()?, command, args.json)?,
        PrivacyCommand::Hold { command } => policy::hold(&client()?, command)?,
        PrivacyCommand::Tag(key) => tag(&client()?, key, false)?,
        PrivacyCommand::Untag(key) => tag(&client()?, key, true)?,
        PrivacyCommand::Export { subject, namespace } => {
            return export::run(&client()?, subject, namespace).map(|()| ExitCode::SUCCESS);
        }
        PrivacyCommand::Erasure(command) => erasures::run(&args.connection, command, args.json)?,
        PrivacyCommand::Report => report::run(&client()?)?,
    };
    output.print(args.json);
    Ok(ExitCode::SUCCESS)
}

fn tag(client: &Client, TagArgs { namespace, key, subject, db }: TagArgs, remove: bool) -> Result<Output, Failure> {
    let result = call(client, |client| {
        client.privacy().tag_key(&TagKey { namespace, db, key: Blob::Text(key), subject, remove })
    })?;
    let text = match (remove, result.changed) {
        (false, true) => "The key is tagged.\n",
        (false, false) => "The key already has this tag.\n",
        (true, true) => "The tag is removed.\n",
        (true, false) => "The key has no tag of this subject.\n",
    };
    Ok(Output { text: text.to_owned(), json: json!(result) })
}
