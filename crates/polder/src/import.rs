//! `polder import`: draws how far it has come, and takes Ctrl-C.

use crate::admin::{Failure, Output};
use crate::cli::{EXIT_INCOMPLETE, EXIT_INTERRUPTED, ImportArgs};
use ::import::file::FileError;
use ::import::{Address, Control, Error, Options, Progress, Report};
use indicatif::{HumanBytes, HumanCount, ProgressBar, ProgressStyle};
use std::io::IsTerminal;
use std::net::{SocketAddr, ToSocketAddrs};
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::runtime::{Builder, Runtime};

/// How often the progress is drawn on a terminal, and how often a line tells of it elsewhere.
const DRAW_EVERY: Duration = Duration::from_millis(200);
const TELL_EVERY: Duration = Duration::from_secs(10);

/// Runs an import until its end, or until Ctrl-C.
pub fn run(args: &ImportArgs) -> ExitCode {
    let usage = |text: &str| Failure::usage(text.to_owned()).report(args.json);
    let failed = |text: &str| Failure::failed(text.to_owned()).report(args.json);
    let source = if args.source.contains("://") {
        match Address::parse(&args.source) {
            Ok(address) => Some(address),
            Err(error) => return usage(&error.to_string()),
        }
    } else if Path::new(&args.source).is_file() || Path::new(&args.source).is_dir() {
        None
    } else {
        return usage(&format!("{}: there is no such file; a live server is written redis://host:port", args.source));
    };
    if let Some(source) = source.as_ref().filter(|_| !args.dry_run)
        && args.to.iter().any(|target| are_one(source, target))
    {
        return usage(&format!("{source} is both source and target; name a node of the cluster with --to"));
    }
    let options = Options {
        target: args.to.clone(),
        connections: usize::from(args.connections),
        replace: args.replace,
        follow: args.follow,
        dry_run: args.dry_run,
        state: args.state.clone(),
    };
    let control = Arc::new(Control::new(args.limit));
    let runtime = match Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return failed(&error.to_string()),
    };
    let (worker, path) = (control.clone(), args.source.clone());
    let import = runtime.spawn_blocking(move || match source {
        Some(address) => ::import::copy(&address, &options, &worker),
        None => ::import::load(Path::new(&path), &options, &worker),
    });
    match watch(&runtime, &control, import) {
        Ok(report) => {
            let mut json = serde_json::json!(report);
            json["complete"] = report.is_complete().into();
            Output { text: report.render(), json }.print(args.json);
            if report.is_complete() { ExitCode::SUCCESS } else { EXIT_INCOMPLETE.into() }
        }
        Err(Error::Interrupted) => {
            failed("interrupted; the same command goes on where it ended");
            EXIT_INTERRUPTED.into()
        }
        Err(error @ (Error::NotEmpty(_) | Error::KeysThere | Error::NoCheckpoint(_) | Error::OtherImport { .. })) => {
            usage(&error.to_string())
        }
        Err(Error::File(error @ FileError::Folder(_))) => usage(&format!("{}: {error}", args.source)),
        Err(Error::File(error)) => failed(&format!("{}: {error}", args.source)),
        Err(error @ (Error::Database(_) | Error::Digest | Error::Size | Error::Record)) => {
            failed(&format!("{}: {error}", args.source))
        }
        Err(error) => failed(&error.to_string()),
    }
}

/// Whether two addresses are those of one server. Imported into itself, it would lose what is large: the first part of
/// a value takes the place of the whole before the next one is read.
fn are_one(a: &Address, b: &Address) -> bool {
    let places = |address: &Address| -> Vec<SocketAddr> {
        (address.host.as_str(), address.port).to_socket_addrs().map(Iterator::collect).unwrap_or_default()
    };
    let places_of_b = places(b);
    places(a).iter().any(|place| places_of_b.contains(place))
}

/// Draws the progress until the import has ended, and passes Ctrl-C on to it.
fn watch(
    runtime: &Runtime,
    control: &Control,
    import: tokio::task::JoinHandle<Result<Report, Error>>,
) -> Result<Report, Error> {
    let mut screen = Screen::new();
    runtime.block_on(async {
        tokio::pin!(import);
        loop {
            tokio::select! {
                ended = &mut import => {
                    screen.clear();
                    return ended.unwrap_or_else(|error| Err(Error::Server("import".to_owned(), error.to_string())));
                }
                Ok(()) = tokio::signal::ctrl_c() => control.stop(),
                () = tokio::time::sleep(DRAW_EVERY) => screen.draw(&control.progress()),
            }
        }
    })
}

/// A bar on a terminal, lines elsewhere.
struct Screen {
    bar: Option<ProgressBar>,
    told: Option<(String, Instant)>,
}

impl Screen {
    fn new() -> Screen {
        let style = ProgressStyle::with_template("{prefix} {bar:30} {percent:>3} %  {msg}  {eta} left");
        let is_drawn = std::io::stderr().is_terminal();
        let bar = style.ok().filter(|_| is_drawn).map(|style| ProgressBar::new(1).with_style(style));
        Screen { bar, told: None }
    }

    fn draw(&mut self, now: &Progress) {
        let written = format!("{} keys, {} written", HumanCount(now.keys), HumanBytes(now.bytes));
        if let Some(bar) = &self.bar {
            bar.set_length(now.total.max(1));
            bar.set_position(now.done.min(now.total));
            bar.set_prefix(now.phase.clone());
            bar.set_message(written);
        } else if self.told.as_ref().is_none_or(|(phase, at)| *phase != now.phase || at.elapsed() > TELL_EVERY) {
            eprintln!("{}: {} %, {written}", now.phase, now.done.min(now.total) * 100 / now.total.max(1));
            self.told = Some((now.phase.clone(), Instant::now()));
        }
    }

    fn clear(&self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Address, are_one};

    #[test]
    fn a_server_is_known_by_where_it_is() {
        let is_one = |a: &str, b: &str| are_one(&Address::parse(a).unwrap(), &Address::parse(b).unwrap());
        assert!(is_one("redis://me:secret@127.0.0.1/3", "127.0.0.1:6379"));
        assert!(!is_one("redis://127.0.0.1:6380", "127.0.0.1:6379"));
        assert!(!is_one("redis://127.0.0.2", "127.0.0.1:6379"));
    }
}
