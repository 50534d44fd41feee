//! A user's key patterns, applied to the names that a layer gives its resources.

use crate::Span;
use command::Grants;
use etcd::authpb::{Permission, permission::Type};
use std::sync::Arc;

/// What a caller may read and write. A layer checks this itself, since one operation touches keys that its caller never names.
#[derive(Clone, PartialEq, Debug)]
pub struct Permissions(Option<Arc<Grants>>);

impl Permissions {
    /// Those of the node itself, and of every caller while no login is required.
    pub const ALL: Permissions = Permissions(None);

    /// Those of a cluster user in one namespace.
    #[must_use]
    pub fn of(grants: Grants) -> Permissions {
        if grants.is_root { Permissions::ALL } else { Permissions(Some(Arc::new(grants))) }
    }

    /// Whether the resource may be read.
    #[must_use]
    pub fn may_read(&self, name: &str) -> bool {
        self.covers(Type::Read, name.as_bytes(), || Span::after(name.as_bytes()).to_vec())
    }

    /// Whether the resource may be written.
    #[must_use]
    pub fn may_write(&self, name: &str) -> bool {
        self.covers(Type::Write, name.as_bytes(), || Span::after(name.as_bytes()).to_vec())
    }

    /// Whether every resource with a prefix may be read.
    #[must_use]
    pub fn may_read_all(&self, prefix: &str) -> bool {
        self.covers(Type::Read, prefix.as_bytes(), || Span::prefix(prefix).end.to_vec())
    }

    /// Whether every resource with a prefix may be written.
    #[must_use]
    pub fn may_write_all(&self, prefix: &str) -> bool {
        self.covers(Type::Write, prefix.as_bytes(), || Span::prefix(prefix).end.to_vec())
    }

    /// Whether any resource may be written.
    #[must_use]
    pub fn may_write_any(&self) -> bool {
        self.0.as_ref().is_none_or(|grants| grants.permissions.iter().any(|granted| granted.perm_type() != Type::Read))
    }

    /// Whether the caller has no permission at all.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.as_ref().is_some_and(|grants| grants.permissions.is_empty())
    }

    fn covers(&self, wanted: Type, start: &[u8], end: impl FnOnce() -> Vec<u8>) -> bool {
        let Some(grants) = &self.0 else { return true };
        let end = end();
        let contains = |granted: &Permission| match &granted.range_end[..] {
            [] => granted.key == start && end == Span::after(start),
            [0] => &granted.key[..] <= start,
            limit => &granted.key[..] <= start && &end[..] <= limit,
        };
        let has_type = |granted: &&Permission| [wanted, Type::Readwrite].contains(&granted.perm_type());
        grants.permissions.iter().filter(has_type).any(contains)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_needs_a_permission_that_contains_it() {
        let granted = |kind: Type, key: &'static str, end: &'static str| Permission {
            perm_type: kind as i32,
            key: key.into(),
            range_end: end.into(),
        };
        let permissions = vec![
            granted(Type::Read, "\0", "\0"),
            granted(Type::Write, "kv/a/", "kv/a0"),
            granted(Type::Write, "one", ""),
        ];
        let user = Permissions::of(Grants { is_root: false, permissions });
        assert!(user.may_read("anything") && user.may_read_all("kv/"));
        assert!(user.may_write("kv/a/b") && user.may_write_all("kv/a/") && user.may_write("one"));
        assert!(!user.may_write("kv/a0") && !user.may_write_all("kv/a") && !user.may_write_all("one"));
        assert!(!user.may_write("one1") && Permissions::of(Grants::default()).is_empty());
    }
}
