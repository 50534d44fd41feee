//! A replica's progress in the consistency check that an operator last requested.

/// See the module.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RequestedCheck {
    /// The log entry with the request.
    pub index: u64,
    /// `None` while it runs.
    pub result: Option<CheckResult>,
}

/// How a consistency check ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CheckResult {
    /// All voters had the same checksum in every span.
    Equal,
    /// Some checksums differed.
    Differed,
    /// Some checksums were missing.
    Incomplete,
    /// The shard has one voter.
    SingleReplica,
}
