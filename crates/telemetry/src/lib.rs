//! Metrics as values.

mod histogram;

pub use histogram::Histogram;
