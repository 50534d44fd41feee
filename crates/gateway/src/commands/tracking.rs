//! CLIENT TRACKING and what belongs to it, with the checks and the error texts of Redis.

use super::{NOT_AN_INTEGER, SYNTAX_ERROR, error, integer, text, word};
use crate::context::Context;
use crate::session::Session;
use crate::tracking::{Noting, Wishes};
use bytes::Bytes;
use cluster::NamespaceId;
use command::{Command, Group, Reply};
use std::collections::BTreeSet;

/// Prefixes of which one connection may want to hear.
const PREFIXES_MAX: usize = 1_024;

/// The client's part of tracking.
#[derive(Debug)]
pub(crate) struct Tracking {
    wishes: Wishes,
    /// For how many more commands CLIENT CACHING holds, itself included.
    chosen: u8,
}

/// What stands behind `CLIENT TRACKING ON`.
#[derive(Default)]
struct Options {
    redirect: u64,
    broadcast: bool,
    opt_in: bool,
    opt_out: bool,
    no_loop: bool,
    prefixes: Vec<Bytes>,
}

impl Options {
    fn parse(words: &[Bytes], namespace: NamespaceId, cx: Context<'_>) -> Result<Options, Reply> {
        let mut o = Options::default();
        let mut rest = words;
        while let Some((option, more)) = rest.split_first() {
            rest = more;
            match (word(option).to_ascii_lowercase().as_str(), more.split_first()) {
                ("redirect", Some((id, more))) => {
                    if o.redirect != 0 {
                        return Err(Reply::error("ERR A client can only redirect to a single other client"));
                    }
                    let id = integer(id).ok_or(NOT_AN_INTEGER)?;
                    let known = u64::try_from(id).ok().filter(|id| cx.gateway.clients.get_in(namespace, *id).is_some());
                    o.redirect = known.ok_or(Reply::error("ERR The client ID you want redirect to does not exist"))?;
                    rest = more;
                }
                ("prefix", Some((prefix, more))) => {
                    o.prefixes.push(Bytes::copy_from_slice(prefix));
                    rest = more;
                }
                ("bcast", _) => o.broadcast = true,
                ("optin", _) => o.opt_in = true,
                ("optout", _) => o.opt_out = true,
                ("noloop", _) => o.no_loop = true,
                _ => return Err(SYNTAX_ERROR),
            }
        }
        Ok(o)
    }

    /// What the client wishes from here on, given what it wished before.
    fn wishes(self, before: Option<&Wishes>) -> Result<Wishes, Reply> {
        let refuse = |line| Err(Reply::error(line));
        if !self.broadcast && !self.prefixes.is_empty() {
            return refuse("ERR PREFIX option requires BCAST mode to be enabled");
        }
        if before.is_some_and(|before| before.prefixes.is_some() != self.broadcast) {
            return refuse(
                "ERR You can't switch BCAST mode on/off before disabling tracking for this client, and then re-enabling \
                 it with a different mode.",
            );
        }
        if self.broadcast && (self.opt_in || self.opt_out) {
            return refuse("ERR OPTIN and OPTOUT are not compatible with BCAST");
        }
        let noting = match (self.opt_in, self.opt_out) {
            (true, true) => return refuse("ERR You can't specify both OPTIN mode and OPTOUT mode"),
            (true, false) => Noting::OptIn,
            (false, true) => Noting::OptOut,
            (false, false) => Noting::Always,
        };
        if before.is_some_and(|b| {
            matches!((b.noting, noting), (Noting::OptIn, Noting::OptOut) | (Noting::OptOut, Noting::OptIn))
        }) {
            return refuse(
                "ERR You can't switch OPTIN/OPTOUT mode before disabling tracking for this client, and then re-enabling \
                 it with a different mode.",
            );
        }
        let held = before.and_then(|before| before.prefixes.clone()).unwrap_or_default();
        let prefixes = if self.broadcast { Some(with_prefixes(held, self.prefixes)?) } else { None };
        Ok(Wishes { prefixes, noting, no_loop: self.no_loop, redirect: self.redirect })
    }
}

/// Adds prefixes, of which none may begin with another: a key would be told twice.
fn with_prefixes(mut held: BTreeSet<Bytes>, more: Vec<Bytes>) -> Result<BTreeSet<Bytes>, Reply> {
    let overlap = |a: &Bytes, b: &Bytes| a.starts_with(b) || b.starts_with(a);
    let refuse = |a: &Bytes, which: &str, b: &Bytes| {
        Err(error(format!(
            "ERR Prefix '{}' overlaps with {which} prefix '{}'. Prefixes for a single client must not overlap.",
            word(a),
            word(b)
        )))
    };
    if held.len() + more.len() > PREFIXES_MAX {
        return Err(error(format!("ERR Polder tells a client of at most {PREFIXES_MAX} prefixes")));
    }
    for (at, prefix) in more.iter().enumerate() {
        if let Some(other) = held.iter().find(|other| overlap(prefix, other)) {
            return refuse(prefix, "an existing", other);
        }
        if let Some(other) = more[at + 1..].iter().find(|other| overlap(prefix, other)) {
            return refuse(prefix, "another provided", other);
        }
    }
    if more.is_empty() {
        held.insert(Bytes::new());
    }
    held.extend(more);
    Ok(held)
}

