//! Threads and sections without which the process cannot go on.

use std::io;
use std::thread::{Builder, JoinHandle};

/// Ends the process if it is dropped by a panic. The panic's message is on standard error by then.
#[derive(Debug)]
pub struct AbortOnPanic;

impl Drop for AbortOnPanic {
    #[inline]
    fn drop(&mut self) {
        if std::thread::panicking() {
            std::process::abort();
        }
    }
}

/// Starts a thread that ends the process if it panics, because others would wait for it for ever.
///
/// # Errors
/// When the system gives no thread.
pub fn spawn_essential(thread: Builder, run: impl FnOnce() + Send + 'static) -> io::Result<JoinHandle<()>> {
    thread.spawn(move || {
        let _guard = AbortOnPanic;
        run();
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::process::ExitStatusExt as _;
    use std::process::Command;

    const IN_CHILD: &str = "POLDER_TEST_PANICKING_THREAD";

    #[test]
    fn a_panic_of_an_essential_thread_ends_the_process() {
        if std::env::var_os(IN_CHILD).is_some() {
            return drop(spawn_essential(Builder::new(), || panic!("planted")).unwrap().join());
        }
        spawn_essential(Builder::new(), || {}).unwrap().join().unwrap();
        // No core file is left behind.
        let mut child = Command::new("sh");
        child
            .args(["-c", r#"ulimit -c 0; exec "$0" a_panic_of_an_essential_thread"#])
            .arg(std::env::current_exe().unwrap());
        let status = child.env(IN_CHILD, "1").output().unwrap().status;
        assert_eq!(status.signal(), Some(rustix::process::Signal::ABORT.as_raw()));
    }
}
