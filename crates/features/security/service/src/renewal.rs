//! Renews this node's certificate, and signs the renewals of other nodes.
//!
//! A renewal keeps the key, so only the holder of that key gains from it, and the request is just the current certificate.

use cluster::{Feature, Skew};
use host::tasks::{self, blocking};
use host::{Json, Node, clock, system_event};
use std::error::Error;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use stdx::show_time;
use tls::issue::{Authority, Renewable, Validity, replace_certificate};
use tls::{Credentials, pem};

/// Asks a node to renew a certificate, given as its file's content.
static RENEWAL: Json<Vec<u8>, Signed> = Json::new("renew-certificate");

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// A due certificate is tried this many times per lifetime, and at least hourly.
const ATTEMPTS_PER_LIFETIME: u32 = 100;
const RETRY_PAUSE_MAX: Duration = Duration::from_hours(1);
const SIGNING_TIMEOUT: Duration = Duration::from_secs(5);

/// The new certificate in PEM, or why there is none. `None` from a node without the CA's key.
type Signed = Option<Result<String, String>>;
type Failure = Box<dyn Error + Send + Sync>;

pub(super) fn start(node: &Arc<Node>) {
    node.calls.serve_call(node, &RENEWAL, |node, _, certificate| blocking(move || sign_renewal(&node, &certificate)));
    tasks::spawn_job("certificate-renewal", node, renew_certificate);
}

/// Renews the certificate whenever it is due. The transport loads the new file.
async fn renew_certificate(node: Arc<Node>) {
    let Some(files) = node.config.tls.files.as_ref().filter(|_| node.config.tls.renews) else { return };
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let Some(credentials) = node.transport.credentials().filter(|own| own.certificate().is_due(clock::wall()))
        else {
            continue;
        };
        if let Err(error) = renew(&node, &files.cert, &credentials).await {
            tracing::warn!(event = "certificate-renewal-failed", %error, "TLS: the node's certificate was not renewed");
        }
        tokio::time::sleep(RETRY_PAUSE_MAX.min(credentials.certificate().lifetime() / ATTEMPTS_PER_LIFETIME)).await;
    }
}

async fn renew(node: &Arc<Node>, path: &Path, credentials: &Credentials) -> Result<(), Failure> {
    let (source, path) = (path.to_owned(), path.to_owned());
    let content = blocking(move || pem::read(&source)).await?;
    // Another CA's certificate, or a file that somebody is replacing, is left alone.
    let Some(old) = Renewable::parse(&content).ok().filter(|old| old.certificate == *credentials.certificate()) else {
        return Ok(());
    };
    let text = request_renewal(node, content.clone()).await?;
    let new = Renewable::parse(text.as_bytes())?;
    let chain = pem::certificates(text.as_bytes()).unwrap_or_default();
    if !new.succeeds(&old) || credentials.validity(&chain, clock::wall()) != tls::Validity::Valid {
        return Err("the certificate that was returned does not renew this node's".into());
    }
    let install = move || -> Result<(), Failure> {
        if pem::read(&path)? != content {
            return Err("its file has changed meanwhile".into());
        }
        Ok(replace_certificate(&path, &old, &text)?)
    };
    blocking(install).await?;
    let (serial, expires) = (new.certificate.serial, show_time(new.certificate.expires));
    tracing::info!(event = "certificate-renewed", serial, expires, "TLS: the node's certificate was renewed");
    Ok(())
}

/// Asks this node, and then one other after the other, so that only one certificate is issued.
async fn request_renewal(node: &Arc<Node>, certificate: Vec<u8>) -> Result<String, Failure> {
    let mut signed = node.calls.call_node(node.id, &RENEWAL, &certificate, SIGNING_TIMEOUT).await.flatten();
    let asks_peers = node.shared.table().map.cluster_version.allows(Feature::RenewalByPeers);
    for peer in node.membership.others() {
        if asks_peers && !matches!(signed, Some(Ok(_))) && node.membership.alive(peer) {
            signed = node.calls.call_node(peer, &RENEWAL, &certificate, SIGNING_TIMEOUT).await.flatten().or(signed);
        }
    }
    Ok(signed.ok_or("no reachable node has the CA's key (tls.ca_key); run `polder cert renew`")??)
}

/// Renews a node's certificate if it is due, and neither expired nor revoked. Blocks on the disk.
fn sign_renewal(node: &Node, certificate: &[u8]) -> Signed {
    let tls = &node.config.tls;
    let (ca, key) = (tls.files.as_ref()?.ca.as_ref()?, tls.ca_key.as_ref().filter(|key| key.exists())?);
    Some(sign_successor(node, ca, key, certificate).map_err(|why| format!("{}: {why}", node.id)))
}

fn sign_successor(node: &Node, ca: &Path, key: &Path, certificate: &[u8]) -> Result<String, Failure> {
    let old = Renewable::parse(certificate)?;
    let is_revoked = node.transport.credentials().is_none_or(|own| own.is_revoked(&old.certificate));
    if !old.is_node() || is_revoked || !old.certificate.is_due(clock::wall()) {
        return Err("the certificate is revoked, expired, not due or not a node's".into());
    }
    // Certificates are dated by the machine's clock.
    if let Some(skew) = Skew::between(clock::wall(), clock::machine()) {
        return Err(format!("its clock is {skew} the cluster time").into());
    }
    let text = Authority::load(ca, key)?.renew(&old, Validity::from_now(old.certificate.lifetime())?)?;
    let new = Renewable::parse(text.as_bytes())?;
    if !new.succeeds(&old) {
        return Err("the CA expires with the certificate; replace the CA".into());
    }
    let (hosts, serial) = (new.certificate.hosts.join(","), new.certificate.serial);
    let detail = format!("serial {serial} succeeds {} for {hosts}", old.certificate.serial);
    node.audit.record(system_event("renew-certificate").with_detail(&detail));
    Ok(text)
}
