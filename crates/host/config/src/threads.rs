//! The numbers of threads that `auto` stands for.
//!
//! The memory budget bounds them, because a container without a CPU limit sees all cores of its machine, however small it is.

/// The budget that each worker needs. A worker has eleven threads, and a log of its own on disk.
const BUDGET_BYTES_PER_WORKER: usize = 256 << 20;
/// The budget that each I/O thread needs. A thread keeps allocator pages of its own.
const BUDGET_BYTES_PER_IO_THREAD: usize = 64 << 20;

/// `workers = "auto"`.
#[must_use]
pub fn default_workers(cores: usize, budget_bytes: usize) -> usize {
    (cores / 2).min(budget_bytes / BUDGET_BYTES_PER_WORKER).max(1)
}

/// `io_threads = "auto"`.
#[must_use]
pub fn default_io_threads(cores: usize, budget_bytes: usize) -> usize {
    cores.min(budget_bytes / BUDGET_BYTES_PER_IO_THREAD).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_scarcer_of_cores_and_memory_decides() {
        // 716 MiB is the budget of the Helm chart's nodes.
        for (cores, budget_mib, expected) in
            [(96, 716, (2, 11)), (96, 128, (1, 2)), (96, 65_536, (48, 96)), (8, 2048, (4, 8)), (1, 65_536, (1, 1))]
        {
            let derived = (default_workers(cores, budget_mib << 20), default_io_threads(cores, budget_mib << 20));
            assert_eq!(derived, expected, "{cores} cores, {budget_mib} MiB");
        }
    }
}
