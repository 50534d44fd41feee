//! A Redis connection as a tenant: its account, the admission of its commands, and what they cost.

use crate::action::Action;
use crate::connection::{ConnectionState, served_by};
use crate::context::Context;
use cluster::{ClusterMap, Request};
use command::{Command, Flag, Group, Reply, Spec};
use node::RouteTable;
use std::sync::Arc;
use stdx::{Mono, NodeId, ShardId};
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
    tally: Tally,
}

fn class_of(command: &Command) -> Class {
    let spec = command.spec;
    match spec.name {
        "publish" | "spublish" => Class::Read,
        _ if !served_by(spec).is_data() => Class::Connection,
        "keys" => Class::Scan,
        _ if spec.group == Group::Scripting && spec.container.is_none() => Class::Script,
        _ if spec.may_write() => Class::Write(command.size_bytes()),
        _ => Class::Read,
    }
}

fn reply_of(refusal: &Refusal) -> Reply {
    Reply::Error(refusal.line().into())
}

/// Whether two nodes are in different zones.
#[must_use]
pub fn crosses_zones(map: &ClusterMap, from: NodeId, to: NodeId) -> bool {
    let zone = |node: NodeId| map.nodes.get(&node.0).map(|record| (&record.region, &record.zone));
    from != to && zone(from) != zone(to)
}

/// How many times a request from `here` crosses between zones: on its way to the leader, and to each follower and site if it writes.
#[must_use]
pub fn zone_crossings(table: &RouteTable, here: NodeId, shard: ShardId, is_write: bool) -> u64 {
    let Some(leader) = table.shards.get(&shard).and_then(|handle| handle.leader()) else { return 0 };
    let followers = table.map.shards.get(&shard.0).filter(|_| is_write).map_or(&[][..], |record| &record.replicas);
    let others = followers.iter().map(|node| NodeId(*node)).chain([here]);
    let within = others.filter(|node| crosses_zones(&table.map, leader, *node)).count() as u64;
    let own = table.map.namespace_of(shard).filter(|_| is_write);
    let sites = own.and_then(|own| table.map.sites(own)).into_iter().flat_map(cluster::Sites::attached);
    // Any shard of another site stands for the one that merges the write.
    let merging = sites.filter(|(site, _)| Some(*site) != own).filter_map(|(site, _)| table.shards_of(site).next());
    let replicas = merging.filter_map(|shard| table.map.shards.get(&shard.id.0)).map(|record| &record.replicas);
    let crossings = |nodes: &Vec<u64>| {
        1 + nodes.iter().filter(|node| crosses_zones(&table.map, NodeId(nodes[0]), NodeId(**node))).count()
    };
    within + replicas.map(crossings).sum::<usize>() as u64
}

impl ConnectionState {
    /// What the connection has used since `settle_tally`.
    #[inline]
    pub fn tally(&mut self) -> &mut Tally {
        &mut self.tenancy.tally
    }

    /// Charges the tally to the connection's account, once it has one.
    #[inline]
    pub fn settle_tally(&mut self, now: Mono) {
        if let Some(account) = &self.tenancy.account {
            account.record(&std::mem::take(&mut self.tenancy.tally), now);
        }
    }

    /// Adds what a request costs beyond this gateway.
    #[inline]
    pub fn charge_request(&mut self, request: &Request, bytes: usize, cx: Context<'_>) {
        let (tally, is_write) = (&mut self.tenancy.tally, !request.work.is_read());
        tally.add_shard_request(is_write, bytes);
        if cx.gateway.tenants.has_zones() {
            tally.usage.bytes_between_zones +=
                bytes as u64 * zone_crossings(cx.table, cx.gateway.node, request.shard, is_write);
        }
    }

    /// Adds the latency of a small request.
    #[inline]
    pub fn sample_latency(&mut self, began: Mono, now: Mono) {
        if let Some(account) = &self.tenancy.account {
            account.sample_latency(&mut self.tenancy.tally, began, now);
        }
    }

    /// See `Account::window`.
    #[inline]
    #[must_use]
    pub fn tenant_window(&self) -> usize {
        self.tenancy.account.as_ref().map_or(usize::MAX, |account| account.window())
    }

    /// See `Account::shares_namespace`.
    pub(crate) fn shares_namespace(&self) -> bool {
        self.tenancy.account.as_ref().is_some_and(|account| account.shares_namespace())
    }

    /// Takes the account of the connection's user and namespace. A connection that exceeds a quota on connections is closed.
    ///
    /// # Errors
    /// The reply to the current command.
    pub(crate) fn open_account(&mut self, cx: Context<'_>) -> Result<(), Reply> {
        if !self.tenancy.account.as_ref().is_some_and(|account| account.is_of(self.namespace, self.user())) {
            self.settle_tally(cx.now);
            let account = cx.gateway.tenants.account(self.namespace, self.user());
            // The old seat goes first, since it may count against the same quota.
            (self.tenancy.seat, self.tenancy.account) = (None, None);
            if !self.is_over_http {
                let seat = account.connect().inspect_err(|_| self.close = true);
                self.tenancy.seat = Some(seat.map_err(|refusal| reply_of(&refusal))?);
            }
            if let Some(client) = cx.gateway.clients.get(self.id.client) {
                client.set_account(account.clone());
            }
            self.tenancy.account = Some(account);
        }
        self.tenancy.is_current = true;
        Ok(())
    }

    /// Admits a command without a lock, unless `admit_tenant` has to decide. Not inlined, so that profiles show its cost.
    #[inline(never)]
    pub(crate) fn admit_tenant_at_once(&mut self, spec: &Spec) -> bool {
        let Tenancy { account: Some(account), is_current: true, ticket: None, tally, .. } = &mut self.tenancy else {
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

    /// Applies quotas and fair shares. Returns the action if the command may not run now. Logins and admin commands always may.
    #[inline(never)]
    pub(crate) fn admit_tenant(&mut self, command: &Command, cx: Context<'_>) -> Option<Action> {
        let (flags, ticket) = (command.spec.flags, self.tenancy.ticket.take());
        if flags.has(Flag::NoAuth) {
            return None;
        }
        let opened = if self.tenancy.is_current { Ok(()) } else { self.open_account(cx) };
        let refusal = match (opened, &self.tenancy.account) {
            (Err(reply), _) => reply,
            (Ok(()), Some(account)) if !flags.has(Flag::Admin) => {
                let admit = || account.admit(class_of(command), cx.now);
                match ticket.map_or_else(admit, |ticket| account.resume(ticket, cx.now)) {
                    Admission::Granted => return None,
                    Admission::Delayed(ticket) => {
                        self.tenancy.ticket = Some(ticket);
                        return Some(Action::Delayed(command.args.clone(), ticket.until));
                    }
                    Admission::Refused(refusal) => reply_of(&refusal),
                }
            }
            (Ok(()), _) => return None,
        };
        self.reject_call(Some(command.spec), cx);
        self.fail_transaction();
        Some(Action::Reply(refusal))
    }
}
