//! The memory and CPU limits that control groups (v1 and v2) put on this process.
//!
//! `/proc/self/cgroup` names the process's group in each hierarchy, and `/proc/self/mountinfo` says where each hierarchy is
//! mounted and which group is the root of that mount. A limit is the lowest one of the group and its visible ancestors.
//! See `cgroups(7)` and `cgroup_namespaces(7)`.

use std::ffi::OsString;
use std::fs;
use std::os::unix::ffi::OsStringExt as _;
use std::path::{Component, Path, PathBuf};

/// Version 1 shows "no limit" as `i64::MAX` rounded down to a page.
const UNLIMITED_BYTES_MIN: u64 = 1 << 62;

/// The lowest memory limit in bytes. `root` is the root of the file system.
pub(crate) fn memory_limit(root: &Path) -> Option<u64> {
    let limits = |group: PathBuf| {
        let files = ["memory.max", "memory.high", "memory.limit_in_bytes"].map(|file| read(&group, file).parse().ok());
        // Version 1 also reports the limits of ancestors that are not visible in a container.
        let stat = read(&group, "memory.stat");
        let inherited = stat.lines().find_map(|line| line.strip_prefix("hierarchical_memory_limit ")?.parse().ok());
        files.into_iter().chain([inherited]).flatten()
    };
    groups(root, "memory").into_iter().flat_map(limits).filter(|bytes| (1..UNLIMITED_BYTES_MIN).contains(bytes)).min()
}

/// The lowest CPU quota in cores. `root` is the root of the file system.
pub(crate) fn cpu_limit(root: &Path) -> Option<f64> {
    // "No quota" is `max` in version 2 and `-1` in version 1.
    let cores = |quota: &str, period: &str| {
        let [quota, period] = [quota, period].map(|micros| micros.parse::<u64>().ok().filter(|micros| *micros > 0));
        Some(quota? as f64 / period? as f64)
    };
    let limit = |group: PathBuf| match read(&group, "cpu.max").split_once(' ') {
        Some((quota, period)) => cores(quota, period),
        None => cores(&read(&group, "cpu.cfs_quota_us"), &read(&group, "cpu.cfs_period_us")),
    };
    groups(root, "cpu").into_iter().filter_map(limit).reduce(f64::min)
}

/// The trimmed text of a file; empty if it cannot be read.
fn read(directory: &Path, file: &str) -> String {
    String::from_utf8_lossy(&fs::read(directory.join(file)).unwrap_or_default()).trim().to_owned()
}

/// The directories of the process's group and its ancestors, in the hierarchy that has `controller`.
fn groups(root: &Path, controller: &str) -> Vec<PathBuf> {
    let has_controller = |list: &str| list.split(',').any(|name| name == controller);
    let memberships = read(root, "proc/self/cgroup");
    let memberships = || memberships.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
    // On a hybrid system a controller that is bound to a version 1 hierarchy is absent from version 2.
    let v1 = memberships().find(|(controllers, _)| has_controller(controllers));
    let Some((_, group)) = v1.or_else(|| memberships().find(|(controllers, _)| controllers.is_empty())) else {
        return Vec::new();
    };
    let mut directories = Vec::new();
    for mount in read(root, "proc/self/mountinfo").lines().filter_map(Mount::parse) {
        let is_hierarchy = match v1 {
            Some(_) => mount.kind == "cgroup" && has_controller(mount.options),
            None => mount.kind == "cgroup2",
        };
        let Ok(relative) = Path::new(group).strip_prefix(&mount.root) else { continue };
        // A group outside the process's cgroup namespace is shown with `..`; the mount's limits do not apply to it.
        if is_hierarchy && !relative.components().any(|part| part == Component::ParentDir) {
            let point = root.join(mount.point.strip_prefix("/").unwrap_or(&mount.point));
            directories.extend(relative.ancestors().map(|group| point.join(group)));
        }
    }
    directories
}

/// One line of `mountinfo`; see `proc_pid_mountinfo(5)`.
struct Mount<'a> {
    /// The group that is visible at `point`.
    root: PathBuf,
    point: PathBuf,
    kind: &'a str,
    options: &'a str,
}

impl Mount<'_> {
    fn parse(line: &str) -> Option<Mount<'_>> {
        let (mount, file_system) = line.split_once(" - ")?;
        let (mut mount, mut file_system) = (mount.split(' '), file_system.split(' '));
        let (root, point) = (unescape(mount.nth(3)?), unescape(mount.next()?));
        Some(Mount { root, point, kind: file_system.next()?, options: file_system.nth(1)? })
    }
}

