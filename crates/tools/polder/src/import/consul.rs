//! `polder import` from a Consul cluster or from service files, to the Consul port.

use super::{is_same_server, secure, source_settings, target, watch};
use crate::admin::{Failure, Output};
use crate::cli::{EXIT_INCOMPLETE, ImportArgs};
use crate::namespace::check_namespace_flag;
use ::import::consul::{Options, PORT, Source, holds_definitions, import, parse_url};
use ::import::{Control, Error};
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;

/// The source, if it is one of Consul.
pub fn source(args: &ImportArgs) -> Result<Option<Source>, Failure> {
    let Some(address) = parse_url(&args.source) else {
        return Ok(holds_definitions(Path::new(&args.source)).then(|| Source::Files(args.source.clone().into())));
    };
    let address = address.map_err(|error| Failure::usage(error.to_string()))?;
    Ok(Some(Source::Server(secure(address, &source_settings(args))?)))
}

pub fn run(args: &ImportArgs, source: Source) -> Result<ExitCode, Failure> {
    if args.follow {
        return Err(Failure::usage("--follow needs a Redis or etcd source; for Consul, import again with --replace"));
    }
    check_namespace_flag(args.namespace.as_deref())?;
    let target = target(args, PORT)?;
    if let Source::Server(source) = &source
        && !args.dry_run
        && args.namespace.is_none()
        && target.iter().any(|target| is_same_server(source, target))
    {
        return Err(Failure::usage(format!(
            "{source} is both source and target; name a node of the cluster with --to"
        )));
    }
    let (namespace, connections) = (args.namespace.clone(), args.connections.into());
    let options = Options { target, namespace, connections, replace: args.replace, dry_run: args.dry_run };
    let control = Arc::new(Control::new(args.rate));
    let worker = control.clone();
    let report = watch(&control, move || import(&source, &options, &worker), args.dry_run)?;
    let report = report.map_err(|error| match error {
        Error::Definitions { .. } => Failure::usage(error.to_string()),
        _ => super::failure(&error, "Consul"),
    })?;
    let mut json = serde_json::json!(report);
    json["complete"] = report.is_complete().into();
    Output { text: report.render(), json }.print(args.json);
    Ok(if report.is_complete() { ExitCode::SUCCESS } else { EXIT_INCOMPLETE.into() })
}
