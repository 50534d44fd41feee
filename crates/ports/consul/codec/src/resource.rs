//! The logical names that a request touches, for the audit log and for traces.

/// One name such as `services/web`, or all names with a prefix.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Resource {
    /// The name or prefix.
    pub name: String,
    /// Whether it is a prefix.
    pub is_prefix: bool,
    /// Whether the request may change it.
    pub is_write: bool,
}

impl Resource {
    pub(crate) fn read(name: String) -> Resource {
        Resource { name, is_prefix: false, is_write: false }
    }

    pub(crate) fn read_all(prefix: &str) -> Resource {
        Resource { name: prefix.to_owned(), is_prefix: true, is_write: false }
    }

    pub(crate) fn write(name: String) -> Resource {
        Resource { name, is_prefix: false, is_write: true }
    }
}
