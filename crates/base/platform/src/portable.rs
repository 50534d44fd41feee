//! The implementation for systems other than Linux, written for macOS.

use crate::{ProcessResources, ProcessUsage, is_parent, read_clock};
use rustix::net::sockopt;
use rustix::process::Signal;
use rustix::time::ClockId;
use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::process::Command;
use std::sync::OnceLock;
use std::time::Duration;

/// On macOS this clock counts the time asleep (`clock_gettime(3)`). `CLOCK_UPTIME_RAW`, which `Instant` reads, does not.
pub(crate) const BOOT_CLOCK: ClockId = ClockId::Monotonic;

/// How often the parent's process ID is polled.
const PARENT_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Idle time before the first keepalive probe, and time between probes: the shortest that the socket options can express.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// The most probes that every system accepts.
const PROBES_MAX: u64 = 127;

/// Arranges for this process to be killed when its parent, whose process ID is `parent`, ends. Returns false if the parent is
/// gone already.
#[must_use]
pub fn die_with_parent(parent: i32) -> bool {
    let watch = move || {
        // An orphan is given another parent.
        while is_parent(parent) {
            std::thread::sleep(PARENT_POLL_INTERVAL);
        }
        let _ = rustix::process::kill_process(rustix::process::getpid(), Signal::KILL);
    };
    is_parent(parent) && std::thread::Builder::new().name("parent".into()).spawn(watch).is_ok()
}

/// Makes an idle TCP connection fail when its peer has not answered for about `timeout`. A connection with unacknowledged data
/// fails only after the system's retransmission limit.
///
/// # Errors
/// Of `setsockopt`.
pub fn set_tcp_user_timeout(socket: impl AsFd, timeout: Duration) -> io::Result<()> {
    let probes = timeout.saturating_sub(PROBE_INTERVAL).as_secs().clamp(1, PROBES_MAX) as u32;
    sockopt::set_socket_keepalive(&socket, true)?;
    sockopt::set_tcp_keepidle(&socket, PROBE_INTERVAL)?;
    sockopt::set_tcp_keepintvl(&socket, PROBE_INTERVAL)?;
    Ok(sockopt::set_tcp_keepcnt(&socket, probes)?)
}

/// Does nothing on this system.
pub fn close_when_stalled(_socket: impl AsFd, _timeout: Duration) {}

/// Does nothing on this system.
pub fn limit_unsent(_socket: impl AsFd, _bytes: u32) {}

/// Always `None`: this system cannot tell whether a read would wait for the disk.
pub fn read_resident(_file: &File, _offset: u64, _buf: &mut [u8]) -> Option<bool> {
    None
}

/// Does nothing: the writes that follow find out whether the disk is full.
///
/// # Errors
/// None on this system.
pub fn preallocate(_file: &File, _len: u64) -> io::Result<()> {
    Ok(())
}

/// Does nothing: `nice` applies to the whole process on this system.
pub fn lower_thread_priority() {}

/// Fails: this system has no network namespaces.
pub fn enter_network_namespace(_namespace: &std::fs::File) -> std::io::Result<()> {
    Err(std::io::ErrorKind::Unsupported.into())
}

/// Processor time of this process. Its memory is unknown.
#[must_use]
pub fn process_usage() -> ProcessUsage {
    ProcessUsage { cpu_user: read_clock(ClockId::ProcessCPUTime), ..ProcessUsage::default() }
}

/// Unknown on this system.
#[must_use]
pub fn process_resources() -> ProcessResources {
    ProcessResources::default()
}

/// Unknown on this system.
#[must_use]
pub fn resident_bytes(_pid: u32) -> Option<u64> {
    None
}

/// Bytes of main memory.
#[must_use]
pub fn memory_total() -> Option<u64> {
    static TOTAL: OnceLock<Option<u64>> = OnceLock::new();
    *TOTAL.get_or_init(|| output("/usr/sbin/sysctl", &["-n", "hw.memsize"])?.parse().ok())
}

/// Bytes of memory that this process may use: all of the machine's.
#[must_use]
pub fn memory_limit() -> Option<u64> {
    memory_total()
}

/// Cores that this process may use: all of the machine's.
#[must_use]
pub fn cpu_limit() -> f64 {
    std::thread::available_parallelism().map_or(1.0, |cores| cores.get() as f64)
}

/// Text that is equal in two processes only if their [`since_boot`](crate::since_boot) is the same clock.
#[must_use]
pub fn boot_id() -> Option<String> {
    output("/usr/sbin/sysctl", &["-n", "kern.bootsessionuuid"])
}

/// Name and release of the operating system, as `uname -sr` prints them.
#[must_use]
pub fn os_release() -> Option<String> {
    output("/usr/bin/uname", &["-sr"])
}

/// Unknown on this system.
#[must_use]
pub fn port_owner(_port: u16) -> Option<String> {
    None
}

fn output(program: &str, arguments: &[&str]) -> Option<String> {
    let output = Command::new(program).args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn keepalive_probes_stand_in_for_the_user_timeout() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let socket = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        for (timeout, probes) in [(Duration::from_secs(4), 3), (Duration::ZERO, 1), (Duration::MAX, 127)] {
            set_tcp_user_timeout(&socket, timeout).unwrap();
            assert!(sockopt::socket_keepalive(&socket).unwrap());
            assert_eq!(sockopt::tcp_keepidle(&socket).unwrap(), PROBE_INTERVAL);
            assert_eq!(sockopt::tcp_keepcnt(&socket).unwrap(), probes);
        }
    }

    #[test]
    fn a_parent_that_is_gone_is_reported() {
        assert!(!die_with_parent(rustix::process::getpid().as_raw_nonzero().get()));
    }

    #[test]
    fn processor_time_is_measured() {
        assert!(process_usage().cpu_user > Duration::ZERO);
    }
}
