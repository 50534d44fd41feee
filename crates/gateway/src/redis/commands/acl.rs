//! `ACL` and its subcommands. Changes to users run on the system shard.

use super::{NOT_AN_INTEGER, error, integer, text, unsupported, word, wrong_arguments};
use crate::context::Context;
use crate::redis::auth::AccessLog;
use crate::redis::requester::Requester;
use access::{Digest, Selector, User};
use bytes::Bytes;
use cluster::{ClusterVersion, Feature, Layout};
use command::{Category, Command, Reply, Trait, specs};
use stdx::ShardId;

/// The default count of `ACL LOG`.
const DEFAULT_COUNT: usize = 10;
/// The maximum and default length of an `ACL GENPASS` password.
const PASSWORD_BITS_MAX: i64 = 4096;
const PASSWORD_BITS: i64 = 256;

const NO_FILE: Reply = Reply::error(
    "ERR This Redis instance is not configured to use an ACL file. Users are kept by the cluster: what ACL SETUSER changes \
     is durable and in force on every node",
);

pub(crate) fn acl(who: &Requester, command: &Command, cx: Context<'_>) -> Reply {
    let args = &command.args[2..];
    let users = cx.gateway.users.get();
    match command.spec.name {
        "acl|whoami" => Reply::bulk(who.user()),
        "acl|users" => Reply::Array(users.iter().map(|user| Reply::Bulk(user.name.clone())).collect()),
        "acl|list" => {
            let line = |user: &User| [b"user ", user.name.as_ref(), b" ", &user.describe()].concat();
            Reply::Array(users.iter().map(|user| Reply::Bulk(line(user).into())).collect())
        }
        "acl|getuser" => users.get(&args[0]).map_or(Reply::Null, |user| details(user)),
        "acl|cat" => categories(command),
        "acl|genpass" => password(command, cx),
        "acl|log" => log(command, &who.namespace.state.access_log, cx),
        "acl|dryrun" => match users.get(&args[0]) {
            Some(user) => dry_run(&user.within(&who.namespace.state.name), &args[1..]),
            None => error(format!("ERR User '{}' not found", word(&args[0]))),
        },
        "acl|load" | "acl|save" => NO_FILE,
        _ => unsupported(command),
    }
}

/// The command that `CONFIG SET requirepass` stands for, which sets or removes the default user's password.
pub(crate) fn password_change(password: &Bytes) -> Result<Command, Reply> {
    let rule =
        if password.is_empty() { Bytes::from_static(b"nopass") } else { [b">", password.as_ref()].concat().into() };
    let words = ["acl", "setuser", "default", "resetpass"].map(|word| Bytes::from_static(word.as_bytes()));
    Command::parse(words.into_iter().chain([rule]).collect())
}

/// Checks an `ACL SETUSER` or `ACL DELUSER`, and hashes its passwords before they leave this node. Returns the system shard.
pub(crate) fn user_change(who: &Requester, command: &mut Command, cx: Context<'_>) -> Result<ShardId, Reply> {
    who.permit_user_change(command, cx)?;
    if command.spec.name == "acl|setuser" {
        check_version(&command.args[3..], cx.table.map.cluster_version)?;
        command.args[3..].iter_mut().for_each(hash_password);
    }
    let system = cx.table.shards.values().find(|shard| shard.layout == Layout::System);
    system.map(|shard| shard.id).ok_or(Reply::error("CLUSTERDOWN there is no system shard"))
}

/// The password, if the command is `CONFIG SET requirepass`.
pub(crate) fn required_password(command: &Command) -> Option<&Bytes> {
    match &command.args[..] {
        [_, _, name, password] if command.spec.has(Trait::Configures) && name.eq_ignore_ascii_case(b"requirepass") => {
            Some(password)
        }
        _ => None,
    }
}

/// Refuses rules that a node of the cluster may be unable to decode.
fn check_version(rules: &[Bytes], version: ClusterVersion) -> Result<(), Reply> {
    let check = |needed: Feature, what: &str, is_one: fn(&[u8]) -> bool| {
        if version.allows(needed) || !rules.iter().any(|rule| is_one(rule)) {
            return Ok(());
        }
        let why = format!("need cluster version {}; `polder cluster upgrade` says how to get there", needed as u32);
        Err(error(format!("ERR rules for {what} {why}")))
    };
    check(Feature::ConfinedCredentials, "confined credentials", access::is_confined_rule)?;
    check(Feature::OrderByKey, "the order of pipelines", access::is_order_rule)?;
    check(Feature::ReadConsistency, "namespaces and consistency", access::is_scope_rule)?;
    check(Feature::Identity, "roles, API tokens and Argon2id hashes", access::is_identity_rule)
}

