//! The one way to do what cannot be undone: `--dry-run` shows the change's reach, and a terminal shows it and asks.
//!
//! Invariant: a command whose input or output is not a terminal, or that prints JSON, never asks.

use crate::admin::{Failure, Output, call};
use crate::cli::{ConfirmArgs, print};
use crate::table::{align, counted, row};
use api::{Client, ClientError, ErrorCode, Reach, ReachSample};
use serde_json::{Value, json};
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

    /// Refuses a script that has not confirmed a deletion.
    pub fn require_acceptance(self) -> Result<(), Failure> {
        if self.args.yes || self.args.dry_run || self.asks() {
            return Ok(());
        }
        Err(Failure::usage("confirm the deletion with --accept-data-loss; --dry-run shows what it removes"))
    }

    /// Returns the output of a dry run, or `None` if the command is to go on. `preview` runs only if somebody sees it.
    pub fn check(
        self,
        question: &str,
        preview: impl FnOnce() -> Result<Output, Failure>,
    ) -> Result<Option<Output>, Failure> {
        self.decide(question, || Ok(Preview { output: preview()?, destroys: true }))
    }

    /// As [`Confirmation::check`], for a preview that consists of calls. It asks only if that destroys something, or is unknown.
    pub fn check_with(
        self,
        client: &Client,
        question: &str,
        preview: impl FnOnce(&Client) -> Result<Preview, ClientError>,
    ) -> Result<Option<Output>, Failure> {
        let unknown = |why| Preview::loss(format!("Warning: there is no preview: {why}.\n"), json!({}));
        self.decide(question, || self.or_else(client, preview, unknown))
    }

    fn decide(
        self,
        question: &str,
        preview: impl FnOnce() -> Result<Preview, Failure>,
    ) -> Result<Option<Output>, Failure> {
        if !self.args.dry_run && !self.asks() {
            return Ok(None);
        }
        let Preview { output: Output { text, json }, destroys } = preview()?;
        if self.args.dry_run {
            return Ok(Some(Output { text: text + "This was a dry run; nothing was changed.\n", json }));
        }
        if destroys {
            print(&format!("{text}{question} [y/N] "));
            let answer = io::stdin().lines().next().and_then(Result::ok).unwrap_or_default();
            if !matches!(answer.trim().to_lowercase().as_str(), "y" | "yes") {
                return Err(Failure::usage("not confirmed; nothing was changed"));
            }
        }
        Ok(None)
    }

    /// The reach of a change under a heading.
    pub fn reach(
        self,
        client: &Client,
        heading: &str,
        preview: impl FnOnce(&Client) -> Result<Reach, ClientError>,
    ) -> Result<Output, Failure> {
        let reach = self.or_else(client, preview, |why| {
            let warnings = vec![format!("The keys could not be counted: {why}.")];
            Reach { entries: Vec::new(), is_partial: true, warnings }
        })?;
        Ok(Output { text: format!("{heading}\n{}", render(&reach)), json: json!({ "dry_run": true, "reach": reach }) })
    }

    /// A question is still asked where the cluster cannot give a preview, or does not tell this caller.
    fn or_else<T>(
        self,
        client: &Client,
        preview: impl FnOnce(&Client) -> Result<T, ClientError>,
        unknown: impl FnOnce(String) -> T,
    ) -> Result<T, Failure> {
        use ErrorCode::{PermissionDenied, Unauthenticated, Unavailable, UnknownRoute, UpgradeRequired};
        call(client, |client| match preview(client) {
            Err(ClientError::Api(error))
                if !self.args.dry_run
                    && matches!(
                        error.code,
                        PermissionDenied | Unauthenticated | Unavailable | UnknownRoute | UpgradeRequired
                    ) =>
            {
                Ok(unknown(error.message))
            }
            result => result,
        })
    }
}

/// What a change would do.
pub struct Preview {
    output: Output,
    destroys: bool,
}

impl Preview {
    /// `fields` is a JSON object.
    pub fn new(text: String, mut fields: Value, destroys: bool) -> Preview {
        fields["dry_run"] = true.into();
        Preview { output: Output { text, json: fields }, destroys }
    }

    /// That of a change that always destroys something.
    pub fn loss(text: String, fields: Value) -> Preview {
        Preview::new(text, fields, true)
    }
}

/// `6 minutes`, in the largest unit that divides the time, so that nobody takes `6m` for months.
pub fn in_words(seconds: u64) -> String {
    let mut units = [(86_400, "day"), (3_600, "hour"), (60, "minute")].into_iter();
    let (length, unit) = units.find(|(length, _)| seconds.is_multiple_of(*length)).unwrap_or((1, "second"));
    counted(seconds / length, unit)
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

#[cfg(test)]
mod tests {
    use crate::cli::Cli;
    use api::{Destroys, Operation};
    use clap::CommandFactory as _;

    #[test]
    fn every_command_that_destroys_data_has_both_flags() {
        let polder = Cli::command();
        for operation in Operation::all() {
            let Destroys::Data { commands, .. } = operation.destroys() else { continue };
            for line in commands {
                let command = line.split(' ').try_fold(&polder, |parent, word| parent.find_subcommand(word));
                let flags = Vec::from_iter(command.expect(line).get_arguments().filter_map(clap::Arg::get_long));
                assert!(flags.contains(&"dry-run") && flags.contains(&"yes"), "{line}");
            }
        }
    }
}
