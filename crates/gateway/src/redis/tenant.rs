//! A Redis connection as a tenant: its account, the admission of its commands, and what they cost.

use crate::context::Context;
use crate::redis::requester::Requester;
use crate::routing::zone_crossings;
use cluster::Request;
use command::{Command, Flag, Group, Reply, Spec, Trait};
use std::sync::Arc;
use stdx::Mono;
use tenancy::{Account, Admission, Class, Refusal, Seat, Tally, Ticket};

/// The tenant's side of a connection.
#[derive(Debug, Default)]
pub(crate) struct Tenancy {
    /// `None` until the client logs in or runs a command as the default user.
    account: Option<Arc<Account>>,
    seat: Option<Seat>,
    /// Whether `account` is that of the current user and namespace.
    pub is_current: bool,
    /// The current command was delayed.
    ticket: Option<Ticket>,
    /// What the connection has used since `settle`.
    pub tally: Tally,
}

fn class_of(command: &Command) -> Class {
    let spec = command.spec;
    match spec.served_by {
        _ if spec.channels.publishes() => Class::Read,
        by if !by.is_data() => Class::Connection,
        _ if spec.has(Trait::UnboundedScan) => Class::Scan,
        _ if spec.group == Group::Scripting && spec.container.is_none() => Class::Script,
        _ if spec.may_write() => Class::Write(command.size_bytes()),
        _ => Class::Read,
    }
}

fn reply_of(refusal: &Refusal) -> Reply {
    Reply::Error(refusal.line().into())
}

/// Why a tenant's command does not run at once.
pub(crate) enum Held {
    /// A quota or a fair share delays the command until this time.
    Until(Mono),
    /// A quota refuses the command.
    Refused(Reply),
    /// A quota on connections refuses the connection, which must be closed after this reply.
    OverConnections(Reply),
}

impl Tenancy {
    /// Charges the tally to the connection's account, once it has one.
    #[inline]
    pub(crate) fn settle(&mut self, now: Mono) {
        if let Some(account) = &self.account {
            account.record(&std::mem::take(&mut self.tally), now);
        }
    }

    /// Adds what a request costs beyond this gateway.
    #[inline]
    pub(crate) fn charge_request(&mut self, request: &Request, bytes: usize, cx: Context<'_>) {
        let (tally, is_write) = (&mut self.tally, !request.work.is_read());
        tally.add_shard_request(is_write, bytes);
        if cx.gateway.tenants.has_zones() {
            tally.usage.bytes_between_zones +=
                bytes as u64 * zone_crossings(cx.table, cx.gateway.node, request.shard, is_write);
        }
    }

    /// Adds the latency of a small request.
    #[inline]
    pub(crate) fn sample_latency(&mut self, began: Mono, now: Mono) {
        if let Some(account) = &self.account {
            account.sample_latency(&mut self.tally, began, now);
        }
    }

    /// See `Account::window`.
    #[inline]
    #[must_use]
    pub(crate) fn window(&self) -> usize {
        self.account.as_ref().map_or(usize::MAX, |account| account.window())
    }

    /// See `Account::shares_namespace`.
    pub(crate) fn shares_namespace(&self) -> bool {
        self.account.as_ref().is_some_and(|account| account.shares_namespace())
    }

    /// Takes the account of the connection's user and namespace.
    ///
    /// # Errors
    /// The reply to a connection that exceeds a quota on connections, and must be closed.
    pub(crate) fn open_account(&mut self, who: &Requester, cx: Context<'_>) -> Result<(), Reply> {
        if !self.account.as_ref().is_some_and(|account| account.is_of(who.namespace.id, who.user())) {
            self.settle(cx.now);
            let account = cx.gateway.tenants.account(who.namespace.id, who.user());
            // The old seat goes first, since it may count against the same quota.
            (self.seat, self.account) = (None, None);
            if !who.is_over_http {
                self.seat = Some(account.connect().map_err(|refusal| reply_of(&refusal))?);
            }
            if let Some(client) = cx.gateway.clients.get(who.id.client) {
                client.set_account(account.clone());
            }
            self.account = Some(account);
        }
        self.is_current = true;
        Ok(())
    }

    /// Admits a command without a lock, unless `admit_tenant` has to decide.
    #[inline]
    pub(crate) fn admit_tenant_at_once(&mut self, spec: &Spec) -> bool {
        let Tenancy { account: Some(account), is_current: true, ticket: None, tally, .. } = self else {
            return false;
        };
        if !account.is_restricted() {
            return true;
        }
        let is_plain = spec.has_keys() && !matches!(spec.group, Group::Scripting | Group::Transactions | Group::PubSub);
        let is_on_credit = is_plain && account.has_credit();
        tally.requests_on_credit += u64::from(is_on_credit);
        is_on_credit
    }

    /// Applies quotas and fair shares. Logins and admin commands are never held.
    #[inline(never)]
    pub(crate) fn admit_tenant(&mut self, who: &Requester, command: &Command, cx: Context<'_>) -> Option<Held> {
        let (flags, ticket) = (command.spec.flags, self.ticket.take());
        if flags.has(Flag::NoAuth) {
            return None;
        }
        if !self.is_current
            && let Err(reply) = self.open_account(who, cx)
        {
            return Some(Held::OverConnections(reply));
        }
        let account = self.account.as_ref().filter(|_| !flags.has(Flag::Admin))?;
        let admit = || account.admit_received(class_of(command), command.size_bytes(), cx.now);
        match ticket.map_or_else(admit, |ticket| account.resume(ticket, cx.now)) {
            Admission::Granted => None,
            Admission::Delayed(ticket) => {
                self.ticket = Some(ticket);
                Some(Held::Until(ticket.until))
            }
            Admission::Refused(refusal) => Some(Held::Refused(reply_of(&refusal))),
        }
    }
}
