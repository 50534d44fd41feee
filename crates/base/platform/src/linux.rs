//! The implementation for Linux.

use crate::{ProcessResources, ProcessUsage, is_parent};
use rustix::io::Errno;
use rustix::process::Signal;
use rustix::time::ClockId;
use std::fs::{self, File};
use std::io;
use std::os::fd::AsFd;
use std::time::Duration;

pub(crate) const BOOT_CLOCK: ClockId = ClockId::Boottime;

/// Niceness of background threads. Such a thread gets a quarter of a core that it shares with a normal one: enough to keep up.
const BACKGROUND_NICENESS: i32 = 5;
/// One tick of the kernel's process accounting (`USER_HZ` is 100 on every Linux port that Rust supports).
const TICK: Duration = Duration::from_millis(10);

/// Arranges for this process to be killed when its parent, whose process ID is `parent`, ends. Returns false if the parent is
/// gone already.
#[must_use]
pub fn die_with_parent(parent: i32) -> bool {
    rustix::process::set_parent_process_death_signal(Some(Signal::KILL)).is_ok() && is_parent(parent)
}

/// Makes a TCP connection fail when data that it sent stays unacknowledged for `timeout`.
///
/// # Errors
/// Of `setsockopt`.
pub fn set_tcp_user_timeout(socket: impl AsFd, timeout: Duration) -> io::Result<()> {
    // The kernel takes an `int`, and 0 for its default.
    let ms = timeout.as_millis().clamp(1, i32::MAX as u128) as u32;
    Ok(rustix::net::sockopt::set_tcp_user_timeout(socket, ms)?)
}

/// Ends a TCP connection when its peer has taken none of its output for `timeout`. An idle connection is not probed.
pub fn close_when_stalled(socket: impl AsFd, timeout: Duration) {
    // It fails only for a connection that has already ended.
    let _ = set_tcp_user_timeout(socket, timeout);
}

/// Limits the output that waits in the kernel to be sent. Bytes in flight are not limited.
pub fn limit_unsent(socket: impl AsFd, bytes: u32) {
    // It fails only for a connection that has already ended.
    let _ = socket2::SockRef::from(&socket).set_tcp_notsent_lowat(bytes);
}

/// Fills `buf` from the page cache without waiting for the disk. Returns whether all of it was there, or `None` if the file system
/// cannot tell. Errors count as absent: an ordinary read reports them.
pub fn read_resident(file: &File, offset: u64, buf: &mut [u8]) -> Option<bool> {
    let len = buf.len();
    match rustix::io::preadv2(file, &mut [io::IoSliceMut::new(buf)], offset, rustix::io::ReadWriteFlags::NOWAIT) {
        // Container sandboxes refuse unknown system calls with `EPERM`.
        Err(Errno::OPNOTSUPP | Errno::NOSYS | Errno::INVAL | Errno::PERM) => None,
        read => Some(read == Ok(len)),
    }
}

