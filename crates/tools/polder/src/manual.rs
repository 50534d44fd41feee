//! `polder completions` and `polder man`, both generated from the definition of the command line.

use crate::cli::{self, EXIT_FAILED, print};
use clap_complete::Shell;
use std::path::Path;
use std::process::ExitCode;

/// Prints the completion script for a shell.
pub fn print_completions(shell: Shell) -> ExitCode {
    // The generator panics on a failed write, so it does not get standard output, which may be a closed pipe.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut cli::without_hidden_names(&cli::command()), "polder", &mut script);
    print(&String::from_utf8_lossy(&script));
    ExitCode::SUCCESS
}

/// Writes `polder.1` and a page for each subcommand, such as `polder-node-drain.1`.
pub fn write_man_pages(dir: &Path) -> ExitCode {
    let mut command = cli::command().disable_help_subcommand(true);
    command.build();
    match std::fs::create_dir_all(dir).and_then(|()| write_pages(&command, dir)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("polder: cannot write man pages to {}: {error}", dir.display());
            EXIT_FAILED.into()
        }
    }
}

fn write_pages(command: &clap::Command, dir: &Path) -> std::io::Result<()> {
    // An empty date has to be quoted, or roff takes the next field of the title for the date.
    let page = clap_mangen::Man::new(command.clone()).date(r#""""#);
    page.source(concat!("Polder ", env!("CARGO_PKG_VERSION"))).manual("Polder Manual").generate_to(dir)?;
    command.get_subcommands().filter(|sub| !sub.is_hide_set()).try_for_each(|sub| write_pages(sub, dir))
}
