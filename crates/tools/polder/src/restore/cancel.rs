//! `polder backup restore --cancel`. What a standby has loaded may be the last copy.

use super::standby;
use crate::admin::{Failure, Output, call};
use crate::confirm::{Confirmation, Preview};
use api::{Client, ErrorCode};
use serde_json::json;
use std::collections::BTreeSet;

pub fn run(client: &Client, id: u32, confirmation: Confirmation) -> Result<Output, Failure> {
    let preview = |client: &Client| {
        let unknown = || api::Error::new(ErrorCode::RestoreNotFound, format!("there is no running restore {id}"));
        let restore = client.restores()?.restores.into_iter().find(|restore| restore.id == id).ok_or_else(unknown)?;
        let names: BTreeSet<_> = restore.shards.iter().map(|shard| shard.namespace.as_str()).collect();
        let mut text = format!("This deletes what restore {id} has loaded of {}.\n", Vec::from_iter(names).join(", "));
        text.extend(standby::describe(&restore).map(|line| line + "\n"));
        Ok(Preview::loss(text, json!({ "restore": restore })))
    };
    if let Some(dry_run) = confirmation.check_with(client, "Cancel it?", preview)? {
        return Ok(dry_run);
    }
    call(client, |client| client.cancel_restore(id))?;
    Ok(Output::done(format!("Restore {id} is cancelled.\n")))
}
