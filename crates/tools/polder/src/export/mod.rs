//! `polder export`: writes a namespace as an RDB file.

mod output;
mod source;

use crate::admin::{Failure, Output};
use crate::cli::{EXIT_INTERRUPTED, ExportArgs};
use crate::progress::{DRAW_INTERVAL, Progress};
use import::Address;
use import::export::{ExportError, ExportOptions, ExportProgress};
use indicatif::HumanCount;
use output::Destination;
use serde_json::json;
use std::io::Write;
use std::process::ExitCode;
use stdx::Size;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{oneshot, watch};

/// Runs an export to its end, or until Ctrl-C or SIGTERM.
pub fn run(args: &ExportArgs) -> Result<ExitCode, Failure> {
    let address = source::address(args)?;
    let destination = Destination::create(args)?;
    let is_file = matches!(destination, Destination::File { .. });
    let name = if is_file { args.rdb.display().to_string() } else { "standard output".to_owned() };
    let unwritable = |error| Failure::failed(format!("{name} cannot be written: {error}"));
    let writer = destination.writer().map_err(unwritable)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let received = runtime.and_then(|runtime| runtime.block_on(receive(address.clone(), options(args), writer)));
    let done = match received.map_err(|error| Failure::failed(error.to_string()))? {
        Some(Ok(done)) => done,
        Some(Err(ExportError::Write(error))) => return Err(unwritable(error)),
        Some(Err(error)) => return Err(explain(&error, &address)),
        None => return Err(Failure::failed("interrupted; nothing was exported").with_code(EXIT_INTERRUPTED)),
    };
    destination.commit().map_err(unwritable)?;
    let summary = summarize(args, &name, done);
    if is_file {
        summary.print(args.json);
    } else {
        eprintln!("{}", summary.text.trim_end());
    }
    Ok(ExitCode::SUCCESS)
}

fn options(args: &ExportArgs) -> ExportOptions {
    let (target, drop_field_expiry) = (args.target, args.drop_field_expiry);
    ExportOptions { target, keys: !args.functions_only, functions: true, drop_field_expiry }
}

/// Receives the file on a thread, and shows its progress. `None` if a signal ended it.
async fn receive(
    address: Address,
    options: ExportOptions,
    mut out: Box<dyn Write + Send>,
) -> std::io::Result<Option<Result<ExportProgress, ExportError>>> {
    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    let (report, progress) = watch::channel(ExportProgress::default());
    let (finish, mut finished) = oneshot::channel();
    std::thread::Builder::new().spawn(move || {
        let outcome = import::export::export(&address, options, &mut out, &mut |now| {
            report.send_replace(now);
        });
        // After a signal, nobody waits for it.
        let _ = finish.send(outcome);
    })?;
    let mut bar = Progress::new("exporting");
    loop {
        tokio::select! {
            outcome = &mut finished => return outcome.map(Some).map_err(std::io::Error::other),
            _ = interrupt.recv() => return Ok(None),
            _ = terminate.recv() => return Ok(None),
            () = tokio::time::sleep(DRAW_INTERVAL) => show(&mut bar, *progress.borrow()),
        }
    }
}

fn explain(error: &ExportError, address: &Address) -> Failure {
    let text = error.to_string();
    let with_hint = |hint: &str| format!("{address}: {text}\n    {hint}");
    match error {
        ExportError::Target(_) => Failure::usage(text),
        ExportError::Refused(_) if text.contains("not served by the Redis protocol") => {
            Failure::usage(with_hint("export an etcd namespace with `etcdctl snapshot save`"))
        }
        ExportError::Refused(_) if text.starts_with("NONAMESPACE") => {
            Failure::usage(with_hint("`polder namespace list` shows the namespaces"))
        }
        ExportError::Refused(_) if text.starts_with("NOPERM") => {
            Failure::failed(with_hint("an export needs the ACL rules +ping +replconf +sync %R~* in the namespace"))
        }
        ExportError::Refused(_) if text.starts_with("NOAUTH") || text.starts_with("WRONGPASS") => {
            Failure::failed(with_hint("log in with --profile, --cert, --login or --token-file"))
        }
        ExportError::Refused(_) if text.contains("REPLCONF") => {
            Failure::failed(with_hint("this is not a node of a Polder release that can export"))
        }
        ExportError::Connection(_) if address.tls.is_none() => Failure::failed(with_hint(
            "nothing was exported; --from takes the Redis port of a node, and a port with TLS needs --profile or --cacert",
        )),
        ExportError::Connection(_) => {
            Failure::failed(with_hint("nothing was exported; --from takes the Redis port of a node"))
        }
        _ => Failure::failed(format!("{address}: {text}")),
    }
}

fn summarize(args: &ExportArgs, name: &str, done: ExportProgress) -> Output {
    let summary = done.summary;
    let mut text = format!(
        "exported to {name}: keys {}, function libraries {}, size {}\nit loads in {}\n",
        HumanCount(summary.keys),
        HumanCount(summary.libraries),
        Size(done.bytes),
        args.target.servers,
    );
    let omissions = [
        (summary.omitted_field_expiries, "expiry times of hash fields", "these fields do not expire"),
        (summary.omitted_group_policies, "policies of consumer groups", "RDB has no place for XGROUP SETPOLICY"),
        (summary.omitted_active_times, "active times of stream consumers", "--target any-7.2 keeps them"),
    ];
    for (count, what, remark) in omissions.into_iter().filter(|(count, ..)| *count > 0) {
        text += &format!("left out: {what}: {} ({remark})\n", HumanCount(count));
    }
    let json = json!({
        "file": name,
        "target": args.target.to_string(),
        "keys": summary.keys,
        "libraries": summary.libraries,
        "bytes": done.bytes,
        "omitted": {
            "field_expiries": summary.omitted_field_expiries,
            "group_policies": summary.omitted_group_policies,
            "consumer_active_times": summary.omitted_active_times,
        },
    });
    Output { text, json }
}

fn show(bar: &mut Progress, now: ExportProgress) {
    let (keys, total) = (now.summary.keys, now.total_keys.max(now.summary.keys));
    let detail = format!("{} of {} keys, {}", HumanCount(keys), HumanCount(total), Size(now.bytes));
    bar.show(keys as f64 / total.max(1) as f64, detail);
}
