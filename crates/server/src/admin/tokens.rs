//! Tokens that let new nodes in, over HTTP.

use super::placement::outcome;
use crate::clock;
use crate::node::Node;
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use cluster::{Order, TOKEN_SECRET_BYTES, Token};
use platform::fill_secret;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// How often another number is tried: somebody else may have been given the same one at this moment.
const ATTEMPTS: u64 = 5;

/// The body of `POST /cluster/tokens`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Wish {
    /// For how long the token is to be good.
    ttl_ms: u64,
    /// The number of the new node; the next free one without.
    #[serde(default)]
    node: Option<u64>,
    /// Makes the reusable token for gateways instead, which replaces the previous one.
    #[serde(default)]
    gateways: bool,
}

/// What it answers.
#[derive(Serialize)]
pub struct Made {
    /// The token. Nobody can tell it again.
    token: String,
    /// The node that it lets in; 0 for the token for gateways.
    node: u64,
    /// Where this node listens for others: an address to join at.
    address: String,
}

/// Makes a token for one new node.
pub async fn make(State(node): State<Arc<Node>>, Json(wish): Json<Wish>) -> Result<Json<Made>, (StatusCode, String)> {
    let mut secret = [0; TOKEN_SECRET_BYTES];
    if !fill_secret(&mut secret) {
        return Err((StatusCode::INTERNAL_SERVER_ERROR, "the system gives no random numbers\n".to_owned()));
    }
    if wish.gateways {
        if wish.node.is_some() {
            return Err((StatusCode::CONFLICT, "the token for gateways names no node\n".to_owned()));
        }
        let token = Token::for_gateways(&node.config.cluster, secret);
        outcome(node.order(&Order::InviteGateways { digest: token.digest(), ttl_ms: wish.ttl_ms }).await)?;
        return Ok(Json(Made {
            token: token.to_string(),
            node: token.node,
            address: node.config.advertise.peer.clone(),
        }));
    }
    let first = wish.node.unwrap_or_else(|| node.shared.table().map.next_node(clock::wall()));
    let mut number = first;
    loop {
        let token = Token::new(number, &node.config.cluster, secret);
        let (digest, ttl_ms, renew) = (token.digest(), wish.ttl_ms, wish.node.is_some());
        match outcome(node.order(&Order::Invite { node: number, digest, ttl_ms, renew }).await) {
            Ok(_) => {
                let address = node.config.advertise.peer.clone();
                return Ok(Json(Made { token: token.to_string(), node: number, address }));
            }
            Err((StatusCode::CONFLICT, _)) if wish.node.is_none() && number < first + ATTEMPTS => number += 1,
            Err(refused) => return Err(refused),
        }
    }
}
