//! Runs the workloads and checkers against a real cluster while faults are injected.
