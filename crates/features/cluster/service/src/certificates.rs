//! Certificates for joining nodes. The join token is the only credential of these operations.

use crate::certificate_names;
use api::{CaBundle, CertificateRequest, Error, ErrorCode, NodeCertificate, Operation, parse_body};
use cluster::{AdminCommand, Refusal};
use config::{TlsSettings, parse_token};
use host::Node;
use host::admin::access::Caller;
use host::admin::handlers::invalid;
use host::admin::{recording, unready_reasons};
use host::control::commands;
use host::tasks::blocking;
use serde_json::json;
use std::net::IpAddr;
use std::sync::Arc;
use tls::issue::{Authority, IssueError, NODE_LIFETIME, Pin, Validity, bundle_pem, request_key};
use tls::{Authorities, Certificate, pem};

/// The CAs in `tls.ca`.
pub async fn authorities(node: &Node) -> Result<Authorities, Error> {
    let path = node.config.tls.files.as_ref().and_then(|files| files.ca.clone());
    let path = path.ok_or_else(|| Error::new(ErrorCode::Conflict, "this node has no CA: `tls.ca` is not set"))?;
    blocking(move || Authorities::load(&path).map_err(unusable)).await
}

/// The same, for a joining node to compare with its pin.
pub async fn bundle(node: &Node) -> Result<CaBundle, Error> {
    Ok(CaBundle { ca: bundle_pem(&authorities(node).await?) })
}

/// Checks the token of a request against this node's cluster map. Anybody can send one, so a wrong token must cost no write to the
/// system shard or to the audit log, and must reveal nothing about this node's files.
pub async fn check_token(node: &Node, caller: &Caller, body: &[u8]) -> Result<(), Error> {
    let checked = async {
        let command = certify(&parse_body(body)?)?;
        node.shared.table().map.cluster_version.permits(&command).map_err(|refusal| Error::from(&refusal))?;
        let mut last = (None, None);
        // The token may have been made a moment ago on another node.
        let is_decided = || {
            let version = Some(node.shared.table().map.version);
            if last.0 != version {
                last = (version, commands::local_refusal(node, &command));
            }
            (!matches!(last.1, Some(Refusal::TokenUnknown(_) | Refusal::GatewayTokenUnknown))).then_some(())
        };
        commands::poll(commands::MAP_LAG_MAX, is_decided).await;
        match last.1 {
            None => Ok(()),
            Some(_) if !unready_reasons(node).is_empty() => {
                Err(Error::new(ErrorCode::Unavailable, "this node is not ready"))
            }
            Some(refusal) => Err(Error::new(ErrorCode::InvalidJoinToken, refusal.to_string())),
        }
    };
    checked.await.inspect_err(|error| {
        if error.code == ErrorCode::InvalidJoinToken {
            recording::denied(node, caller, Some(Operation::IssueCertificate));
        }
    })
}

/// Signs a joining node's key. The certificate leaves this node only after the cluster has bound the token to that key.
pub async fn issue(node: &Arc<Node>, mut request: CertificateRequest, from: IpAddr) -> Result<NodeCertificate, Error> {
    let command = certify(&request)?;
    // Replacing the CA is the remedy for a break-in, so it must also lock out the tokens that an intruder has seen.
    let pin = Pin::of_bundle(&authorities(node).await?).to_string();
    let map = node.shared.table().map.clone();
    if !matches!(&command, AdminCommand::Certify { node, digest, .. } if map.admission.pin_of(*node, digest) == Some(&pin))
    {
        let why = "the token was created before the cluster's CAs changed; create another";
        return Err(Error::new(ErrorCode::InvalidJoinToken, why));
    }
    let joining = parse_token(request.token.trim()).map_or(0, |(token, _)| token.node);
    request.hosts = certificate_names::for_joining(node, joining, &request.hosts, from).await?;
    let (settings, hosts) = (node.config.tls.clone(), request.hosts.join(","));
    // Signing comes first, so that a mistake in the request does not spend the token.
    let issued = blocking(move || sign(&settings, &request)).await?;
    let leaf = pem::certificates(issued.certificate.as_bytes()).and_then(|chain| Certificate::parse(&chain[0]));
    let serial = leaf.map_err(unusable)?.serial;
    recording::describe(node, json!({ "hosts": hosts, "serial": serial }));
    match node.run_admin_command(&command).await.map_err(commands::unavailable)? {
        Ok(()) => {
            tracing::info!(%hosts, %serial, "issued a node certificate for a join token");
            Ok(issued)
        }
        Err(refused) if refused.is_final => Err(Error::new(ErrorCode::InvalidJoinToken, refused.why)),
        Err(refused) => Err(Error::new(ErrorCode::Conflict, refused.why)),
    }
}

/// The command that binds the request's token to its key.
fn certify(request: &CertificateRequest) -> Result<AdminCommand, Error> {
    let malformed = || Error::new(ErrorCode::InvalidJoinToken, "that is not a join token");
    let (token, _) = parse_token(request.token.trim()).ok_or_else(malformed)?;
    let key = request_key(&request.request).map_err(explain)?.to_string();
    Ok(AdminCommand::Certify { node: token.node, digest: token.digest(), key })
}

/// Blocks on file I/O. The key is read for each request, so it can be put in place only while nodes join.
fn sign(settings: &TlsSettings, request: &CertificateRequest) -> Result<NodeCertificate, Error> {
    let files = settings.files.as_ref();
    let key = settings.ca_key.as_ref().filter(|key| key.exists());
    let Some((ca, key)) = files.and_then(|files| files.ca.as_ref()).zip(key) else {
        return Err(Error::new(
            ErrorCode::Conflict,
            "this node has no CA key (`tls.ca_key`): join through a node that has it, or give the new node a certificate \
             from `polder cert node`",
        ));
    };
    // The certificate and the revocation list are dated by the machine's clock.
    if let Some(skew) = cluster::Skew::between(host::clock::wall(), host::clock::machine()) {
        let why =
            format!("the clock of this node is {skew} the cluster time; correct it, or join through another node");
        return Err(Error::new(ErrorCode::Unavailable, why));
    }
    let authority = Authority::load(ca, key).map_err(unusable)?;
    let validity = Validity::from_now(NODE_LIFETIME).map_err(unusable)?;
    let certificate = authority.sign_node(&request.request, &request.hosts, validity).map_err(explain)?;
    let lists = files.and_then(|files| files.crl.as_ref()).map(|path| pem::load(path, pem::revocation_lists));
    let lists = lists.transpose().map_err(unusable)?.unwrap_or_default();
    Ok(NodeCertificate { certificate, crl: authority.revoke(&lists, &[]).map_err(unusable)? })
}

fn explain(error: IssueError) -> Error {
    match error {
        IssueError::Host(_) | IssueError::HostCount | IssueError::Request => invalid(error.to_string()),
        _ => unusable(error),
    }
}

/// The caller has not logged in, so only the log names files.
fn unusable(error: impl std::fmt::Display) -> Error {
    tracing::error!(%error, "the CA cannot be used for joining nodes");
    Error::new(ErrorCode::Internal, "this node cannot use its CA; its log says why")
}