fn hash_password(rule: &mut Bytes) {
    let sign = match rule.first() {
        Some(b'>') => '#',
        Some(b'<') => '!',
        _ => return,
    };
    *rule = format!("{sign}{}", Digest::of(&rule[1..])).into();
}

fn details(user: &User) -> Reply {
    let flags = user.flags().into_iter().map(text).collect();
    let passwords = user.passwords().into_iter().map(text).collect();
    let mut fields = vec![(text("flags"), Reply::Set(flags)), (text("passwords"), Reply::Array(passwords))];
    fields.extend(permissions(user.root()));
    let selectors = user.selectors().iter().map(|selector| Reply::Map(permissions(selector)));
    fields.push((text("selectors"), Reply::Array(selectors.collect())));
    // Only for users with scope rules or roles, so that other users look as they do in Redis.
    let scope = user.scope_rules();
    fields.extend((!scope.is_empty()).then(|| (text("polder"), text(scope.join(" ")))));
    Reply::Map(fields)
}

fn permissions(selector: &Selector) -> Vec<(Reply, Reply)> {
    vec![
        (text("commands"), text(selector.commands())),
        (text("keys"), Reply::Bulk(selector.keys().into())),
        (text("channels"), Reply::Bulk(selector.channels().into())),
    ]
}

fn categories(command: &Command) -> Reply {
    match &command.args[2..] {
        [] => Reply::Array(Category::ALL.iter().copied().map(|category| text(category.name())).collect()),
        [name] => {
            let wanted = Category::ALL.iter().copied().find(|c| name.eq_ignore_ascii_case(c.name().as_bytes()));
            let Some(wanted) = wanted else { return error(format!("ERR Unknown category '{}'", word(name))) };
            let found = specs().iter().filter(|spec| spec.served && spec.categories.has(wanted));
            Reply::Array(found.map(|spec| text(spec.name)).collect())
        }
        _ => wrong_arguments(command),
    }
}

fn password(command: &Command, cx: Context<'_>) -> Reply {
    let bits = match &command.args[2..] {
        [] => Some(PASSWORD_BITS),
        [bits] => integer(bits),
        _ => return wrong_arguments(command),
    };
    let Some(bits) = bits else { return NOT_AN_INTEGER };
    if !(1..=PASSWORD_BITS_MAX).contains(&bits) {
        return Reply::error(
            "ERR ACL GENPASS argument must be the number of bits for the output password, a positive number up to 4096",
        );
    }
    let digits = (bits as usize).div_ceil(4);
    let mut bytes = vec![0; digits.div_ceil(2)];
    if !cx.gateway.process.secret.is_some_and(|fill| fill(&mut bytes)) {
        return Reply::error("ERR the system's random number generator failed");
    }
    let mut hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    hex.truncate(digits);
    text(hex)
}

fn log(command: &Command, log: &AccessLog, cx: Context<'_>) -> Reply {
    let count = match &command.args[2..] {
        [] => DEFAULT_COUNT,
        [reset] if reset.eq_ignore_ascii_case(b"reset") => {
            log.reset();
            return Reply::OK;
        }
        [count] => match integer(count) {
            Some(count) => usize::try_from(count).unwrap_or(0),
            None => return NOT_AN_INTEGER,
        },
        _ => return wrong_arguments(command),
    };
    log.latest(count, cx.wall)
}

fn dry_run(user: &User, words: &[Bytes]) -> Reply {
    let Some(spec) = command::named(words) else {
        return error(format!("ERR Command '{}' not found", word(&words[0])));
    };
    if !spec.arity.allows(words.len()) {
        return error(format!("ERR wrong number of arguments for '{}' command", spec.name));
    }
    match user.check(spec, words) {
        Ok(()) => Reply::OK,
        Err(denied) => Reply::Bulk(denied.explain_to_others(user, spec, words).into()),
    }
}
