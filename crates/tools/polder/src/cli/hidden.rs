//! Keeps the hidden names of earlier releases out of completions and suggestions. clap hides them only from the help.

use clap::error::{ContextKind, ContextValue};
use clap::{Arg, Command, Error};
use std::ffi::OsString;

/// A copy of a command for completion scripts, without hidden subcommands and flags.
pub fn without_hidden_names(command: &Command) -> Command {
    // clap takes only static names, and the process ends after printing the script.
    let keep = |text: &str| -> &'static str { text.to_owned().leak() };
    let flags = || command.get_arguments().filter(|arg| !arg.is_hide_set());
    let is_visible = |id: &&clap::Id| flags().any(|arg| arg.get_id() == *id);
    let groups = command.get_groups().map(|group| {
        clap::ArgGroup::new(group.get_id().clone()).multiple(true).args(group.get_args().filter(is_visible).cloned())
    });
    Command::new(keep(command.get_name()))
        .version(command.get_version().map(keep))
        .about(command.get_about().cloned().unwrap_or_default())
        .args(flags().cloned())
        .groups(groups)
        .subcommands(command.get_subcommands().filter(|sub| !sub.is_hide_set()).map(without_hidden_names))
}

/// Drops hidden names from the suggestions of a usage error, and replaces a flag's alias with its current name.
pub fn suggest_current_names(mut error: Error, root: &Command, words: &[OsString]) -> Error {
    let mistyped = error.get(ContextKind::InvalidSubcommand).map(|word| OsString::from(word.to_string()));
    let accepted = words.iter().skip(1).take_while(|word| Some(*word) != mistyped.as_ref());
    let command = accepted.fold(root, |command, word| command.find_subcommand(word).unwrap_or(command));
    if let Some(ContextValue::Strings(mut names)) = error.remove(ContextKind::SuggestedSubcommand) {
        names.retain(|name| command.find_subcommand(name).is_none_or(|sub| !sub.is_hide_set()));
        if !names.is_empty() {
            error.insert(ContextKind::SuggestedSubcommand, ContextValue::Strings(names));
        }
    }
    if let Some(ContextValue::String(flag)) = error.remove(ContextKind::SuggestedArg) {
        let name = flag.trim_start_matches('-');
        let is_meant =
            |arg: &&Arg| arg.get_long() == Some(name) || arg.get_all_aliases().unwrap_or_default().contains(&name);
        // Global flags are defined by a parent command.
        let own = command.get_arguments().find(is_meant);
        if let Some(current) = own.map_or(Some(name), |arg| arg.get_long().filter(|_| !arg.is_hide_set())) {
            error.insert(ContextKind::SuggestedArg, ContextValue::String(format!("--{current}")));
        }
    }
    error
}
