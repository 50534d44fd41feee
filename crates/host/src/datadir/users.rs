//! The user list that a node enforces from its start, before it reaches the system shard.

use crate::error::StartError;
use access::Users;
use storage::{EngineError, Store};

/// The engine's record of the users.
pub(super) const USERS_RECORD: &str = "users";

/// The users that were in force last. `None` when this node has never known the cluster's, or lost them with its engine.
///
/// # Errors
/// When they cannot be read: starting without them would lift their restrictions.
pub fn load_users(store: &Store) -> Result<Option<Users>, StartError> {
    let Some(encoded) = store.get_local(USERS_RECORD)? else { return Ok(None) };
    let users = Users::decode(&encoded).map_err(|e| EngineError::Damaged(format!("the users do not decode: {e}")))?;
    Ok(Some(users))
}

/// Keeps users for the next start.
///
/// # Errors
/// Of the engine.
pub(crate) fn save_users(store: &Store, users: &Users) -> Result<(), EngineError> {
    store.put_local(USERS_RECORD, users.encode())
}
