//! Calls on behalf of a client of the admin API. They are admitted and audited like calls to the etcd port.

use super::call::Call;
use super::consistency::Client;
use super::permit::Need;
use super::status::of;
use super::{Etcd, kv, lease};
use access::Identity;
use axum::http::HeaderMap;
use cluster::Consistency;
use command::Coordinate;
use etcd::etcdserverpb::{LeaseTimeToLiveRequest, RangeRequest, RangeResponse, TxnRequest, TxnResponse};
use prost::Message as _;
use std::net::SocketAddr;
use std::sync::Arc;
use tenancy::Usage;
use tonic::Status;

/// A client of the admin API, in one keyspace.
pub struct HttpCaller(Call);

impl Etcd {
    /// A caller that the admin port has authenticated. As on the etcd port, its identity counts only with `auth.required`.
    pub fn caller(
        &self,
        keyspace: &str,
        identity: Option<Identity>,
        address: SocketAddr,
    ) -> Result<HttpCaller, Status> {
        let client = Arc::new(Client::over_http(address, identity, keyspace));
        Call::new(&self.port, &client, &HeaderMap::new()).map(HttpCaller)
    }
}

impl HttpCaller {
    /// Reads linearizably, until the keys take about `page_bytes`.
    pub async fn range(&self, request: RangeRequest, page_bytes: u32) -> Result<RangeResponse, Status> {
        let call = self.0.clone().admit("etcdserverpb.KV/Range", Need::Data).await?;
        self.metered(request.encoded_len(), kv::read(&call, request, page_bytes, Consistency::Linearizable).await)
    }

    /// Runs a transaction whose response is small.
    pub async fn txn(&self, request: TxnRequest) -> Result<TxnResponse, Status> {
        let call = self.0.clone().admit("etcdserverpb.KV/Txn", Need::Data).await?;
        if request.encoded_len() > call.api.node.config.etcd.max_request_bytes {
            return Err(of(etcd::Error::RequestTooLarge));
        }
        self.metered(request.encoded_len(), call.ask(Coordinate::Txn(request)).await)
    }

    /// Charges the sizes that the request and its response would have on the etcd port.
    fn metered<T: prost::Message>(&self, request_bytes: usize, response: Result<T, Status>) -> Result<T, Status> {
        let bytes_out = response.as_ref().map_or(0, T::encoded_len) as u64;
        self.0.client.payer.add(Usage { bytes_in: request_bytes as u64, bytes_out, ..Usage::default() });
        response
    }

    /// The seconds that a lease has left, or -1 if it has expired.
    pub async fn time_to_live(&self, id: i64) -> Result<i64, Status> {
        let call = self.0.clone().admit("etcdserverpb.Lease/LeaseTimeToLive", Need::Data).await?;
        Ok(lease::time_to_live(call, LeaseTimeToLiveRequest { id, keys: false }).await?.ttl)
    }
}
