//! Revocation. Its deletions have no condition, so concurrent touches, updates and rotations cannot make it fail.

use crate::record::{Stored, check_user};
use crate::{Access, Authorizer, Error, Handle, Scope, SessionId, Sessions, keys};
use layer::session_keys::UserTag;
use layer::{Consistency, Txn};

impl Sessions {
    /// Revokes the session of an id. Returns whether there was one.
    pub async fn revoke(&self, caller: &dyn Authorizer, id: &SessionId) -> Result<bool, Error> {
        self.revoke_if(caller, id.handle(), |stored| stored.record.id_digest == id.digest()[..]).await
    }

    /// Revokes the session of a handle, whatever its id is. Returns whether there was one.
    pub async fn revoke_handle(&self, caller: &dyn Authorizer, handle: Handle) -> Result<bool, Error> {
        self.revoke_if(caller, handle, |_| true).await
    }

    /// Revokes all sessions of a user, or all but one, in one write. Returns their number, with expired ones that were still stored.
    pub async fn revoke_all(&self, caller: &dyn Authorizer, user: &str, except: Option<Handle>) -> Result<u64, Error> {
        check_user(user)?;
        caller.authorize(Scope::User(user), Access::Write)?;
        let Some(tag) = self.tag(user).await? else { return Ok(0) };
        let mut txn = Txn::default();
        keys::delete_others(&mut txn, tag, except.into_iter().filter(|kept| UserTag::of(*kept) == tag).collect());
        Ok(self.keyspace.commit(txn).await?.deleted / keys::KEYS_PER_SESSION)
    }

    /// A session that has expired here is deleted too, because it may be live by another node's clock.
    async fn revoke_if(
        &self,
        caller: &dyn Authorizer,
        handle: Handle,
        matches: impl FnOnce(&Stored) -> bool,
    ) -> Result<bool, Error> {
        let (entry, _) = self.keyspace.get(keys::record(handle), Consistency::Linearizable).await?;
        let Some(stored) = entry.map(Stored::decode).transpose()?.filter(matches) else { return Ok(false) };
        caller.authorize(Scope::User(&stored.record.user), Access::Write)?;
        let mut txn = Txn::default();
        keys::delete(&mut txn, handle);
        Ok(self.keyspace.commit(txn).await?.deleted > 0)
    }
}
