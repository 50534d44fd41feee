//! Admission of new nodes: single-use join tokens, and one reusable join token for gateways.
//!
//! The cluster map stores a token's digest and state, so one log entry both admits a node and uses up its token. If two nodes
//! present the same token, the log orders them. A token for the ID of a member admits the node that replaces it.

use crate::admin_command::{AdminCommand, NODES_MAX, Refusal};
use crate::identity::IdentityError;
use crate::map::{ClusterMap, NodeRecord, Nodes};
use crate::version::{ClusterVersion, Feature};
use access::Digest;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt::{self, Write as _};
use stdx::WallMs;

/// Random bytes of a token: 160 bits, too many to guess.
pub const TOKEN_SECRET_BYTES: usize = 20;

/// The highest number that a node can have.
const NODE_MAX: u64 = u32::MAX as u64;

/// Stands in the place of the number in the token for gateways.
const GATEWAYS: &str = "gateways";

/// A join token. `NUMBER.CLUSTER.SECRET` admits that node once; `gateways.CLUSTER.SECRET` admits any number of gateways.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Token {
    /// The node that it admits; 0 in the token for gateways.
    pub node: u64,
    /// The name of the cluster.
    pub cluster: String,
    /// Hexadecimal digits.
    secret: String,
}

impl Token {
    /// A token for one node. `secret` must be random.
    #[must_use]
    pub fn new(node: u64, cluster: &str, secret: [u8; TOKEN_SECRET_BYTES]) -> Token {
        let mut hex = String::with_capacity(2 * secret.len());
        for byte in secret {
            // Writing to a String cannot fail.
            let _ = write!(hex, "{byte:02x}");
        }
        Token { node, cluster: cluster.to_owned(), secret: hex }
    }

    /// A token for gateways. `secret` must be random.
    #[must_use]
    pub fn for_gateways(cluster: &str, secret: [u8; TOKEN_SECRET_BYTES]) -> Token {
        Token::new(0, cluster, secret)
    }

    /// Whether it is the reusable token for gateways.
    #[must_use]
    pub fn is_for_gateways(&self) -> bool {
        self.node == 0
    }

    /// The part before the first dot.
    fn subject(&self) -> String {
        if self.is_for_gateways() { GATEWAYS.to_owned() } else { self.node.to_string() }
    }

    /// Reads what `Display` wrote.
    #[must_use]
    pub fn parse(text: &str) -> Option<Token> {
        let (node, rest) = text.split_once('.')?;
        // Names of clusters may hold dots.
        let (cluster, secret) = rest.rsplit_once('.')?;
        let node = match node {
            GATEWAYS => 0,
            number => number.parse::<u64>().ok().filter(|node| (1..=NODE_MAX).contains(node))?,
        };
        let is_secret =
            secret.len() == 2 * TOKEN_SECRET_BYTES && secret.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'));
        let token = Token { node, cluster: cluster.to_owned(), secret: secret.to_owned() };
        (is_secret && !cluster.is_empty()).then_some(token)
    }

    /// The SHA-256 of the whole token, which the cluster stores instead of it.
    #[must_use]
    pub fn digest(&self) -> String {
        Digest::of(self.to_string().as_bytes()).to_string()
    }
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.subject(), self.cluster, self.secret)
    }
}

/// Omits the secret, because debug output ends up in logs.
impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Token({}.{}.…)", self.subject(), self.cluster)
    }
}

impl From<Token> for String {
    fn from(token: Token) -> String {
        token.to_string()
    }
}

impl TryFrom<String> for Token {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Token, &'static str> {
        Token::parse(&text).ok_or("that is not a join token")
    }
}

/// The rules and join tokens for new nodes.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Admission {
    /// Whether a new node needs a join token.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub by_token: bool,
    /// The latest token for each number.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tokens: BTreeMap<u64, Invitation>,
    /// The token for gateways, which is never used up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gateways: Option<Invitation>,
}

/// The stored state of a join token.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Invitation {
    /// Its SHA-256, in hexadecimal digits.
    pub digest: String,
    /// When it expires, in milliseconds since the Unix epoch by the clock of the system shard.
    pub until_ms: u64,
    /// The number of the data directory that it admitted; 0 while it is unused.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub used_by: u64,
    /// The SHA-256 of the public key that was certified for it, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The pin of the CAs when it was created. It gets no certificate from others.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
    /// Whether it was created for a member, to replace that node or its disk. Needs `Feature::ReplacementTokens`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replaces: bool,
}

