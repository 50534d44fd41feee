//! `CLIENT TRACKING` and related subcommands, with the checks and error texts of Redis.

use super::{NOT_AN_INTEGER, SYNTAX_ERROR, error, integer, text, word};
use crate::context::Context;
use crate::redis::requester::Requester;
use crate::redis::tracking::{TrackingMode, TrackingOptions};
use bytes::Bytes;
use command::{Command, Group, Reply};
use std::collections::BTreeSet;
use stdx::NodeId;

/// The most `BCAST` prefixes per connection.
const PREFIXES_MAX: usize = 1_024;

/// A connection's `CLIENT TRACKING`; empty while it is off.
#[derive(Debug, Default)]
pub(crate) struct ClientTracking(Option<Tracking>);

#[derive(Debug)]
struct Tracking {
    options: TrackingOptions,
    /// The number of commands that `CLIENT CACHING` still applies to, counting itself.
    caching_left: u8,
}

/// The arguments of `CLIENT TRACKING ON`, before validation.
#[derive(Default)]
struct TrackingArgs {
    redirect: u64,
    broadcast: bool,
    opt_in: bool,
    opt_out: bool,
    no_loop: bool,
    prefixes: Vec<Bytes>,
}

impl TrackingArgs {
    fn parse(words: &[Bytes], exists: impl Fn(u64) -> bool) -> Result<TrackingArgs, Reply> {
        let mut o = TrackingArgs::default();
        let mut rest = words;
        while let Some((option, more)) = rest.split_first() {
            rest = more;
            match (word(option).to_ascii_lowercase().as_str(), more.split_first()) {
                ("redirect", Some((id, more))) => {
                    if o.redirect != 0 {
                        return Err(Reply::error("ERR A client can only redirect to a single other client"));
                    }
                    let id = integer(id).ok_or(NOT_AN_INTEGER)?;
                    let known = u64::try_from(id).ok().filter(|id| exists(*id));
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

    /// Checks the arguments against each other and the current options, and returns the new options.
    fn validate(self, before: Option<&TrackingOptions>) -> Result<TrackingOptions, Reply> {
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
        let mode = match (self.opt_in, self.opt_out) {
            (true, true) => return refuse("ERR You can't specify both OPTIN mode and OPTOUT mode"),
            (true, false) => TrackingMode::OptIn,
            (false, true) => TrackingMode::OptOut,
            (false, false) => TrackingMode::Always,
        };
        if before.is_some_and(|b| {
            matches!(
                (b.mode, mode),
                (TrackingMode::OptIn, TrackingMode::OptOut) | (TrackingMode::OptOut, TrackingMode::OptIn)
            )
        }) {
            return refuse(
                "ERR You can't switch OPTIN/OPTOUT mode before disabling tracking for this client, and then re-enabling \
                 it with a different mode.",
            );
        }
        let held = before.and_then(|before| before.prefixes.clone()).unwrap_or_default();
        let prefixes = if self.broadcast { Some(with_prefixes(held, self.prefixes)?) } else { None };
        Ok(TrackingOptions { prefixes, mode, no_loop: self.no_loop, redirect: self.redirect, redirect_node: None })
    }
}

/// The client that a `CLIENT TRACKING` command redirects to.
pub(crate) fn redirect_target(command: &Command) -> Option<u64> {
    Some(TrackingArgs::parse(&command.args[3..], |_| true).ok()?.redirect).filter(|id| *id > 0)
}

/// Adds prefixes. Overlapping ones are refused, because a key would be invalidated twice.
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
        return Err(error(format!("ERR Polder tracks at most {PREFIXES_MAX} prefixes for a client")));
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

impl ClientTracking {
    #[inline]
    pub(crate) fn is_on(&self) -> bool {
        self.0.is_some()
    }

    /// `CLIENT TRACKING`, which runs as a deferred command. `redirect_node` is the other node that has the client to
    /// redirect to, if any.
    pub(crate) fn track(
        &mut self,
        who: &mut Requester,
        command: &Command,
        redirect_node: Option<NodeId>,
        cx: Context<'_>,
    ) -> Reply {
        self.try_track(who, command, redirect_node, cx).err().unwrap_or(Reply::OK)
    }

    fn try_track(
        &mut self,
        who: &mut Requester,
        command: &Command,
        redirect_node: Option<NodeId>,
        cx: Context<'_>,
    ) -> Result<(), Reply> {
        let exists = |id| redirect_node.is_some() || cx.gateway.clients.get_in(who.namespace.id, id).is_some();
        let args = TrackingArgs::parse(&command.args[3..], exists)?;
        match word(&command.args[2]).to_ascii_lowercase().as_str() {
            "on" => {
                let options = args.validate(self.0.as_ref().map(|tracking| &tracking.options))?;
                let options = TrackingOptions { redirect_node, ..options };
                let client = cx.gateway.clients.get(who.id.client);
                let client = client.ok_or(Reply::error("ERR the connection is being closed"))?;
                // The tracker needs the client's protocol version to send it invalidations.
                client.publish(&who.profile);
                cx.gateway.tracker.start(&client, who.namespace.id, options.clone());
                // Only after the client is registered: a thread that finds the tracker idle turns change recording off
                // again.
                cx.table.shards.values().for_each(|shard| shard.set_tracked(true));
                (who.profile.redirect, who.profile.broadcasts) = (Some(options.redirect), options.prefixes.is_some());
                self.0 = Some(Tracking { options, caching_left: 0 });
            }
            "off" => {
                cx.gateway.tracker.stop(who.id.client);
                (who.profile.redirect, who.profile.broadcasts) = (None, false);
                self.0 = None;
            }
            _ => return Err(SYNTAX_ERROR),
        }
        who.profile_changed = true;
        Ok(())
    }

    /// `CLIENT CACHING`: chooses whether the next command's reads are tracked.
    pub(crate) fn caching(&mut self, choice: &[u8]) -> Reply {
        let Some(Tracking { options, caching_left }) = &mut self.0 else {
            return Reply::error(
                "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode \
                 enabled",
            );
        };
        match (word(choice).to_ascii_lowercase().as_str(), options.mode) {
            ("yes", TrackingMode::OptIn) | ("no", TrackingMode::OptOut) => {
                *caching_left = 2;
                Reply::OK
            }
            ("yes", _) => Reply::error("ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode."),
            ("no", _) => Reply::error("ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode."),
            _ => SYNTAX_ERROR,
        }
    }

    /// Counts a command against `CLIENT CACHING`. A whole transaction counts as one.
    pub(crate) fn expire_caching(&mut self, in_multi: bool) {
        if let Some(tracking) = self.0.as_mut().filter(|_| !in_multi) {
            tracking.caching_left = tracking.caching_left.saturating_sub(1);
        }
    }

    /// Lets a pending `CLIENT CACHING` outlast the current command.
    pub(crate) fn extend_caching(&mut self, in_multi: bool) {
        if let Some(tracking) = self.0.as_mut().filter(|t| !in_multi && t.caching_left > 0) {
            tracking.caching_left += 1;
        }
    }

    /// CLIENT GETREDIR.
    pub(crate) fn redirect(&self) -> Reply {
        Reply::Integer(self.0.as_ref().map_or(-1, |t| i64::try_from(t.options.redirect).unwrap_or(i64::MAX)))
    }

    /// CLIENT TRACKINGINFO.
    pub(crate) fn info(&self, client: u64, cx: Context<'_>) -> Reply {
        let mut flags = vec![if self.0.is_some() { "on" } else { "off" }];
        let mut prefixes = Vec::new();
        if let Some(Tracking { options, caching_left }) = &self.0 {
            let is_broken = cx.gateway.tracker.is_broken(client);
            let facts = [
                (options.prefixes.is_some(), "bcast"),
                (options.mode == TrackingMode::OptIn, "optin"),
                (options.mode == TrackingMode::OptIn && *caching_left > 0, "caching-yes"),
                (options.mode == TrackingMode::OptOut, "optout"),
                (options.mode == TrackingMode::OptOut && *caching_left > 0, "caching-no"),
                (options.no_loop, "noloop"),
                (is_broken, "broken_redirect"),
            ];
            flags.extend(facts.into_iter().filter(|(is_so, _)| *is_so).map(|(_, flag)| flag));
            prefixes.extend(options.prefixes.iter().flatten().cloned().map(Reply::Bulk));
        }
        Reply::Map(vec![
            (text("flags"), Reply::Set(flags.into_iter().map(text).collect())),
            (text("redirect"), self.redirect()),
            (text("prefixes"), Reply::Array(prefixes)),
        ])
    }

    /// Tracks the keys that a command reads; for a script, its declared keys. This happens before the read, so that any
    /// later change finds them in the table.
    pub(crate) fn track_reads(&self, client: u64, command: &Command, cx: Context<'_>) {
        let Some(Tracking { options, caching_left }) = &self.0 else { return };
        let wanted = match options.mode {
            TrackingMode::Always => true,
            TrackingMode::OptIn => *caching_left > 0,
            TrackingMode::OptOut => *caching_left == 0,
        };
        let reads = command.spec.is_readonly() || command.spec.group == Group::Scripting;
        if wanted && reads && options.prefixes.is_none() {
            let max = cx.gateway.settings.tracked_keys();
            cx.gateway.tracker.track_keys(client, command.keys(), max, cx.gateway.push_context(cx.now));
        }
    }
}
