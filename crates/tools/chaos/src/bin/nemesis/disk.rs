//! Full disks, and disks that fail.
//!
//! libfiu stands between a node and libc, so it reaches what Rust's standard library does: all writes of the log and the engine. It does
//! not reach the direct system calls of `rustix`, which measure and preallocate disk space.

use crate::node::Node;
use crate::tools::{Outcome, run};
use chaos::drivers::process;
use std::fs::File;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use stdx::Backoff;

/// The calls of libc that can fail with EIO: those of the log, of the engine, and of both.
pub const CALLS: [&str; 4] = ["posix/io/rw/pwrite", LOG_SYNC, "posix/io/sync/fsync", "posix/io/rw/write"];
/// The call that the log makes for every batch.
const LOG_SYNC: &str = "posix/io/sync/fdatasync";
const LIBFIU: [&str; 2] = ["/usr/lib/fiu/fiu_run_preload.so", "/usr/lib/fiu/fiu_posix_preload.so"];
/// How long a dying process may leave a command of libfiu unanswered.
const CONTROL_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a node may take to write to its log again, and to exit because that failed.
const EXIT_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Bytes written at once when a disk is filled.
const CHUNK_BYTES: usize = 256 * 1024;

/// The file that fills a node's disk.
pub fn ballast(node: &Node) -> PathBuf {
    node.disk().join("ballast")
}

/// Writes to the ballast until not even one byte fits.
pub fn fill(node: &Node) -> std::io::Result<()> {
    let (mut file, mut chunk) = (File::create(ballast(node))?, vec![0u8; CHUNK_BYTES]);
    while !chunk.is_empty() {
        match file.write(&chunk) {
            // The last page may still have space for a smaller chunk.
            Err(error) if error.kind() == ErrorKind::StorageFull => chunk.truncate(chunk.len() / 2),
            written => written.map(drop)?,
        }
    }
    Ok(())
}

/// Loads libfiu into a node from its next start on.
pub fn preload_libfiu(node: &mut Node) -> Outcome {
    if !LIBFIU.iter().all(|file| Path::new(file).is_file()) || run(&["which", "fiu-ctrl"]).is_err() {
        return Err("libfiu is not installed".to_owned());
    }
    node.server.preload.extend(LIBFIU.map(str::to_owned));
    node.server.variables.push(("FIU_CTRL_FIFO", control_pipe(node)));
    Ok(())
}

fn control_pipe(node: &Node) -> String {
    node.server.directory.join("fiu").display().to_string()
}

/// Makes a share of a node's calls fail, unless it has exited more than `exits` times. A node that is dying of an earlier failure does
/// not answer, and is reaped a little later.
pub fn fail_calls(node: &mut Node, exits: u64, call: &str, percent: u64) -> Outcome {
    let line = format!("enable_random name={call},probability={},failinfo=5", percent as f64 / 100.0);
    let (deadline, mut backoff) = (Instant::now() + EXIT_TIMEOUT, Backoff::new(POLL_INTERVAL, 10 * POLL_INTERVAL));
    loop {
        node.supervise()?;
        let Some(pid) = node.server.pid().filter(|_| node.exits == exits) else { return Ok(()) };
        let words = ["-f", &control_pipe(node), "-c", &line, &pid.to_string()];
        match process::run(Command::new("fiu-ctrl").args(words), CONTROL_TIMEOUT) {
            // fiu-ctrl reports a process that it does not find, and exits with 0.
            Ok(output) if !output.contains("Error") => return Ok(()),
            Ok(why) | Err(why) if Instant::now() >= deadline => return Err(format!("fiu-ctrl: {}", why.trim())),
            _ => std::thread::sleep(backoff.next_pause()),
        }
    }
}

/// Makes every sync of the log fail, and waits for the node to have exited more than `exits` times.
pub fn fail_until_exit(node: &mut Node, exits: u64) -> Outcome {
    let deadline = Instant::now() + EXIT_TIMEOUT;
    fail_calls(node, exits, LOG_SYNC, 100)?;
    while node.exits == exits && Instant::now() < deadline {
        std::thread::sleep(POLL_INTERVAL);
        node.supervise()?;
    }
    Ok(())
}
