//! Reads with indexes, and blocking queries.

use crate::view::{Topic, View};
use crate::waiters::Awaited;
use crate::{Error, Registry};
use futures_util::future::{Either, select};
use layer::Consistency;
use std::pin::pin;

/// A result, which has been the same from `index` to `revision`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Indexed<T> {
    /// The result.
    pub value: T,
    /// For `X-Consul-Index`. It is at least 1.
    pub index: i64,
    /// The revision that it was read at.
    pub revision: i64,
}

impl<T> Indexed<T> {
    /// Converts the result.
    pub fn map<U>(self, convert: impl FnOnce(T) -> U) -> Indexed<U> {
        Indexed { value: convert(self.value), index: self.index, revision: self.revision }
    }
}

impl Registry {
    /// Reads from the view. `read` is also given the index, and must use nothing that lies outside `topic`.
    ///
    /// # Errors
    /// Those of [`Registry::sync`].
    pub async fn read<T>(
        &self,
        topic: &Topic,
        consistency: Consistency,
        read: impl FnOnce(&View, i64) -> T,
    ) -> Result<Indexed<T>, Error> {
        self.sync(consistency).await?;
        let (value, index, revision) = {
            let view = self.view();
            let index = view.index(topic);
            (read(&view, index), index, view.revision())
        };
        assert!((1..=revision).contains(&index), "an index is a past revision");
        if consistency == Consistency::Linearizable {
            self.confirm(index).await?;
        }
        Ok(Indexed { value, index, revision })
    }

    /// A blocking query: repeats `read` until its result differs from the one at index `after`, or `until` completes.
    /// With `after` 0 it reads once. `read` must cover `topic`, through [`Registry::read`] or the reads of [`kv`](crate::kv).
    ///
    /// A change of the topic that leaves the result equal does not end the query.
    ///
    /// # Errors
    /// Those of `read`.
    pub async fn block<T: PartialEq, E, F: Future<Output = Result<Indexed<T>, E>>>(
        &self,
        topic: &Topic,
        consistency: Consistency,
        after: i64,
        until: impl Future<Output = ()>,
        read: impl Fn(Consistency) -> F,
    ) -> Result<Indexed<T>, E> {
        if after <= 0 {
            return read(consistency).await;
        }
        let subscription = self.mirror.waiters.subscribe(Awaited::Topic(topic.clone()));
        let mut known = read(consistency).await?;
        if known.index > after {
            return Ok(known);
        }
        let mut until = pin!(until);
        while let Either::Right(_) = select(until.as_mut(), subscription.signal.raised()).await {
            // The view only moves forward, so this read is as recent as the first.
            let next = read(Consistency::Eventual).await?;
            // A result from before `after` need not be the one that the client has.
            let is_unchanged = known.revision >= after && next.value == known.value;
            if next.index > after && !is_unchanged {
                return Ok(next);
            }
            known = next;
        }
        // A node that was cut off meanwhile must not report "unchanged" to a linearizable query.
        let last = read(consistency).await?;
        // The client's index may come from a node with a higher floor. It is valid here too, and a lower one would reset the client.
        Ok(Indexed { index: if after <= last.revision { last.index.max(after) } else { last.index }, ..last })
    }

    /// The queries that are blocked now.
    #[must_use]
    pub fn blocked_queries(&self) -> usize {
        self.mirror.waiters.blocked()
    }
}
