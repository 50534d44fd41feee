//! Which Redis commands are admin commands, and which of their arguments may be recorded.

use crate::redis::commands::required_password;
use crate::redis::observe::redacted;
use crate::redis::settings::Settings;
use audit::{Category, Event};
use bytes::Bytes;
use command::{Command, Flag, Group, ServedBy, Trait};

/// More than the valid options of any admin command take.
const OPTIONS_BYTES_MAX: usize = 256;

/// How a command appears in the audit log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Class {
    /// A change of users, in the system shard.
    UserChange,
    /// Any other admin command.
    Admin,
    /// A read, a write, or both. Recorded by rule.
    Data { reads: bool, writes: bool },
    /// Recorded only if it is denied.
    Other,
}

impl Class {
    pub fn of(command: &Command) -> Class {
        let spec = command.spec;
        if spec.has_keys() && spec.group != Group::PubSub && !spec.flags.has(Flag::Admin) {
            return Class::Data { reads: !spec.is_write(), writes: spec.may_write() };
        }
        if spec.served_by == ServedBy::System || required_password(command).is_some() {
            Class::UserChange
        } else if spec.has(Trait::AuditedAsAdmin) || (spec.flags.has(Flag::Admin) && !only_reports(command)) {
            Class::Admin
        } else if spec.has(Trait::ListsKeys) {
            Class::Data { reads: true, writes: false }
        } else {
            Class::Other
        }
    }

    pub fn category(self, command: &Command) -> Category {
        match self {
            Class::UserChange | Class::Admin => Category::Admin,
            Class::Other if command.spec.flags.has(Flag::Admin) => Category::Admin,
            Class::Data { .. } | Class::Other if command.spec.may_write() => Category::Write,
            Class::Data { .. } | Class::Other => Category::Read,
        }
    }
}

/// The admin commands that monitoring tools and client libraries send all the time, and that change nothing for others.
fn only_reports(command: &Command) -> bool {
    let is_reset = |word: &Bytes| word.eq_ignore_ascii_case(b"reset");
    command.spec.has(Trait::Unaudited) && !(command.spec.name == "acl|log" && command.args.get(2).is_some_and(is_reset))
}

/// Whether a write also returns what a key holds, as `GETDEL` and `LPOP` do, or copies it elsewhere.
pub fn reads_while_writing(command: &Command) -> bool {
    let has_get = || command.args[3..].iter().any(|word| word.eq_ignore_ascii_case(b"get"));
    match command.spec.name {
        "set" => has_get(),
        _ => command.spec.keys.iter().any(|key| key.has(command::KeyFlag::Access)),
    }
}

/// The objects of an admin command, and its parameters. Only arguments that are known to hold no secret or value are included.
pub fn describe_admin(command: &Command) -> (Vec<Bytes>, Vec<u8>) {
    let (name, args) = (command.spec.name, &command.args);
    let join = |words: &[Bytes]| words.join(&b' ');
    let options = |words: &[Bytes]| {
        words.iter().flat_map(|word| b" ".iter().chain(word)).skip(1).take(OPTIONS_BYTES_MAX).copied().collect()
    };
    match name {
        "acl|setuser" => {
            // A name with a space is no user's. It selects a change of the admin API, whose subject follows.
            let subject = if args[2].contains(&b' ') && args.len() > 3 { 3 } else { 2 };
            (vec![args[subject].clone()], join(&args[subject + 1..].iter().map(public_rule).collect::<Vec<_>>()))
        }
        "acl|deluser" | "function|delete" => (args[2..].to_vec(), Vec::new()),
        "config|set" => {
            let is_known = |pair: &&[Bytes]| Settings::is_known(&pair[0]) || required_password(command).is_some();
            let words = redacted(command.spec, args.clone());
            let pairs: Vec<_> = words[2..].chunks(2).filter(is_known).collect();
            (pairs.iter().map(|pair| pair[0].clone()).collect(), join(&pairs.concat()))
        }
        "flushall" | "flushdb" | "swapdb" => (Vec::new(), options(&args[1..])),
        _ if name.starts_with("client|") => (Vec::new(), options(&args[2..])),
        _ => (Vec::new(), Vec::new()),
    }
}

/// Adds the subject and the rules of a change of users that the admin API submits.
#[must_use]
pub fn describe_user_change(event: Event, command: &Command) -> Event {
    let (keys, detail) = describe_admin(command);
    Event { keys, ..event.with_detail(detail) }
}

/// An ACL rule without the password or hash that it may hold.
fn public_rule(rule: &Bytes) -> Bytes {
    match rule.first() {
        Some(b'>' | b'#' | b'$') => Bytes::from_static(b">(redacted)"),
        Some(b'<' | b'!') => Bytes::from_static(b"<(redacted)"),
        // A token's ID precedes its digest.
        _ if rule.to_ascii_lowercase().starts_with(b"token=") => {
            rule.slice(..rule.iter().position(|byte| *byte == b':').unwrap_or("token=".len()))
        }
        _ => rule.clone(),
    }
}