pub(crate) fn is_zero<N: PartialEq + Default>(number: &N) -> bool {
    *number == N::default()
}

impl Invitation {
    /// An unused token.
    pub(crate) fn new(digest: &str, until_ms: u64, ca: &Option<String>) -> Invitation {
        Invitation { digest: digest.to_owned(), until_ms, used_by: 0, key: None, ca: ca.clone(), replaces: false }
    }

    /// Whether it is unused and has not expired.
    fn is_open(&self, now: WallMs) -> bool {
        self.used_by == 0 && now.0 < self.until_ms
    }
}

impl Admission {
    /// Whether it is the default, as in a cluster that uses no join tokens.
    #[must_use]
    pub fn is_plain(&self) -> bool {
        *self == Admission::default()
    }

    /// The number for the next new node: above those of all nodes but gateways, and of all open join tokens.
    #[must_use]
    pub fn next_node(&self, nodes: &Nodes, now: WallMs) -> u64 {
        let invited = self.tokens.iter().filter(|(_, token)| token.is_open(now)).map(|(node, _)| *node);
        let stateful = nodes.iter().filter(|(_, record)| !record.role.is_gateway()).map(|(node, _)| *node);
        let mut next = stateful.chain(invited).max().unwrap_or(0) + 1;
        while nodes.contains_key(&next) {
            next += 1;
        }
        next
    }

    /// Replaces the token for gateways.
    pub(crate) fn invite_gateways(&mut self, invitation: Invitation) -> Result<(), Refusal> {
        Digest::parse(invitation.digest.as_bytes()).ok_or(Refusal::NoDigest)?;
        if self.gateways.as_ref().is_none_or(|known| known.digest != invitation.digest) {
            self.gateways = Some(invitation);
        }
        Ok(())
    }

    /// Stores the join token of a future node. With `renew`, that may be the replacement of a member with data.
    pub(crate) fn invite(
        &mut self,
        node: u64,
        invitation: Invitation,
        renew: bool,
        nodes: &Nodes,
        version: ClusterVersion,
        now: WallMs,
    ) -> Result<(), Refusal> {
        if node == 0 || node > NODE_MAX {
            return Err(Refusal::NoNode(node));
        }
        let replaces = nodes.contains_key(&node);
        if replaces && (!renew || nodes[&node].role.is_gateway()) {
            return Err(Refusal::NumberTaken(node));
        }
        if replaces && !version.allows(Feature::ReplacementTokens) {
            return Err(Refusal::NoReplacementYet(node));
        }
        if Digest::parse(invitation.digest.as_bytes()).is_none() {
            return Err(Refusal::NoDigest);
        }
        self.store(node, Invitation { replaces, ..invitation }, renew, now)
    }

    /// Checks the join token of a node that is about to be admitted, and uses it up unless it is for gateways.
    pub(crate) fn join(
        &mut self,
        node: u64,
        record: &NodeRecord,
        directory: u64,
        token: &Token,
        nodes: &Nodes,
        now: WallMs,
    ) -> Result<(), Refusal> {
        if token.is_for_gateways() != record.role.is_gateway() {
            return Err(Refusal::TokenForOtherRole(record.role));
        }
        if token.is_for_gateways() {
            return self.check_gateway_token(&token.digest(), now);
        }
        let is_new = self.redeem(node, token, directory, now)?;
        if is_new && nodes.contains_key(&node) && !self.tokens[&node].replaces {
            return Err(Refusal::NumberTaken(node));
        }
        Ok(())
    }

    /// Stores a token. With `renew` it replaces a token that is still open.
    fn store(&mut self, node: u64, invitation: Invitation, renew: bool, now: WallMs) -> Result<(), Refusal> {
        // A repeated command must not reset the token's key, use or expiry.
        if self.tokens.get(&node).is_some_and(|known| known.digest == invitation.digest) {
            return Ok(());
        }
        if !renew && self.tokens.get(&node).is_some_and(|earlier| earlier.is_open(now)) {
            return Err(Refusal::NumberTaken(node));
        }
        // Used and expired tokens are kept only for a more precise refusal.
        if self.tokens.len() >= NODES_MAX {
            self.tokens.retain(|_, token| token.is_open(now));
        }
        if self.tokens.len() >= NODES_MAX && !self.tokens.contains_key(&node) {
            return Err(Refusal::TooManyTokens);
        }
        self.tokens.insert(node, invitation);
        Ok(())
    }