/// Decodes the octal escapes (`\040`) of a path in `mountinfo`.
fn unescape(path: &str) -> PathBuf {
    let mut parts = path.split('\\');
    let mut bytes = Vec::from(parts.next().unwrap_or_default());
    for part in parts {
        let escape = part.split_at_checked(3).and_then(|(code, rest)| Some((u8::from_str_radix(code, 8).ok()?, rest)));
        let (byte, rest) = escape.unwrap_or((b'\\', part));
        bytes.push(byte);
        bytes.extend_from_slice(rest.as_bytes());
    }
    OsString::from_vec(bytes).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    const V2: &str = "30 20 0:26 / /cg rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate";
    const HYBRID: &str = "31 20 0:27 / /cg/memory rw - cgroup cgroup rw,memory\n\
        32 20 0:28 / /cg/cpuset rw - cgroup cgroup rw,cpuset\n\
        33 20 0:29 / /cg/cpu,cpuacct rw - cgroup cgroup rw,cpu,cpuacct\n\
        34 20 0:30 / /cg/unified rw - cgroup2 cgroup2 rw";
    const V1_UNLIMITED: &str = "9223372036854771712";

    /// The limits in a file tree with these memberships, mounts, and files below `/cg`.
    fn limits(cgroup: &str, mountinfo: &str, files: &[(&str, &str)]) -> (Option<u64>, Option<f64>) {
        let root = tempfile::tempdir().unwrap();
        let proc = [("proc/self/cgroup".to_owned(), cgroup), ("proc/self/mountinfo".to_owned(), mountinfo)];
        for (path, text) in files.iter().map(|(path, text)| (format!("cg/{path}"), *text)).chain(proc) {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, format!("{text}\n")).unwrap();
        }
        (memory_limit(root.path()), cpu_limit(root.path()))
    }

    #[test]
    fn v2_takes_the_lowest_limit_of_the_group_and_its_ancestors() {
        let files = [
            ("a/memory.max", "1000"),
            ("a/cpu.max", "50000 100000"),
            ("a/b:c/memory.max", "max"),
            ("a/b:c/memory.high", "2000"),
            ("a/b:c/cpu.max", "200000 100000"),
            ("other/memory.max", "1"),
        ];
        assert_eq!(limits("0::/a/b:c", V2, &files), (Some(1000), Some(0.5)));
        assert_eq!(limits("0::/a/b:c", V2, &files[2..]), (Some(2000), Some(2.0)));
    }

    #[test]
    fn v2_in_a_namespace_reads_the_root_of_the_mount() {
        let files = [("memory.max", "1000"), ("memory.high", "900"), ("cpu.max", "150000 100000")];
        assert_eq!(limits("0::/", V2, &files), (Some(900), Some(1.5)));
        assert_eq!(limits("0::/../moved", V2, &files), (None, None));
    }

    #[test]
    fn hybrid_mounts_use_the_hierarchy_that_has_the_controller() {
        let files = [
            ("memory/memory.limit_in_bytes", V1_UNLIMITED),
            ("memory/m/memory.limit_in_bytes", "4096"),
            ("memory/m/n/memory.limit_in_bytes", V1_UNLIMITED),
            ("cpu,cpuacct/c/cpu.cfs_quota_us", "25000"),
            ("cpu,cpuacct/c/cpu.cfs_period_us", "100000"),
            ("unified/u/memory.max", "8192"),
        ];
        assert_eq!(
            limits("4:memory:/m/n\n3:cpuset:/\n2:cpu,cpuacct:/c\n0::/u", HYBRID, &files),
            (Some(4096), Some(0.25))
        );
        assert_eq!(limits("2:cpu,cpuacct:/c\n0::/u", HYBRID, &files), (Some(8192), Some(0.25)));
    }

    #[test]
    fn a_container_without_a_namespace_has_its_group_at_the_mount_point() {
        let mounts = r"31 20 0:27 /docker/a\134x2db /cg/my\040memory ro - cgroup cgroup rw,memory";
        let files = [
            ("my memory/memory.limit_in_bytes", "8192"),
            ("my memory/memory.stat", "cache 0\nhierarchical_memory_limit 4096\nhierarchical_memsw_limit 1"),
        ];
        assert_eq!(limits(r"4:memory:/docker/a\x2db", mounts, &files[..1]).0, Some(8192));
        assert_eq!(limits(r"4:memory:/docker/a\x2db", mounts, &files).0, Some(4096));
        assert_eq!(limits("4:memory:/docker/other", mounts, &files).0, None);
    }

    #[test]
    fn absent_unlimited_and_malformed_values_are_no_limit() {
        let v1 = [
            ("memory/memory.limit_in_bytes", V1_UNLIMITED),
            ("cpu,cpuacct/cpu.cfs_quota_us", "-1"),
            ("cpu,cpuacct/cpu.cfs_period_us", "100000"),
        ];
        assert_eq!(limits("4:memory:/\n2:cpu,cpuacct:/", HYBRID, &v1), (None, None));
        assert_eq!(limits("0::/", V2, &[("memory.max", "max"), ("cpu.max", "max 100000")]), (None, None));
        assert_eq!(limits("0::/", V2, &[("memory.max", "lots"), ("cpu.max", "1 0")]), (None, None));
        assert_eq!(limits("nonsense", "1 - \\", &[]), (None, None));
    }
}
