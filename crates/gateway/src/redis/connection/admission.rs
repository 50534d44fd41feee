//! The checks between a parsed command and its handler. `run` has their order.

use crate::context::Context;
use crate::redis::action::Action;
use crate::redis::audit::{Clearance, hand_over};
use crate::redis::auth::NO_AUTH;
use crate::redis::commands::{check_min_replicas, is_paused_by};
use crate::redis::connection::ConnectionState;
use crate::redis::namespaces::DELETED;
use crate::redis::pause::PausedCommand;
use crate::redis::sites::SiteView;
use crate::redis::tenant::Held;
use crate::redis::versions;
use command::{Command, Flag, Reply, Trait};
use node::RunReader;

impl ConnectionState {
    /// Checks a command, and then serves, postpones or refuses it.
    #[inline(always)]
    pub(super) fn run(&mut self, command: Command, reader: &mut RunReader<'_>, cx: Context<'_>) -> Action {
        let spec = command.spec;
        if self.router().must_wait(&command)
            || self.would_overtake_message(&command)
            || (self.who.namespace.is_grown && self.router().needs_other_shard(&command, cx.table))
        {
            return Action::AwaitInFlight(command.args);
        }
        if let Err(reply) = self.check(&command, cx) {
            return self.reject(&command, reply, cx);
        }
        if let Some(pause) = self.who.namespace.state.pauses.active(cx.now)
            && is_paused_by(pause, &command, self.multi.queue.as_ref(), self.who.namespace.id, cx)
        {
            let pauses = self.who.namespace.state.pauses.clone();
            return Action::Paused(Box::new(PausedCommand::new(command.args, pause, pauses, cx.now)));
        }
        if (spec.may_publish() || spec.has(Trait::RunsQueue))
            && let Some(wait) = self.order_messages(&command, cx)
        {
            return wait;
        }
        if self.in_flight.read_set.is_some()
            && let Some(validations) = self.validations_before(&command, cx)
        {
            return Action::AwaitValidation(Box::new((command.args, validations)));
        }
        if !self.tenancy.admit_tenant_at_once(spec)
            && let Some(held) = self.tenancy.admit_tenant(&self.who, &command, cx)
        {
            return self.hold(held, command, cx);
        }
        if spec.flags.has(Flag::NoAuth)
            && self.verdict.is_none()
            && !self.multi.is_open()
            && let Some(attempt) = self.who.login_attempt(&command, cx)
        {
            return Action::Authenticate(attempt);
        }
        // Without rules, only commands without keys and admin commands can be audited.
        let is_plain_data = || cx.table.map.audit.rules.is_empty() && spec.has_keys() && !spec.flags.has(Flag::Admin);
        if cx.gateway.audit.is_enabled() && !is_plain_data() {
            return self.run_audited(command, reader, cx);
        }
        self.audit.awaited = None;
        self.serve(command, reader, cx)
    }

    /// The checks that refuse a command for good.
    #[inline]
    fn check(&mut self, command: &Command, cx: Context<'_>) -> Result<(), Reply> {
        let (spec, version) = (command.spec, cx.table.map.cluster_version);
        self.admit(command, cx)?;
        self.subscriptions.check_mode(spec, self.who.profile.resp)?;
        check_min_replicas(&self.who.namespace, spec, cx)?;
        versions::check_keys(command, version)?;
        versions::check(spec, version)
    }

    #[cold]
    fn reject(&mut self, command: &Command, reply: Reply, cx: Context<'_>) -> Action {
        self.audit.record_rejection(&self.who, command, &reply, cx);
        self.local_stats.reject_call(Some(command.spec), cx);
        self.multi.fail();
        let ends_transaction = command.spec.has(Trait::RunsQueue) && self.multi.is_open();
        if ends_transaction { self.abort_exec(reply, cx) } else { Action::Reply(reply) }
    }

    /// Checks that the client may run a command. Unrestricted users cost one atomic load.
    ///
    /// # Errors
    /// The reply to send instead.
    #[inline(always)]
    pub(super) fn admit(&mut self, command: &Command, cx: Context<'_>) -> Result<(), Reply> {
        let needs_login = !command.spec.flags.has(Flag::NoAuth);
        if self.who.login.as_ref().is_none_or(|login| login.seen != cx.gateway.users.version() || !login.granted) {
            self.renew_login(needs_login, cx)?;
        }
        if let Some(site) = self.who.namespace.site.filter(|_| needs_login && self.who.is_authenticated()) {
            self.check_site(site, command, cx)?;
        }
        let Some(login) = &self.who.login else { return Err(NO_AUTH) };
        if needs_login && !login.is_valid {
            return Err(NO_AUTH);
        }
        if needs_login && self.who.namespace.is_deleted {
            return Err(DELETED);
        }
        if login.unchecked { Ok(()) } else { self.who.check_permissions(command, self.multi.is_open(), cx) }
    }

    /// Checks that the site can serve a command. If a new connection would get another site, this one is closed without a
    /// reply, so that its client connects again.
    #[cold]
    fn check_site(&mut self, site: SiteView, command: &Command, cx: Context<'_>) -> Result<(), Reply> {
        if self.who.namespace.must_leave(site, cx) {
            (self.close, self.replies.mute) = (true, !self.who.is_over_http);
            return Err(Reply::error("TRYAGAIN the site of this connection no longer serves"));
        }
        site.check(command, self.reads.inherited_level(&self.who))
    }

    /// The action for a command that the tenant's quotas do not let run.
    #[cold]
    fn hold(&mut self, held: Held, command: Command, cx: Context<'_>) -> Action {
        self.close |= matches!(held, Held::OverConnections(_));
        match held {
            Held::Until(time) => Action::Delayed(command.args, time),
            Held::Refused(reply) | Held::OverConnections(reply) => {
                self.local_stats.reject_call(Some(command.spec), cx);
                self.multi.fail();
                Action::Reply(reply)
            }
        }
    }

    #[inline(never)]
    fn run_audited(&mut self, command: Command, reader: &mut RunReader<'_>, cx: Context<'_>) -> Action {
        match self.audit.clearance(&self.who, &command, self.multi.queue.as_ref(), cx) {
            Clearance::Run(None) => self.serve(command, reader, cx),
            Clearance::Run(Some(audit)) => {
                let mut action = self.serve(command, reader, cx);
                hand_over(audit, &mut action, self.deferred.commands.first_mut(), self.local_stats.call.as_mut(), cx);
                action
            }
            Clearance::Wait(ticket) => Action::AwaitAudit(command.args, ticket),
            Clearance::Refuse(reply) => {
                self.local_stats.reject_call(Some(command.spec), cx);
                // A refused `EXEC` ends its transaction.
                if self.multi.queue.take().is_none() {
                    return Action::Reply(reply);
                }
                self.who.profile_changed = true;
                self.unwatch_all(reply, cx)
            }
        }
    }
}
