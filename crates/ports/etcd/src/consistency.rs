//! Consistency on the etcd port. A connection is a session, and a call may say more in its metadata or HTTP headers.
//!
//! | name | in a request | in the response to a request that has either of the first two |
//! |---|---|---|
//! | `polder-consistency` | the level of its range | the level that served it |
//! | `polder-consistency-token` | a session to continue | the session's token |
//! | `polder-index` | | a log index that the response is no newer than |

use super::caller::CachedUser;
use access::{ClientCertificate, Identity};
use axum::http::{Extensions, HeaderMap, HeaderValue};
use cluster::Consistency;
use futures_util::future::BoxFuture;
use gateway::consistency::{LastRead, check_level};
use gateway::etcd::Positions;
use host::admission;
use host::backlog::Backlog;
use host::net::Stream;
use node::RouteTable;
use parking_lot::Mutex;
use std::sync::Arc;
use stdx::ShardId;
use tonic::Status;

const LEVEL: &str = "polder-consistency";
const TOKEN: &str = "polder-consistency-token";
const INDEX: &str = "polder-index";

/// What the calls of one connection share.
pub struct Client {
    /// Its address and its tenant.
    pub connection: Arc<admission::Client>,
    /// The certificate that it presented.
    pub certificate: Option<Arc<ClientCertificate>>,
    /// Its identity, if the admin port has authenticated it.
    pub identity: Option<Identity>,
    /// The cluster user of its latest call that had one.
    pub user: Mutex<Option<CachedUser>>,
    /// The only namespace that it is served, if it came by a namespace's own port.
    pub keyspace: Option<String>,
    /// Its unread output, if it has a connection to an etcd port.
    pub backlog: Option<Arc<Backlog>>,
    /// Its consistency session.
    pub session: Mutex<Positions>,
    /// What serves the connection after HTTP, once it has become a WebSocket.
    pub upgraded: Mutex<Option<BoxFuture<'static, ()>>>,
}

impl Client {
    /// The client of a new connection. On a namespace's own port it is served only that namespace.
    pub fn new(stream: &Stream, keyspace: Option<String>, backlog: Arc<Backlog>) -> Client {
        let connection = admission::Client::new(stream.remote_addr(), audit::Port::Etcd);
        let certificate = stream.client_certificate().cloned();
        Client { certificate, backlog: Some(backlog), ..Client::without_socket(connection, None, keyspace) }
    }

    /// A client that has no connection to an etcd port: one of the admin API, which is served only `keyspace`.
    pub fn without_socket(
        connection: Arc<admission::Client>,
        identity: Option<Identity>,
        keyspace: Option<String>,
    ) -> Client {
        let (user, session, upgraded) = Default::default();
        Client { connection, certificate: None, identity, user, keyspace, backlog: None, session, upgraded }
    }

    /// The client of a request that went through a router.
    pub fn of(extensions: &Extensions) -> Arc<Client> {
        extensions.get::<Arc<Client>>().cloned().expect("the service adds the client to every request that it routes")
    }
}

/// The consistency that a call's metadata requests, and what the response reports.
#[derive(Debug)]
pub struct Choice {
    /// The level, unless only a token was given.
    pub level: Option<Consistency>,
    /// What served the call.
    pub served: Mutex<Option<LastRead>>,
}

impl Choice {
    /// Reads the metadata of a call to `shard`, and continues the session of its token. `None` if it has none about consistency.
    ///
    /// # Errors
    /// `InvalidArgument` for a level or token that is not one, and `FailedPrecondition` while the cluster version is too low.
    pub fn read(
        headers: &HeaderMap,
        client: &Client,
        table: &RouteTable,
        shard: ShardId,
        key: &[u8],
    ) -> Result<Option<Arc<Choice>>, Status> {
        let (level, token) = (headers.get(LEVEL), headers.get(TOKEN));
        if level.is_none() && token.is_none() {
            return Ok(None);
        }
        let level = level.map(|level| level.to_str().unwrap_or_default().parse::<Consistency>()).transpose();
        let level = level.map_err(|invalid| Status::invalid_argument(format!("Polder: {LEVEL}: {invalid}")))?;
        check_level(level.unwrap_or_default(), &table.map)
            .map_err(|why| Status::failed_precondition(format!("Polder: {why}")))?;
        if let Some(token) = token.filter(|token| !token.is_empty()) {
            let resumed = client.session.lock().resume(table, shard, token.as_bytes(), key);
            resumed.map_err(|bad| Status::invalid_argument(format!("Polder: {TOKEN}: {bad}")))?;
        }
        Ok(Some(Arc::new(Choice { level, served: Mutex::default() })))
    }

    /// Adds the metadata of the response.
    pub fn report(&self, client: &Client, table: &RouteTable, key: &[u8], headers: &mut HeaderMap) {
        let Some(LastRead { level, shard, index }) = *self.served.lock() else { return };
        let token = client.session.lock().token(table, shard, key);
        for (name, value) in [(LEVEL, level.to_string()), (INDEX, index.to_string()), (TOKEN, token)] {
            headers.insert(name, HeaderValue::try_from(value).expect("levels, numbers and tokens are printable ASCII"));
        }
    }
}
