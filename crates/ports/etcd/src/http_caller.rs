//! Calls on behalf of a client of the admin API. They are admitted and audited like calls to the etcd port.

use super::call::{Call, Head};
use super::consistency::Client;
use super::meter::completion;
use super::status::of;
use super::{Etcd, kv, lease};
use access::Identity;
use axum::http::HeaderMap;
use cluster::Consistency;
use command::Coordinate;
use etcd::etcdserverpb::{LeaseTimeToLiveRequest, RangeRequest, RangeResponse, TxnRequest, TxnResponse};
use host::admission::{self, Request};
use prost::Message;
use std::sync::Arc;
use tenancy::Usage;
use tonic::Status;

/// A client of the admin API, in one etcd namespace.
pub struct HttpCaller(Head);

impl Etcd {
    /// A caller that the admin port has authenticated. As on the etcd port, its identity counts only with `auth.required`.
    pub fn caller(
        &self,
        keyspace: &str,
        identity: Option<Identity>,
        connection: Arc<admission::Client>,
    ) -> Result<HttpCaller, Status> {
        let client = Arc::new(Client::without_socket(connection, identity, Some(keyspace.to_owned())));
        Head::new(&self.port, &client, &HeaderMap::new()).map(HttpCaller)
    }
}

impl HttpCaller {
    /// Reads linearizably, until the keys take about `page_bytes`.
    pub async fn range(&self, range: RangeRequest, page_bytes: u32) -> Result<RangeResponse, Status> {
        let read = |call, range| async move { kv::read(&call, range, page_bytes, Consistency::Linearizable).await };
        self.call("KV/Range", range, read).await
    }

    /// Runs a transaction whose response is small.
    pub async fn txn(&self, txn: TxnRequest) -> Result<TxnResponse, Status> {
        let run = |call: Call, txn: TxnRequest| async move {
            if txn.encoded_len() > call.api.node.config.etcd.max_request_bytes {
                return Err(of(etcd::Error::RequestTooLarge));
            }
            state::coordination::check_ops(&txn, call.api.node.config.etcd.max_txn_ops).map_err(of)?;
            call.ask(Coordinate::Txn(txn)).await
        };
        self.call("KV/Txn", txn, run).await
    }

    /// The seconds that a lease has left, or -1 if it has expired.
    pub async fn time_to_live(&self, id: i64) -> Result<i64, Status> {
        let request = LeaseTimeToLiveRequest { id, keys: false };
        Ok(self.call("Lease/LeaseTimeToLive", request, lease::time_to_live).await?.ttl)
    }

    /// Runs a method, and charges the sizes that its request and its response would have on the etcd port.
    async fn call<Q: Message, A: Message, F: Future<Output = Result<A, Status>>>(
        &self,
        name: &str,
        message: Q,
        method: impl FnOnce(Call, Q) -> F,
    ) -> Result<A, Status> {
        let (api, bytes_in) = (&self.0.api, message.encoded_len() as u64);
        let request = Request::begin_nested(&api.node, api.port.meter.operation(name));
        let response = async {
            let response = method(self.0.clone().admit(&request).await?, message).await;
            let bytes_out = response.as_ref().map_or(0, A::encoded_len) as u64;
            self.0.client.connection.charge(Usage { bytes_in, bytes_out, ..Usage::default() });
            response
        };
        let response = response.await;
        request.finish(completion(response.as_ref().err()));
        response
    }
}