    /// The pin of the CAs under which a token was created. `node` is 0 for the token for gateways.
    #[must_use]
    pub fn pin_of(&self, node: u64, digest: &str) -> Option<&str> {
        let known = if node == 0 { self.gateways.as_ref() } else { self.tokens.get(&node) };
        known.filter(|known| known.digest == digest)?.ca.as_deref()
    }

    fn check_gateway_token(&self, digest: &str, now: WallMs) -> Result<(), Refusal> {
        let known = self.gateways.as_ref().filter(|known| known.digest == digest);
        let is_open = known.ok_or(Refusal::GatewayTokenUnknown)?.is_open(now);
        if is_open { Ok(()) } else { Err(Refusal::GatewayTokenExpired) }
    }

    /// Allows a certificate for `key`. A node's token allows it for one key, which may ask again until the node has joined.
    pub(crate) fn certify(&mut self, node: u64, digest: &str, key: &str, now: WallMs) -> Result<(), Refusal> {
        Digest::parse(key.as_bytes()).ok_or(Refusal::NoDigest)?;
        if node == 0 {
            return self.check_gateway_token(digest, now);
        }
        let known = self.tokens.get_mut(&node).filter(|known| known.digest == digest);
        let known = known.ok_or(Refusal::TokenUnknown(node))?;
        if !known.is_open(now) {
            return Err(if known.used_by == 0 { Refusal::TokenExpired(node) } else { Refusal::TokenUsed(node) });
        }
        let bound = known.key.get_or_insert_with(|| key.to_owned());
        if bound == key { Ok(()) } else { Err(Refusal::TokenCertified(node)) }
    }

    /// Uses up a token for a data directory. `false` on a retry by the directory that has used it.
    fn redeem(&mut self, node: u64, token: &Token, directory: u64, now: WallMs) -> Result<bool, Refusal> {
        let known = self.tokens.get_mut(&node).filter(|known| token.node == node && known.digest == token.digest());
        let Some(known) = known else { return Err(Refusal::TokenUnknown(node)) };
        if known.used_by != 0 {
            return if known.used_by == directory { Ok(false) } else { Err(Refusal::TokenUsed(node)) };
        }
        if !known.is_open(now) {
            return Err(Refusal::TokenExpired(node));
        }
        known.used_by = directory;
        Ok(true)
    }
}

/// A node with an empty data directory that asks to join: a new node, or a member that lost its data.
#[derive(Clone, Debug)]
pub struct Applicant {
    /// Its number.
    pub node: u64,
    /// Its addresses, zone and role.
    pub record: NodeRecord,
    /// The number of its data directory, never 0.
    pub directory: u64,
    /// Its join token.
    pub token: Option<Token>,
}

impl Applicant {
    /// Drops a join token that has no part in the application, which is then that of a member that lost its data. Such a member keeps
    /// the command that it joined with, and needs no token at its own addresses. No token replaces a node that `runs`.
    #[must_use]
    pub fn without_needless_token(self, map: &ClusterMap, runs: bool, now: WallMs) -> Applicant {
        let token = self.token.as_ref().filter(|token| token.node == self.node);
        let Some((token, known)) = token.zip(map.nodes.get(&self.node)) else { return self };
        let invitation = map.admission.tokens.get(&self.node).filter(|known| known.digest == token.digest());
        let replaces = invitation.is_some_and(|invitation| invitation.replaces && invitation.is_open(now));
        let is_needless = if replaces { runs } else { known.addresses().eq(self.record.addresses()) };
        if is_needless { Applicant { token: None, ..self } } else { self }
    }

