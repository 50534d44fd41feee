//! Join tokens.

use super::certificates;
use api::{CreateToken, Error, ErrorCode, JoinToken};
use cluster::{AdminCommand, Token};
use command::Fault;
use config::{TlsMode, show_token};
use host::{Node, clock};
use stdx::NodeId;
use tls::issue::Pin;

/// How many further node numbers are tried: a concurrent request may have taken the next one.
const ATTEMPTS: u64 = 5;

/// Why no token was created.
pub enum TokenError {
    /// This node refused the request, or failed.
    Local(Error),
    /// The leader refused this command, for this reason.
    Refused(Box<AdminCommand>, String),
    Fault(Fault),
}

/// Creates a token for one new node or the replacement of one, or the token for gateways.
pub async fn create(node: &Node, request: &CreateToken) -> Result<JoinToken, TokenError> {
    let local = |code, why: &str| TokenError::Local(Error::new(code, why));
    let secret = host::keys::random().map_err(|error| local(ErrorCode::Internal, &error.to_string()))?;
    if request.gateways {
        if request.node.is_some() {
            return Err(local(ErrorCode::InvalidArgument, "the token for gateways names no node"));
        }
        let token = Token::for_gateways(&node.config.cluster, secret);
        let invite = |ca| AdminCommand::InviteGateways { digest: token.digest(), ttl_ms: request.ttl_ms, ca };
        return register(node, &token, invite).await;
    }
    let runs = |id: &u64| {
        *id == node.id.0 || (node.membership.others().contains(&NodeId(*id)) && node.membership.alive(NodeId(*id)))
    };
    if let Some(id) = request.node.filter(runs) {
        let why = format!("node {id} exists, and is running: stop it to replace it; a new node needs another ID");
        return Err(local(ErrorCode::Conflict, &why));
    }
    let first = request.node.unwrap_or_else(|| {
        let table = node.shared.table();
        table.map.admission.next_node(&table.map.nodes, clock::wall())
    });
    let mut number = first;
    loop {
        let token = Token::new(number, &node.config.cluster, secret);
        let (digest, ttl_ms, renew) = (token.digest(), request.ttl_ms, request.node.is_some());
        match register(node, &token, |ca| AdminCommand::Invite { node: number, digest, ttl_ms, renew, ca }).await {
            Err(TokenError::Refused(..)) if request.node.is_none() && number < first + ATTEMPTS => number += 1,
            outcome => return outcome,
        }
    }
}

/// Commits the command that puts a token's digest into the cluster map.
async fn register(
    node: &Node,
    token: &Token,
    command: impl FnOnce(Option<String>) -> AdminCommand,
) -> Result<JoinToken, TokenError> {
    let (own, tls) = (&node.config.advertise, &node.config.tls);
    let pin = if tls.peers.is_preferred() {
        Some(Pin::of_bundle(&certificates::authorities(node).await.map_err(TokenError::Local)?))
    } else {
        None
    };
    let binds = node.shared.table().map.cluster_version.allows(cluster::Feature::Identity);
    let command = command(pin.filter(|_| binds).map(|pin| pin.to_string()));
    let signs = pin.is_some() && tls.clients != TlsMode::Off && tls.ca_key.is_some();
    match node.run_admin_command(&command).await.map_err(TokenError::Fault)? {
        Ok(()) => Ok(JoinToken {
            token: show_token(token, pin),
            node: token.node,
            address: own.peer.clone(),
            http: signs.then(|| own.http.clone()),
        }),
        Err(refused) => Err(TokenError::Refused(Box::new(command), refused.why)),
    }
}

/// [`create`], with the errors of the versioned API.
pub async fn create_typed(node: &Node, request: &CreateToken) -> Result<JoinToken, Error> {
    match create(node, request).await {
        Ok(token) => Ok(token),
        Err(TokenError::Local(error)) => Err(error),
        Err(TokenError::Refused(command, why)) => Err(host::control::commands::classify(node, &command, why).await),
        Err(TokenError::Fault(fault)) => Err(host::control::commands::unavailable(fault)),
    }
}
