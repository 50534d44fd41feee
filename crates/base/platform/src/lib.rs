//! Everything that differs between operating systems: one implementation for Linux, and a portable one for macOS.
//!
//! | function | Linux | macOS |
//! |---|---|---|
//! | [`since_boot`] | `CLOCK_BOOTTIME` | `CLOCK_MONOTONIC`, which counts sleep there |
//! | [`boot_id`] | `/proc` | `sysctl` |
//! | [`die_with_parent`] | `PR_SET_PDEATHSIG` | a thread polls the parent's process ID |
//! | [`set_tcp_user_timeout`] | `TCP_USER_TIMEOUT` | keepalive probes, which cover idle connections only |
//! | [`close_when_stalled`], [`limit_unsent`] | `TCP_USER_TIMEOUT`, `TCP_NOTSENT_LOWAT` | nothing |
//! | [`preallocate`] | `fallocate` | nothing |
//! | [`read_resident`] | `preadv2` with `RWF_NOWAIT` | unknown |
//! | [`lower_thread_priority`] | `nice` | nothing: `nice` would slow the whole process |
//! | [`enter_network_namespace`] | `setns` | an error |
//! | [`process_usage`], [`memory_total`], [`os_release`] | `/proc` | the process's CPU clock, `sysctl` |
//! | [`memory_limit`], [`cpu_limit`] | the machine, cgroups v1 and v2, the CPU affinity | the machine |
//! | [`resident_bytes`], [`process_resources`], [`port_owner`] | `/proc` | unknown |
//!
//! Invariants: no other crate of the product has a `cfg` for an operating system or reads `/proc`; this crate knows nothing of Polder.
//!
//! Not here: durable syncs. `File::sync_all` and `File::sync_data` both issue `F_FULLFSYNC` on macOS, and the log and the engine
//! sync through them alone.

#[cfg(target_os = "linux")]
mod cgroup;
#[cfg(target_os = "linux")]
mod linux;
// Also compiled for the tests on Linux, so that it cannot rot unnoticed.
#[cfg(any(test, not(target_os = "linux")))]
#[cfg_attr(target_os = "linux", expect(dead_code))]
mod portable;
mod threads;

#[cfg(target_os = "linux")]
use linux as os;
#[cfg(not(target_os = "linux"))]
use portable as os;

pub use os::{
    boot_id, close_when_stalled, cpu_limit, die_with_parent, enter_network_namespace, limit_unsent,
    lower_thread_priority, memory_limit, memory_total, os_release, port_owner, preallocate, process_resources,
    process_usage, read_resident, resident_bytes, set_tcp_user_timeout,
};
pub use threads::{AbortOnPanic, spawn_essential};

use rustix::process::{Resource, Rlimit};
use rustix::time::{ClockId, clock_gettime};
use std::time::Duration;

/// Memory and processor time of this process. What the system does not report is 0.
#[derive(Clone, Copy, Default, Debug)]
pub struct ProcessUsage {
    /// Bytes in main memory.
    pub resident_bytes: u64,
    /// The most that `resident_bytes` has been.
    pub resident_peak_bytes: u64,
    /// Processor time in user mode; all processor time where the system reports only the sum.
    pub cpu_user: Duration,
    /// Processor time in the kernel.
    pub cpu_system: Duration,
}

/// Further resources of this process. What the system does not report is `None`.
#[derive(Clone, Copy, Default, Debug)]
pub struct ProcessResources {
    /// Bytes of address space.
    pub virtual_bytes: Option<u64>,
    /// Threads.
    pub threads: Option<u64>,
    /// Open file descriptors, including sockets.
    pub open_files: Option<u64>,
}

/// A monotonic clock that keeps running while the machine sleeps, as the clock of a lease must. `Instant` does not.
#[must_use]
#[inline]
pub fn since_boot() -> Duration {
    read_clock(os::BOOT_CLOCK)
}

/// The same in nanoseconds, which overflow after 584 years.
#[must_use]
#[inline]
pub fn since_boot_ns() -> u64 {
    let time = clock_gettime(os::BOOT_CLOCK);
    (time.tv_sec as u64).wrapping_mul(1_000_000_000).wrapping_add(time.tv_nsec as u64)
}

/// The CPU time that the calling thread has used. It costs a system call.
#[must_use]
pub fn thread_cpu_time() -> Duration {
    read_clock(ClockId::ThreadCPUTime)
}

/// Fills `bytes` from the system's cryptographic random number generator. Returns whether that succeeded.
#[must_use]
pub fn fill_secret(bytes: &mut [u8]) -> bool {
    getrandom::fill(bytes).is_ok()
}

/// Raises the soft limit of open files as far as the system allows. Returns the limit in force, `None` for unlimited.
#[must_use]
pub fn raise_open_files_limit() -> Option<u64> {
    /// Where the search for an accepted limit begins when the hard limit is refused.
    const FALLBACK_MAX: u64 = 1 << 20;
    let Rlimit { current, maximum } = rustix::process::getrlimit(Resource::Nofile);
    let set = |limit| rustix::process::setrlimit(Resource::Nofile, Rlimit { current: limit, maximum }).is_ok();
    if set(maximum) {
        return maximum;
    }
    // macOS reports no hard limit, yet may refuse a soft limit above `kern.maxfilesperproc`.
    let current = current?;
    let halves = std::iter::successors(Some(FALLBACK_MAX), |limit| Some(limit / 2));
    halves.take_while(|limit| *limit > current).find(|limit| set(Some(*limit))).or(Some(current))
}

#[inline]
fn read_clock(clock: ClockId) -> Duration {
    Duration::try_from(clock_gettime(clock)).unwrap_or_default()
}

fn is_parent(pid: i32) -> bool {
    rustix::process::getppid().is_some_and(|parent| parent.as_raw_nonzero().get() == pid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_do_not_exceed_the_machine() {
        assert!((1..=memory_total().unwrap()).contains(&memory_limit().unwrap()));
        // The standard library rounds a quota down to whole cores, but not below one.
        let whole = std::thread::available_parallelism().unwrap().get() as f64;
        assert!(cpu_limit() > 0.0 && cpu_limit() < whole + 1.0);
    }

    #[test]
    fn secrets_differ() {
        let (mut one, mut other) = ([0; 512], [0; 512]);
        assert!(fill_secret(&mut one) && fill_secret(&mut other));
        assert_ne!(one[480..], other[480..]);
    }

    #[test]
    fn the_reported_limit_of_open_files_is_in_force() {
        let before = rustix::process::getrlimit(Resource::Nofile).current;
        let raised = raise_open_files_limit();
        assert_eq!(raised, rustix::process::getrlimit(Resource::Nofile).current);
        assert!(raised.unwrap_or(u64::MAX) >= before.unwrap_or(u64::MAX));
    }
}