    /// The admin command that admits the applicant; `None` if the map's record of it, `known`, has its addresses. `runs` says
    /// whether a process of that node is reachable.
    ///
    /// # Errors
    /// When another process runs as that node.
    pub fn order(self, known: Option<&NodeRecord>, runs: bool) -> Result<Option<AdminCommand>, IdentityError> {
        let Applicant { node, record, directory, token } = self;
        // A reusable token says nothing about whether the applicant is new.
        let claims_new = token.as_ref().is_some_and(|token| !token.is_for_gateways());
        match (token, known.filter(|_| !claims_new)) {
            (_, Some(_)) if runs => Err(IdentityError::Runs(node)),
            // It needs no admission, and the cluster may need it to elect a leader. It reports its zone and region once there is
            // one.
            (_, Some(known)) if known.addresses().eq(record.addresses()) => Ok(None),
            (None, _) => Ok(Some(AdminCommand::Admit { node, record })),
            (Some(token), _) => Ok(Some(AdminCommand::Join { node, record, directory, token })),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{map, node};

    const NOW: WallMs = WallMs(1_700_000_000_000);
    const MINUTE_MS: u64 = 60_000;

    fn token(number: u64, secret: u8) -> Token {
        Token::new(number, "blue.eu", [secret; TOKEN_SECRET_BYTES])
    }

    fn invite(map: &ClusterMap, token: &Token, renew: bool) -> Result<ClusterMap, Refusal> {
        let order =
            AdminCommand::Invite { node: token.node, digest: token.digest(), ttl_ms: MINUTE_MS, renew, ca: None };
        Ok(map.after_at(&order, NOW)?.expect("a token is new"))
    }

    fn join(map: &ClusterMap, token: &Token, directory: u64, after_ms: u64) -> Result<Option<ClusterMap>, Refusal> {
        let record = node(token.node, "");
        let order = AdminCommand::Join { node: token.node, record, directory, token: token.clone() };
        map.after_at(&order, WallMs(NOW.0 + after_ms))
    }

    #[test]
    fn a_token_is_text_that_says_for_whom_it_is() {
        let token = token(4, 0xab);
        let text = token.to_string();
        assert_eq!(text, format!("4.blue.eu.{}", "ab".repeat(TOKEN_SECRET_BYTES)));
        assert_eq!(Token::parse(&text), Some(token.clone()));
        assert_eq!(serde_json::from_str::<Token>(&serde_json::to_string(&token).unwrap()).unwrap(), token);
        assert!(!format!("{token:?}").contains("abab"), "the secret is not for logs");
        for wrong in ["", "4", "4.blue", &text[1..], &text[..text.len() - 1], &text.replace("4.", "0."), "4..ab"] {
            assert_eq!(Token::parse(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn a_token_gets_certificates_for_one_key_until_it_is_used() {
        let certify = |map: &ClusterMap, token: &Token, key: &str, after_ms| {
            let order = AdminCommand::Certify { node: token.node, digest: token.digest(), key: key.repeat(64) };
            map.after_at(&order, WallMs(NOW.0 + after_ms))
        };
        let (right, wrong) = (token(4, 1), token(4, 2));
        let invited = invite(&map(&["", "", ""]), &right, false).unwrap();
        assert_eq!(certify(&invited, &wrong, "a", 0), Err(Refusal::TokenUnknown(4)));
        assert_eq!(certify(&invited, &right, "a", MINUTE_MS), Err(Refusal::TokenExpired(4)));
        assert_eq!(certify(&invited, &token(0, 1), "a", 0), Err(Refusal::GatewayTokenUnknown));
        let bound = certify(&invited, &right, "a", 0).unwrap().unwrap();
        assert_eq!(certify(&bound, &right, "a", 1), Ok(None));
        assert_eq!(certify(&bound, &right, "b", 1), Err(Refusal::TokenCertified(4)));
        let joined = join(&bound, &right, 7, 2).unwrap().unwrap();
        assert_eq!(certify(&joined, &right, "a", 3), Err(Refusal::TokenUsed(4)));
    }

    #[test]
    fn registering_a_token_again_changes_nothing() {
        let (digest, ttl_ms) = (|| token(4, 1).digest(), MINUTE_MS);
        let orders = [
            AdminCommand::InviteGateways { digest: digest(), ttl_ms, ca: None },
            AdminCommand::Invite { node: 4, digest: digest(), ttl_ms, renew: true, ca: None },
            AdminCommand::Certify { node: 4, digest: digest(), key: "a".repeat(64) },
        ];
        let bound = orders.iter().fold(map(&["", "", ""]), |map, order| map.after_at(order, NOW).unwrap().unwrap());
        for order in &orders {
            assert_eq!(bound.after_at(order, WallMs(NOW.0 + 1)), Ok(None), "{order:?}");
        }
    }

    #[test]
    fn a_token_lets_one_node_in_once() {
        let token = token(4, 1);
        let invited = invite(&map(&["", "", ""]), &token, false).unwrap();
        assert!(
            !String::from_utf8_lossy(&invited.to_json()).contains(&token.secret),
            "its digest is kept, not the secret"
        );
        let joined = join(&invited, &token, 77, MINUTE_MS - 1).unwrap().unwrap();
        assert_eq!((joined.nodes.len(), joined.nodes[&4].redis.as_str()), (4, "n4:2"));
        assert_eq!(join(&joined, &token, 77, MINUTE_MS * 9), Ok(None), "it did not hear that it was let in");
        assert_eq!(join(&joined, &token, 78, 0), Err(Refusal::TokenUsed(4)));
    }

    #[test]
    fn other_tokens_let_nobody_in() {
        let (good, other) = (token(4, 1), token(4, 2));
        let invited = invite(&map(&["", "", ""]), &good, false).unwrap();
        assert_eq!(join(&invited, &other, 77, 0), Err(Refusal::TokenUnknown(4)));
        assert_eq!(join(&invited, &good, 77, MINUTE_MS), Err(Refusal::TokenExpired(4)));
        let order = AdminCommand::Join { node: 5, record: node(5, ""), directory: 77, token: good.clone() };
        assert_eq!(invited.after_at(&order, NOW), Err(Refusal::TokenUnknown(5)), "it is for another number");
        let renewed = invite(&invited, &other, true).unwrap();
        assert_eq!(join(&renewed, &good, 77, 0), Err(Refusal::TokenUnknown(4)), "a later one took its place");
        let taken = renewed.after(&AdminCommand::Admit { node: 4, record: node(9, "") }).unwrap().unwrap();
        assert_eq!(join(&taken, &other, 77, 0), Err(Refusal::NumberTaken(4)));
    }

    #[test]
    fn who_is_known_needs_nobodys_leave() {
        let applicant = Applicant { node: 4, record: node(4, ""), directory: 7, token: None };
        let known = NodeRecord { joined: 9, ..node(4, "") };
        let record = node(4, "");
        assert_eq!(applicant.clone().order(Some(&known), false), Ok(None), "it lost what it had");
        assert_eq!(applicant.clone().order(Some(&known), true), Err(IdentityError::Runs(4)));
        let moved = applicant.clone().order(Some(&node(5, "")), false);
        assert_eq!(moved, Ok(Some(AdminCommand::Admit { node: 4, record: record.clone() })), "it is reached elsewhere");
        assert_eq!(moved, applicant.clone().order(None, false));
        let token = token(4, 1);
        let shows = Applicant { token: Some(token.clone()), ..applicant };
        assert_eq!(
            shows.order(Some(&known), true),
            Ok(Some(AdminCommand::Join { node: 4, record, directory: 7, token }))
        );
    }

    #[test]
    fn a_token_for_a_member_admits_its_replacement_once() {
        let (map, token) = (map(&["", "", ""]), token(3, 1));
        let early =
            ClusterMap { cluster_version: ClusterVersion(Feature::ReplacementTokens as u32 - 1), ..map.clone() };
        assert_eq!(invite(&early, &token, true), Err(Refusal::NoReplacementYet(3)));
        let invited = invite(&map, &token, true).unwrap();
        let apply = |map: &ClusterMap, host, directory, runs| {
            let applicant = Applicant { node: 3, record: node(host, ""), directory, token: Some(token.clone()) };
            applicant.without_needless_token(map, runs, NOW).order(map.nodes.get(&3), runs)
        };
        assert_eq!(apply(&invited, 9, 77, true), Err(IdentityError::Runs(3)));
        let replaced = invited.after_at(&apply(&invited, 9, 77, false).unwrap().unwrap(), NOW).unwrap().unwrap();
        assert_eq!((replaced.nodes[&3].peer.as_str(), &replaced.shards), ("n9:1", &map.shards));
        let elsewhere = apply(&replaced, 8, 78, false).unwrap().unwrap();
        assert_eq!(replaced.after_at(&elsewhere, NOW), Err(Refusal::TokenUsed(3)));
        assert_eq!(apply(&replaced, 9, 78, false), Ok(None), "the same command, with another disk");
        assert_eq!(apply(&replaced, 9, 78, true), Err(IdentityError::Runs(3)));
    }

    #[test]
    fn two_operators_get_tokens_for_two_nodes() {
        let map = map(&["", "", ""]);
        assert_eq!(map.admission.next_node(&map.nodes, NOW), 4);
        let invited = invite(&map, &token(4, 1), false).unwrap();
        assert_eq!(invite(&invited, &token(4, 2), false), Err(Refusal::NumberTaken(4)));
        assert_eq!(invite(&invited, &token(3, 2), false), Err(Refusal::NumberTaken(3)), "it is a node");
        assert_eq!(
            (
                invited.admission.next_node(&invited.nodes, NOW),
                invited.admission.next_node(&invited.nodes, WallMs(NOW.0 + MINUTE_MS))
            ),
            (5, 4)
        );
    }

    #[test]
    fn tokens_are_bounded_and_those_that_ended_make_room() {
        let mut map = map(&["", "", ""]);
        for number in 4..4 + NODES_MAX as u64 {
            map = invite(&map, &token(number, 1), false).unwrap();
        }
        let next = token(1000, 1);
        assert_eq!(invite(&map, &next, false), Err(Refusal::TooManyTokens));
        let order = AdminCommand::Invite { node: 1000, digest: next.digest(), ttl_ms: 1, renew: false, ca: None };
        let later = map.after_at(&order, WallMs(NOW.0 + MINUTE_MS)).unwrap().unwrap();
        assert_eq!(later.admission.tokens.len(), 1);
    }

    /// A leader of an earlier release would admit any node.
    #[test]
    fn tokens_wait_until_every_node_knows_them() {
        let early = ClusterMap { cluster_version: ClusterVersion(Feature::Tokens as u32 - 1), ..map(&["", "", ""]) };
        assert_eq!(invite(&early, &token(4, 1), false), Err(Refusal::NotYet(Feature::Tokens)));
        assert_eq!(early.after(&AdminCommand::Admission { by_token: true }), Err(Refusal::NotYet(Feature::Tokens)));
        assert_eq!(early.after(&AdminCommand::Admission { by_token: false }), Ok(None), "that is how it is");
    }

    #[test]
    fn a_cluster_may_want_a_token_from_every_new_node() {
        let open = map(&["", "", ""]);
        assert!(
            !String::from_utf8_lossy(&open.to_json()).contains("admission"),
            "a map without one is as it always was"
        );
        let closed = open.after(&AdminCommand::Admission { by_token: true }).unwrap().unwrap();
        let admit = |map: &ClusterMap, id| map.after(&AdminCommand::Admit { node: id, record: node(id, "b") });
        assert_eq!(admit(&closed, 4), Err(Refusal::TokenNeeded(4)));
        assert!(admit(&closed, 3).unwrap().is_some(), "a node that is known says where it is");
        let token = token(4, 1);
        let joined = join(&invite(&closed, &token, false).unwrap(), &token, 77, 0).unwrap().unwrap();
        assert!(joined.nodes.contains_key(&4));
        assert_eq!(ClusterMap::from_json(&joined.to_json()).unwrap(), joined);
        assert!(admit(&closed.after(&AdminCommand::Admission { by_token: false }).unwrap().unwrap(), 4).is_ok());
    }

    /// Initial members that know only their own zone would otherwise wait for a leader, which cannot be elected without them.
    #[test]
    fn a_member_at_its_addresses_needs_no_leader_to_take_part() {
        let order = |record| Applicant { node: 2, record, directory: 7, token: None }.order(Some(&node(2, "")), false);
        assert!(matches!(order(NodeRecord { region: "eu".into(), ..node(2, "a") }), Ok(None)));
        assert!(matches!(order(node(9, "")), Ok(Some(AdminCommand::Admit { .. }))));
    }
}