/// Reserves disk space for the first `len` bytes of a file without changing its length, so that a full disk is known before
/// anything is written. Does nothing on file systems that cannot.
///
/// # Errors
/// Of the file system, above all when it is full.
pub fn preallocate(file: &File, len: u64) -> io::Result<()> {
    match rustix::fs::fallocate(file, rustix::fs::FallocateFlags::KEEP_SIZE, 0, len) {
        // Some file systems give up when a signal arrives.
        Err(Errno::OPNOTSUPP | Errno::NOSYS | Errno::INVAL | Errno::INTR) | Ok(()) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Lets other threads run before the calling one, for as long as it lives. For threads that no client waits for.
pub fn lower_thread_priority() {
    // Where that is forbidden, the thread keeps its equal share.
    let _ = rustix::process::nice(BACKGROUND_NICENESS);
}

/// Moves the calling thread into the network namespace that this file stands for.
pub fn enter_network_namespace(namespace: &std::fs::File) -> std::io::Result<()> {
    use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
    Ok(move_into_link_name_space(std::os::fd::AsFd::as_fd(namespace), Some(LinkNameSpaceType::Network))?)
}

/// Memory and processor time of this process.
#[must_use]
pub fn process_usage() -> ProcessUsage {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let stat = fs::read_to_string("/proc/self/stat").unwrap_or_default();
    // The name in parentheses may contain blanks; the fields after it do not.
    let fields: Vec<&str> = stat.rsplit_once(')').map_or("", |(_, rest)| rest).split_whitespace().collect();
    let ticks = |at: usize| fields.get(at).and_then(|field| field.parse::<u64>().ok()).unwrap_or(0);
    let time = |at: usize| Duration::from_millis(ticks(at).saturating_mul(TICK.as_millis() as u64));
    ProcessUsage {
        resident_bytes: bytes_field(&status, "VmRSS:").unwrap_or(0),
        resident_peak_bytes: bytes_field(&status, "VmHWM:").unwrap_or(0),
        cpu_user: time(11),
        cpu_system: time(12),
    }
}

/// The address space, threads and open files of this process. It takes time in proportion to the open files.
#[must_use]
pub fn process_resources() -> ProcessResources {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    ProcessResources {
        virtual_bytes: bytes_field(&status, "VmSize:"),
        threads: status.lines().find_map(|line| line.strip_prefix("Threads:")?.trim().parse().ok()),
        open_files: fs::read_dir("/proc/self/fd").ok().map(|files| files.count() as u64),
    }
}

/// Bytes that another process has in main memory.
#[must_use]
pub fn resident_bytes(pid: u32) -> Option<u64> {
    bytes_field(&fs::read_to_string(format!("/proc/{pid}/status")).ok()?, "VmRSS:")
}

/// Bytes of main memory.
#[must_use]
pub fn memory_total() -> Option<u64> {
    bytes_field(&fs::read_to_string("/proc/meminfo").ok()?, "MemTotal:")
}

/// Bytes of memory that this process may use: the lower of the machine's memory and the limit of its control group.
#[must_use]
pub fn memory_limit() -> Option<u64> {
    memory_total().into_iter().chain(crate::cgroup::memory_limit("/".as_ref())).min()
}

/// Cores that this process may use: the lower of its CPU affinity and the quota of its control group, which may be a fraction.
#[must_use]
pub fn cpu_limit() -> f64 {
    let cores = match rustix::thread::sched_getaffinity(None) {
        Ok(affinity) => f64::from(affinity.count()),
        Err(_) => std::thread::available_parallelism().map_or(1.0, |cores| cores.get() as f64),
    };
    crate::cgroup::cpu_limit("/".as_ref()).map_or(cores, |quota| quota.min(cores))
}

/// Text that is equal in two processes only if their [`since_boot`](crate::since_boot) is the same clock.
#[must_use]
pub fn boot_id() -> Option<String> {
    // A time namespace shifts the clock.
    let offsets = fs::read_to_string("/proc/self/timens_offsets").unwrap_or_default();
    Some(fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()? + &offsets)
}

/// Name and release of the operating system, as `uname -sr` prints them.
#[must_use]
pub fn os_release() -> Option<String> {
    Some(format!("Linux {}", fs::read_to_string("/proc/sys/kernel/osrelease").ok()?.trim()))
}

/// Name and ID of the process that listens on a TCP port, if this user may see it.
#[must_use]
pub fn port_owner(port: u16) -> Option<String> {
    let inode = ["/proc/net/tcp", "/proc/net/tcp6"]
        .iter()
        .filter_map(|path| fs::read_to_string(path).ok())
        .find_map(|table| listening_inode(&table, port))?;
    let wanted = format!("socket:[{inode}]");
    for process in fs::read_dir("/proc").ok()?.flatten() {
        let name = process.file_name();
        let Some(pid) = name.to_str().filter(|n| n.bytes().all(|b| b.is_ascii_digit())) else { continue };
        let Ok(files) = fs::read_dir(process.path().join("fd")) else { continue };
        if files.flatten().any(|f| fs::read_link(f.path()).is_ok_and(|l| l.as_os_str() == wanted.as_str())) {
            let command = fs::read_to_string(process.path().join("comm")).unwrap_or_default();
            return Some(format!("{} (pid {pid})", command.trim()));
        }
    }
    None
}

/// The value of a line such as `VmRSS:  61440 kB`, in bytes.
fn bytes_field(text: &str, field: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(field))?;
    let kib: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kib << 10)
}

/// The inode of the socket listening on `port` in a table of the form of `/proc/net/tcp`.
fn listening_inode(table: &str, port: u16) -> Option<u64> {
    /// The state `TCP_LISTEN`, as the table writes it.
    const LISTEN: &str = "0A";
    table.lines().skip(1).find_map(|line| {
        let fields: Vec<_> = line.split_whitespace().collect();
        let (_, hex) = fields.get(1)?.rsplit_once(':')?;
        let matches = u16::from_str_radix(hex, 16).ok()? == port && *fields.get(3)? == LISTEN;
        if matches { fields.get(9)?.parse().ok() } else { None }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn reads_memory_fields() {
        assert_eq!(bytes_field("Name:\tx\nVmRSS:\t   61440 kB\n", "VmRSS:"), Some(60 << 20));
        assert_eq!(bytes_field("Name:\tx\n", "VmRSS:"), None);
        assert!((1..memory_total().unwrap()).contains(&process_usage().resident_bytes));
    }

    #[test]
    fn finds_the_listener_in_the_table() {
        let table = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n\
             \x20  0: 0100007F:18EB 0100007F:9C40 01 00000000:00000000 00:00000000 00000000     0        0 111 1 0 20 4 30 10 -1\n\
             \x20  1: 0100007F:18EB 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 222 1 0 100 0 0 10 0\n";
        assert_eq!(listening_inode(table, 6379), Some(222));
        assert_eq!(listening_inode(table, 6380), None);
    }

    #[test]
    fn a_port_in_use_names_its_owner() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let owner = port_owner(listener.local_addr().unwrap().port()).unwrap();
        assert!(owner.ends_with(&format!("(pid {})", std::process::id())), "{owner}");
    }

    #[test]
    fn the_user_timeout_is_set_in_milliseconds() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let socket = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        for (timeout, ms) in [(Duration::from_secs(3), 3_000), (Duration::ZERO, 1), (Duration::MAX, i32::MAX as u32)] {
            set_tcp_user_timeout(&socket, timeout).unwrap();
            assert_eq!(rustix::net::sockopt::tcp_user_timeout(&socket).unwrap(), ms);
        }
    }
}
