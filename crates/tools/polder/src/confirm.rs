//! The one way to do what cannot be undone: `--dry-run` shows the change's reach, and a terminal shows it and asks.
//!
//! Invariant: a command whose input or output is not a terminal, or that prints JSON, never asks.

use crate::admin::{Failure, Output, call};
use crate::cli::{ConfirmArgs, print};
use crate::table::{align, row};
use api::{Client, ClientError, ErrorCode, Reach, ReachSample};
use serde_json::json;
use std::io::{self, IsTerminal as _};

/// How a command was called.
#[derive(Clone, Copy)]
pub struct Confirmation {
    /// Its flags.
    pub args: ConfirmArgs,
    /// Whether it prints JSON.
    pub as_json: bool,
}

impl Confirmation {
    /// Whether the user is there to be asked, and has not answered with `--yes`.
    pub fn asks(self) -> bool {
        !self.args.yes && !self.as_json && io::stdin().is_terminal() && io::stdout().is_terminal()
    }

    /// For a command that a script has always had to confirm by `--accept-data-loss`.
    pub fn accepted(self, accept_data_loss: bool) -> Confirmation {
        Confirmation { args: ConfirmArgs { yes: self.args.yes || accept_data_loss, ..self.args }, ..self }
    }

    /// Returns the output of a dry run, or `None` if the command is to go on. `preview` runs only if somebody sees it.
    pub fn check(
        self,
        question: &str,
        preview: impl FnOnce() -> Result<Output, Failure>,
    ) -> Result<Option<Output>, Failure> {
        if self.args.dry_run {
            let Output { text, json } = preview()?;
            return Ok(Some(Output { text: text + "This was a dry run; nothing was changed.\n", json }));
        }
        if self.asks() {
            print(&format!("{}{question} [y/N] ", preview()?.text));
            let answer = io::stdin().lines().next().and_then(Result::ok).unwrap_or_default();
            if !matches!(answer.trim().to_lowercase().as_str(), "y" | "yes") {
                return Err(Failure::usage("not confirmed; nothing was changed"));
            }
        }
        Ok(None)
    }

    /// The reach of a change under a heading. A question is still asked where the cluster cannot say, or does not tell this caller.
    pub fn reach(
        self,
        client: &Client,
        heading: &str,
        preview: impl FnOnce(&Client) -> Result<Reach, ClientError>,
    ) -> Result<Output, Failure> {
        use ErrorCode::{PermissionDenied, Unauthenticated, Unavailable, UnknownRoute, UpgradeRequired};
        let reach = call(client, |client| match preview(client) {
            Err(ClientError::Api(error))
                if !self.args.dry_run
                    && matches!(
                        error.code,
                        PermissionDenied | Unauthenticated | Unavailable | UnknownRoute | UpgradeRequired
                    ) =>
            {
                let warnings = vec![format!("The keys could not be counted: {}.", error.message)];
                Ok(Reach { entries: Vec::new(), is_partial: true, warnings })
            }
            result => result,
        })?;
        Ok(Output { text: format!("{heading}\n{}", render(&reach)), json: json!({ "dry_run": true, "reach": reach }) })
    }
}

/// The keys in these namespaces.
pub fn reach_of_namespaces<'a>(
    client: &Client,
    names: impl IntoIterator<Item = &'a str>,
) -> Result<Reach, ClientError> {
    let mut all = Reach::default();
    for name in names {
        let Reach { entries, is_partial, warnings } = client.preview_namespace_loss(name)?;
        all.entries.extend(entries);
        all.is_partial |= is_partial;
        all.warnings.extend(warnings);
    }
    Ok(all)
}

/// A table of the counts and samples, and the warnings.
pub fn render(reach: &Reach) -> String {
    let has_subjects = reach.entries.iter().flat_map(|entry| &entry.samples).any(|sample| sample.subject.is_some());
    let mut rows =
        vec![row([&"namespace", &"rule", &"keys", &"for example", &if has_subjects { "of subject" } else { "" }])];
    for entry in &reach.entries {
        let keys = format!("{}{}", if reach.is_partial { "at least " } else { "" }, entry.keys);
        let mut cells = row([&entry.namespace, &entry.rule, &keys]);
        rows.extend(entry.samples.is_empty().then(|| cells.clone()));
        for ReachSample { key, subject } in &entry.samples {
            // The node has escaped them; this only guards against one that has not.
            let names =
                [key, subject.as_ref().unwrap_or(&String::new())].map(|name| name.replace(char::is_control, "?"));
            rows.push([std::mem::replace(&mut cells, vec![String::new(); 3]), names.into()].concat());
        }
    }
    let mut lines = match reach.entries[..] {
        [] if reach.is_partial => Vec::new(),
        [] => vec!["  no keys".to_owned()],
        _ => align(&rows).iter().map(|line| format!("  {line}")).collect(),
    };
    lines.extend(reach.warnings.iter().map(|warning| format!("Warning: {}", warning.replace(char::is_control, "?"))));
    lines.iter().map(|line| format!("{line}\n")).collect()
}