impl Session {
    /// CLIENT TRACKING, when the replies before it are on their way.
    pub(crate) fn track(&mut self, command: &Command, cx: Context<'_>) -> Reply {
        self.try_track(command, cx).err().unwrap_or(Reply::OK)
    }

    fn try_track(&mut self, command: &Command, cx: Context<'_>) -> Result<(), Reply> {
        let options = Options::parse(&command.args[3..], self.namespace, cx)?;
        match word(&command.args[2]).to_ascii_lowercase().as_str() {
            "on" => {
                let wishes = options.wishes(self.tracking.as_ref().map(|tracking| &tracking.wishes))?;
                let client = cx.gateway.clients.get(self.id.client);
                let client = client.ok_or(Reply::error("ERR the connection is being closed"))?;
                // Whoever tells it something has to know which protocol it speaks.
                client.publish(&self.profile);
                cx.gateway.tracker.start(&client, self.namespace, wishes.clone());
                // Only after it stands in the table: whoever finds nobody there lets the shards be silent again.
                cx.table.shards.values().for_each(|shard| shard.set_heard(true));
                (self.profile.redirect, self.profile.broadcasts) = (Some(wishes.redirect), wishes.prefixes.is_some());
                self.tracking = Some(Tracking { wishes, chosen: 0 });
            }
            "off" => {
                cx.gateway.tracker.stop(self.id.client);
                (self.profile.redirect, self.profile.broadcasts) = (None, false);
                self.tracking = None;
            }
            _ => return Err(SYNTAX_ERROR),
        }
        self.profile_changed = true;
        Ok(())
    }

    /// CLIENT CACHING: whether the next command's reads are noted.
    pub(super) fn caching(&mut self, choice: &[u8]) -> Reply {
        let Some(Tracking { wishes, chosen }) = &mut self.tracking else {
            return Reply::error(
                "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode \
                 enabled",
            );
        };
        match (word(choice).to_ascii_lowercase().as_str(), wishes.noting) {
            ("yes", Noting::OptIn) | ("no", Noting::OptOut) => {
                *chosen = 2;
                Reply::OK
            }
            ("yes", _) => Reply::error("ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode."),
            ("no", _) => Reply::error("ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode."),
            _ => SYNTAX_ERROR,
        }
    }

    /// A command was taken up, or a whole transaction.
    pub(crate) fn forget_choice(&mut self) {
        if let Some(tracking) = self.tracking.as_mut().filter(|_| self.queue.is_none()) {
            tracking.chosen = tracking.chosen.saturating_sub(1);
        }
    }

    /// CLIENT GETREDIR.
    pub(super) fn redirect(&self) -> Reply {
        Reply::Integer(self.tracking.as_ref().map_or(-1, |t| i64::try_from(t.wishes.redirect).unwrap_or(i64::MAX)))
    }

    /// CLIENT TRACKINGINFO.
    pub(super) fn tracking_info(&self, cx: Context<'_>) -> Reply {
        let mut flags = vec![if self.tracking.is_some() { "on" } else { "off" }];
        let mut prefixes = Vec::new();
        if let Some(Tracking { wishes, chosen }) = &self.tracking {
            let is_broken = cx.gateway.tracker.is_broken(self.id.client);
            let facts = [
                (wishes.prefixes.is_some(), "bcast"),
                (wishes.noting == Noting::OptIn, "optin"),
                (wishes.noting == Noting::OptIn && *chosen > 0, "caching-yes"),
                (wishes.noting == Noting::OptOut, "optout"),
                (wishes.noting == Noting::OptOut && *chosen > 0, "caching-no"),
                (wishes.no_loop, "noloop"),
                (is_broken, "broken_redirect"),
            ];
            flags.extend(facts.into_iter().filter(|(is_so, _)| *is_so).map(|(_, flag)| flag));
            prefixes.extend(wishes.prefixes.iter().flatten().cloned().map(Reply::Bulk));
        }
        Reply::Map(vec![
            (text("flags"), Reply::Set(flags.into_iter().map(text).collect())),
            (text("redirect"), self.redirect()),
            (text("prefixes"), Reply::Array(prefixes)),
        ])
    }

    /// Notes the keys whose values the client may keep from the answer to a command. It is done before they are read: whatever
    /// changes them later finds the note. Of a script the keys that it names are noted.
    pub(crate) fn note_reads(&self, command: &Command, cx: Context<'_>) {
        let Some(Tracking { wishes, chosen }) = &self.tracking else { return };
        let wanted = match wishes.noting {
            Noting::Always => true,
            Noting::OptIn => *chosen > 0,
            Noting::OptOut => *chosen == 0,
        };
        let reads = command.spec.is_readonly() || command.spec.group == Group::Scripting;
        if wanted && reads && wishes.prefixes.is_none() {
            let max = cx.gateway.settings.tracked_keys();
            cx.gateway.tracker.note(self.id.client, command.keys(), max, cx.gateway.voice(cx.now));
        }
    }
}
