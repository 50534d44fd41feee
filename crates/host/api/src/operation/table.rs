//! The table of operations: method, path, access and bodies of each.

mod applications;
mod cluster;
mod monitoring;
mod namespaces;
mod privacy;
mod recovery;
mod restores;
mod status;
mod users;

use super::Spec;
use crate::{Access, Right};

const VIEW: Access = Access::Cluster(Right::View);
const OPERATE: Access = Access::Cluster(Right::Operate);
const ADMIN: Access = Access::Cluster(Right::Admin);
const USERS: Access = Access::Guarded(Right::Admin);

const AREAS: &[&[Spec]] = &[
    status::ROWS,
    namespaces::ROWS,
    restores::ROWS,
    applications::ROWS,
    users::ROWS,
    cluster::ROWS,
    privacy::ROWS,
    monitoring::ROWS,
    recovery::ROWS,
];

/// The number of rows.
pub(super) const COUNT: usize = count(AREAS);

/// All rows, in the order of the reference.
pub(crate) fn specs() -> impl Iterator<Item = &'static Spec> {
    AREAS.iter().copied().flatten()
}

const fn count(areas: &[&[Spec]]) -> usize {
    match areas {
        [] => 0,
        [first, rest @ ..] => first.len() + count(rest),
    }
}
