//! The offer: the settings that a member sends to a node that is about to join.
//!
//! The node sends a `Hello` that does not apply. If the answer has cluster version 25, it sends one query on the same connection.

use super::{QUERY_TIMEOUT, read_message};
use crate::link::{HELLO_TIMEOUT, LinkError, handshake};
use crate::net::{Stream, Transport, connect};
use crate::{Call as _, Json, Node};
use bytes::{Bytes, BytesMut};
use cluster::{BackupSpec, ClientMessage, PeerMessage, Query};
use command::Reply;
use config::{Config, SharedSettings, TlsMode};
use protocol::peer::{Hello, encode_into};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

/// Asks a member for its offer.
pub static SHARED_SETTINGS: Json<(), Offer> = Json::new("shared-settings");

/// The member first asks the other nodes, some of which may hang.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
/// The sender of a request is not a member, so little of it is buffered.
const REQUEST_BYTES_MAX: u64 = 1024;

/// One node's view of what all nodes need.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Offer {
    /// Its shared settings.
    pub settings: SharedSettings,
    /// A gateway has only some of them.
    pub is_gateway: bool,
    /// The name of its master key.
    pub master_key: Option<String>,
    /// The backup schedule if it is working, and the cluster's ID at its destination.
    pub schedule: Option<(BackupSpec, u64)>,
}

impl Offer {
    /// What a node knows before it runs.
    pub fn of(config: &Config) -> Offer {
        let (settings, is_gateway) = (config.shared.clone(), config.is_gateway());
        Offer { settings, is_gateway, master_key: None, schedule: None }.fit_to_send(config)
    }

    /// Without secrets, unless this node's peers must all show a node's certificate.
    pub(crate) fn fit_to_send(mut self, config: &Config) -> Offer {
        if config.tls.peers != TlsMode::Require {
            self.settings.withhold_secrets();
        }
        self
    }

    /// The first offer of a node with data. While encryption is being turned on, that of an encrypted one.
    pub fn best(offers: impl IntoIterator<Item = Offer>) -> Option<Offer> {
        offers.into_iter().min_by_key(|offer| (offer.is_gateway, !offer.settings.is_encrypted()))
    }
}

/// Whether a request may follow this `Hello`.
pub fn may_request(theirs: &Hello) -> bool {
    theirs.asks_only && !theirs.directory_status.bootstrapped && theirs.applies.is_none()
}

/// The offer for a node that joins here. It is another node's if this one is a gateway, or is not encrypted yet.
pub async fn cluster_offer(node: &Arc<Node>) -> Option<Offer> {
    let mut others = node.calls.gather(&SHARED_SETTINGS, &()).await.reports;
    let own = others.remove(&node.id)?;
    Some(Offer::best([own].into_iter().chain(others.into_values()))?.fit_to_send(&node.config))
}

/// Answers the request, if one comes.
pub async fn answer_request(stream: &mut Stream, buffer: &mut BytesMut, offer: impl Future<Output = Option<Offer>>) {
    let request = timeout(HELLO_TIMEOUT, read_message(&mut (&mut *stream).take(REQUEST_BYTES_MAX), buffer)).await;
    if let Ok(Some(PeerMessage::Clients(ClientMessage::Query { id, query: Query::Report { topic, .. } }))) = request
        && topic == SHARED_SETTINGS.0
        && let Some(offer) = offer.await
    {
        // The other node asks again if this is lost.
        let _ = send(stream, ClientMessage::Answer { id, reply: SHARED_SETTINGS.encode_answer(offer) }).await;
    }
}

/// Asks the member at `address`.
pub(super) async fn request(transport: &Transport, address: &str, hello: &Hello) -> Option<Offer> {
    let ask = |socket| async {
        let (mut stream, mut buffer) = (transport.dial(socket, address, QUERY_TIMEOUT).await?, BytesMut::new());
        handshake(&mut stream, &mut buffer, hello, None).await?;
        let query = Query::Report { topic: SHARED_SETTINGS.0.to_owned(), request: Bytes::new() };
        send(&mut stream, ClientMessage::Query { id: 0, query }).await?;
        Ok::<_, LinkError>(read_message(&mut stream, &mut buffer).await)
    };
    match timeout(ANSWER_TIMEOUT, connect(address, QUERY_TIMEOUT, ask)).await.ok()?.ok()?? {
        PeerMessage::Clients(ClientMessage::Answer { reply: Reply::Bulk(json), .. }) => {
            serde_json::from_slice(&json).ok()
        }
        _ => None,
    }
}

async fn send(stream: &mut Stream, message: ClientMessage) -> Result<(), LinkError> {
    let mut out = Vec::new();
    encode_into(&mut out, &PeerMessage::Clients(message))?;
    stream.write_all(&out).await?;
    Ok(stream.flush().await?)
}
