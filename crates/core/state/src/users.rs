//! ACL SETUSER and ACL DELUSER: changes of the users in the system shard.
//!
//! The reply holds Redis' reply and all users after the change, so that the receiving node can enforce them before it
//! answers its client.

use crate::coordination::Document;
use crate::ctx::Ctx;
use crate::dispatch::{Row, led};
use crate::env::Formats;
use crate::reply::{Outcome, fail, fail_with};
use access::Users;
use command::{Command, Reply};

pub(crate) const ROWS: &[Row] = &[led("acl|setuser", set), led("acl|deluser", delete)];

fn set(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    change(ctx, |users| users.execute(&cmd.args[2], &cmd.args[3..]).map(|()| Reply::OK))
}

fn delete(ctx: &mut Ctx<'_>, cmd: &Command) -> Outcome {
    change(ctx, |users| users.delete(&cmd.args[2..]).map(|gone| Reply::Integer(gone as i64)))
}

fn change(ctx: &mut Ctx<'_>, work: impl FnOnce(&mut Users) -> Result<Reply, access::Refused>) -> Outcome {
    let mut users = match Document::Users.read(ctx.staging()?)? {
        None => Users::default(),
        Some(bytes) => match Users::decode(&bytes) {
            Ok(users) => users,
            Err(_) => {
                return fail(
                    "ERR the users were written by a later version that the system shard's leader cannot read",
                );
            }
        },
    };
    let before = users.clone();
    let reply = match work(&mut users) {
        Ok(reply) => reply,
        Err(refused) => return fail_with(refused.to_string()),
    };
    if ctx.env.allows(Formats::Extended) {
        users.keep_landings(&before);
    } else if users.are_extended() {
        return fail("ERR this needs cluster version 25; see `polder cluster upgrade`");
    }
    let bytes = users.encode();
    if users.version() > before.version() {
        Document::Users.write(ctx.staging()?, bytes.clone())?;
    }
    Ok(Reply::Array(vec![reply, Reply::Bulk(bytes)]))
}
