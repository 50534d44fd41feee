//! A client's connection: its address, and the tenant that pays for it.

use crate::{Node, clock};
use cluster::NamespaceId;
use parking_lot::Mutex;
use std::net::SocketAddr;
use std::sync::Arc;
use tenancy::{Account, Refusal, Seat, Tally, Usage};

/// One connection. It belongs to the tenant of its latest request.
pub struct Client {
    /// The address of the connection's other end.
    pub address: SocketAddr,
    /// The port that accepted the connection.
    pub port: audit::Port,
    tenant: Mutex<Tenant>,
}

#[derive(Default)]
struct Tenant {
    account: Option<Arc<Account>>,
    /// Its place under the quotas on connections.
    seat: Option<Seat>,
    /// What was used before the first request.
    unpaid: Usage,
    /// The bytes that were charged on arrival since the last admission.
    received: usize,
}

impl Client {
    /// A connection that has made no request yet.
    pub fn new(address: SocketAddr, port: audit::Port) -> Arc<Client> {
        Arc::new(Client { address, port, tenant: Mutex::default() })
    }

    /// Charges usage to the latest request's tenant.
    pub fn charge(&self, usage: Usage) {
        let mut tenant = self.tenant.lock();
        match &tenant.account {
            Some(account) => account.record(&Tally::of(usage), clock::now()),
            None => tenant.unpaid += usage,
        }
    }

    /// Charges input whose request is not admitted yet.
    pub fn charge_received(&self, bytes: usize) {
        self.tenant.lock().received += bytes;
        self.charge(Usage { bytes_in: bytes as u64, ..Usage::default() });
    }

    pub(super) fn take_received(&self) -> usize {
        std::mem::take(&mut self.tenant.lock().received)
    }

    /// Makes the connection that of a user in a namespace. Returns the account, and the usage that is still to be charged to it.
    pub(super) fn switch_tenant(&self, node: &Node, namespace: NamespaceId, user: &[u8]) -> (Arc<Account>, Usage) {
        let mut tenant = self.tenant.lock();
        let account = tenant.account.clone().filter(|account| account.is_of(namespace, user)).unwrap_or_else(|| {
            tenant.seat = None;
            tenant.account.insert(node.gateway.tenants.account(namespace, user)).clone()
        });
        (account, std::mem::take(&mut tenant.unpaid))
    }

    /// Counts the connection against its tenant's quotas on connections, unless it does already.
    pub(super) fn take_seat(&self) -> Result<(), Box<Refusal>> {
        let mut tenant = self.tenant.lock();
        if let (Some(account), None) = (&tenant.account, &tenant.seat) {
            tenant.seat = Some(account.connect()?);
        }
        Ok(())
    }

    /// The same for a user whose requests are admitted as Redis commands.
    pub fn take_seat_as(&self, node: &Node, namespace: NamespaceId, user: &[u8]) -> Result<(), Box<Refusal>> {
        let (_, unpaid) = self.switch_tenant(node, namespace, user);
        self.charge(unpaid);
        self.take_seat()
    }
}
