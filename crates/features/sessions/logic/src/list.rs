//! Pages of live sessions.

use crate::record::{Stored, check_user};
use crate::{Access, Authorizer, Error, Handle, Scope, Session, Sessions, keys};
use layer::{Consistency, Span};

/// The most sessions of one page.
pub const PAGE_MAX: u32 = 1000;
/// The size that is read for each session of a page. Few records are larger.
const RECORD_BYTES: u32 = 1024;

/// Sessions in the order of their handles, as of one revision.
#[derive(Clone, Debug, Default)]
pub struct Listing {
    /// The live sessions. There may be fewer than the limit, or none, although more follow.
    pub sessions: Vec<Session>,
    /// Where the next page begins, if there is one.
    pub next: Option<Handle>,
}

impl Sessions {
    /// Up to `limit` sessions of one user or of all, whose handles follow `after`.
    pub async fn list(
        &self,
        caller: &dyn Authorizer,
        user: Option<&str>,
        after: Option<Handle>,
        limit: u32,
    ) -> Result<Listing, Error> {
        check_listing(user, limit)?;
        caller.authorize(user.map_or(Scope::All, Scope::User), Access::Read)?;
        let mut span = match user {
            Some(user) => match self.tag(user).await? {
                Some(tag) => keys::records(Some(tag)),
                None => return Ok(Listing::default()),
            },
            None => keys::records(None),
        };
        if let Some(after) = after {
            span.start = span.start.max(Span::after(keys::record(after).as_bytes()));
        }
        if span.start >= span.end {
            return Ok(Listing::default());
        }
        let page = self.keyspace.page(span.request(), limit * RECORD_BYTES, Consistency::Linearizable).await?;
        let (mut entries, mut sessions, mut last, now) =
            (page.entries.into_iter(), Vec::new(), None, self.keyspace.time().await?);
        while sessions.len() < limit as usize
            && let Some(entry) = entries.next()
        {
            let stored = Stored::decode(entry)?;
            last = Some(stored.handle);
            sessions.extend(stored.record.is_live(now).then(|| stored.into_session()));
        }
        Ok(Listing { sessions, next: last.filter(|_| entries.len() > 0 || page.rest.is_some()) })
    }
}

/// Checks the arguments of [`Sessions::list`].
///
/// # Errors
/// One is out of range.
pub fn check_listing(user: Option<&str>, limit: u32) -> Result<(), Error> {
    if !(1..=PAGE_MAX).contains(&limit) {
        return Err(Error::Invalid(format!("the limit must be from 1 to {PAGE_MAX}")));
    }
    user.map_or(Ok(()), check_user)
}
