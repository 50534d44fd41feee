//! `polder kubernetes`: what the pods of the Helm chart run.

mod advisor;
mod pod;
mod smoke;

use crate::admin::{Failure, conclude};
use crate::cli::{ControllerArgs, KubernetesCommand};
use std::process::ExitCode;

/// Runs the command.
pub fn run(command: &KubernetesCommand) -> ExitCode {
    let done = match command {
        KubernetesCommand::Node(args) => pod::node(args),
        KubernetesCommand::Gateway(args) => Ok(pod::gateway(args)),
        KubernetesCommand::Controller(args) => control(args),
        KubernetesCommand::Test(args) => smoke::run(args),
    };
    conclude(false, done)
}

fn control(args: &ControllerArgs) -> Result<ExitCode, Failure> {
    let options = controller::Options {
        release: args.release.release(),
        identity: args.pod.clone(),
        checksum: args.checksum.clone(),
        ready_port: args.ready_port,
        scratch: args.scratch.clone(),
    };
    let mut advisor = advisor::Rules::new(options.release.clone());
    controller::run(&options, &mut advisor).map_err(|error| Failure::failed(error.to_string()))?;
    Ok(ExitCode::SUCCESS)
}
