//! `polder data`: changes of a data directory whose node is stopped.

mod clone;

use crate::admin::{Failure, Output};
use crate::cli::{DataArgs, DataCommand, DirectoryArgs};
use crate::start::with_environment;
use crate::written::Written;
use serde_json::json;
use server::StartError;
use server::config::Sources;

/// Runs the command.
pub fn run(args: &DataArgs) -> Result<Output, Failure> {
    match &args.command {
        DataCommand::Clone(clone) => clone::run(clone, args.json),
        DataCommand::SetAside(directory) => set_aside(directory),
    }
}

/// The configuration that names the directory. The default `data_dir` depends on the working directory, so it is never assumed.
fn sources(DirectoryArgs { data_dir, config }: &DirectoryArgs) -> Result<Sources, Failure> {
    let mut overrides = config.overrides.clone();
    overrides.extend(data_dir.iter().map(|dir| ("data_dir".to_owned(), dir.display().to_string())));
    if data_dir.is_none() && config.config.is_none() && !Written::read(config)?.has("data_dir") {
        return Err(Failure::usage(
            "name the data directory with --data-dir, or its node's configuration with --config",
        ));
    }
    Ok(with_environment(Sources { file: config.config.clone(), overrides, ..Sources::default() }))
}

fn failure(error: &StartError) -> Failure {
    match error {
        StartError::InUse(path) => Failure::failed(format!(
            "{} is in use by a running node, and was not changed\n    check the path, and stop that node",
            path.display()
        )),
        other => Failure::failed(other.to_string()),
    }
}

fn set_aside(args: &DirectoryArgs) -> Result<Output, Failure> {
    let dir = server::config::data_dir_of(&sources(args)?).map_err(|errors| Failure::usage(errors.to_string()))?;
    if !dir.is_dir() {
        return Err(Failure::usage(format!("{} is not a directory", dir.display())));
    }
    let moved_to = server::set_aside(&dir).map_err(|error| failure(&error))?;
    let text = match &moved_to {
        Some(to) => {
            format!(
                "The data is in {}.\nThe node is rebuilt from its peers at its next start; without peers, it starts empty.\nA shard whose only replica it had stays unavailable until the data is moved back.\n",
                to.display()
            )
        }
        None => format!("{} holds no data to set aside.\n", dir.display()),
    };
    let moved_to = moved_to.map(|to| to.display().to_string());
    Ok(Output { text, json: json!({ "data_dir": dir.display().to_string(), "set_aside": moved_to }) })
}
