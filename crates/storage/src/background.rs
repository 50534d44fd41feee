//! Threads that no client waits for.

/// By how much such a thread is nicer than the others. It gets a quarter of a core that it shares with one of them: enough to keep
/// up, also beside other programs. (Measured on two cores, 64 clients that put: the p99 is a fifth lower than without, and no
/// lower with 12.)
#[cfg(target_os = "linux")]
const NICENESS: i32 = 5;

/// Lets other threads go before the calling one, for as long as it lives. Only on Linux, where each thread has a priority of its own.
pub fn stand_back() {
    // Where that is forbidden, it merely has its equal share.
    #[cfg(target_os = "linux")]
    let _ = rustix::process::nice(NICENESS);
}
