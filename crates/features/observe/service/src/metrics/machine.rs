//! The node's use of its machine, and its limits. The autoscaler reads the `polder_` metrics among these.

use host::{DiskUse, Node, tasks};
use platform::{ProcessResources, ProcessUsage};
use rustix::process::{Resource, getrlimit};
use std::path::Path;
use telemetry::Registry;

/// A value that cannot be read is 0.
#[derive(Clone, Copy, Debug, Default)]
struct Machine {
    usage: ProcessUsage,
    resources: ProcessResources,
    cores: f64,
    memory: u64,
    disk: DiskUse,
}

pub(super) async fn collect(node: &Node, metrics: &mut Registry) {
    let data = node.config.data_dir.clone();
    let machine = tasks::blocking(move || measure(&data)).await;
    let cpu = machine.usage.cpu_user + machine.usage.cpu_system;
    metrics.gauge("polder_resident_bytes", "Resident memory.", node.gateway.usage().resident);
    metrics.gauge("polder_memory_bytes", "Memory of the machine, or the cgroup limit if lower.", machine.memory);
    metrics.counter("polder_cpu_microseconds_total", "CPU time used.", cpu.as_micros() as u64);
    metrics.gauge("polder_cores", "Cores that the node may use; a cgroup quota can be a fraction.", machine.cores);
    metrics.gauge("polder_disk_used_bytes", "Size of the data directory.", machine.disk.used);
    metrics.gauge("polder_disk_free_bytes", "Free space on the data directory's disk.", machine.disk.free);
    if !node.config.is_gateway() {
        metrics.gauge("polder_disk_size_bytes", "Size of the data directory's disk.", machine.disk.size);
    }
    metrics.seconds_counter("process_cpu_seconds_total", "CPU time used, in user and kernel mode.", cpu);
    metrics.gauge("process_start_time_seconds", "When the node started.", node.meters.started.0.0 / 1000);
    for (name, help, value) in [
        ("process_virtual_memory_bytes", "Size of the address space.", machine.resources.virtual_bytes),
        ("process_threads", "Threads.", machine.resources.threads),
        ("process_open_fds", "Open file descriptors.", machine.resources.open_files),
        ("process_max_fds", "The limit of open file descriptors.", getrlimit(Resource::Nofile).current),
    ] {
        value.into_iter().for_each(|value| metrics.gauge(name, help, value));
    }
}

/// Blocks on file I/O.
fn measure(data: &Path) -> Machine {
    Machine {
        usage: platform::process_usage(),
        resources: platform::process_resources(),
        cores: platform::cpu_limit(),
        memory: platform::memory_limit().unwrap_or(0),
        disk: DiskUse::of(data),
    }
}
