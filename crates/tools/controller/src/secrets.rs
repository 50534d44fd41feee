//! The CA, the certificates and root's password. The controller creates them, so that rendering the chart again changes none of them.
//! Nothing owns them: like the volumes, they outlast the release.

use crate::decide::{Report, State};
use crate::desired::Desired;
use crate::kubernetes::Kind;
use crate::records::Records;
use crate::{Error, Result};
use k8s_openapi::ByteString;
use serde_json::{Value, json};
use std::path::Path;
use tls::issue::{self, Authority, Existing, IssueError, Issued, Validity};
use tls::{Certificate, ClientOptions, pem};

const TLS: &str = "kubernetes.io/tls";
/// The random bytes of root's password.
const PASSWORD_BYTES: usize = 24;

impl From<IssueError> for Error {
    fn from(error: IssueError) -> Error {
        Error::Failed(format!("cannot issue a certificate: {error}"))
    }
}

/// Creates the Secrets that are missing, and renews certificates in the last third of their life.
pub fn provide(records: &Records<'_>, desired: &Desired) -> Result<()> {
    let Records { kubernetes, release, .. } = records;
    let name = release.object("root");
    if desired.generate_password && kubernetes.get(Kind::Secret, &name)?.is_none() {
        create(records, &name, "Opaque", &json!({ "password": password()? }))?;
    }
    let Some(hosts) = &desired.certificate_hosts else { return Ok(()) };
    let (node, client) = (release.object("tls"), release.object("root-tls"));
    let now_ms = jiff::Timestamp::now().as_millisecond().unsigned_abs();
    for (name, hosts) in [(&node, &hosts[..]), (&client, &[][..])] {
        let secret = kubernetes.get(Kind::Secret, name)?;
        if secret.as_ref().is_some_and(|secret| !is_due(&entry(secret, "tls.crt"), hosts, now_ms)) {
            continue;
        }
        let (authority, bundle) = authority(records, [&node, &client])?;
        let Issued { certificate, key } = if *name == node {
            authority.node(hosts, Validity::from_now(issue::NODE_LIFETIME)?)?
        } else {
            authority.client("root", Validity::from_now(issue::CLIENT_LIFETIME)?)?
        };
        let data = json!({ "tls.crt": certificate, "tls.key": key, "ca.crt": bundle });
        match secret {
            Some(_) => drop(kubernetes.patch(Kind::Secret, name, &json!({ "stringData": data }))?),
            None => create(records, name, TLS, &data)?,
        }
        records.announce(&Report::new(
            State::Progressing,
            "CertificateIssued",
            format!("Issued the certificate in {name}"),
        ))?;
    }
    Ok(())
}

/// Copies root's client certificate from its Secret into a folder.
pub fn download(records: &Records<'_>, name: &str, dir: &Path) -> Result<ClientOptions> {
    let secret = records.kubernetes.require(Kind::Secret, name)?;
    let [ca, cert, key] = ["ca.crt", "tls.crt", "tls.key"].map(|key| {
        let (content, path) = (entry(&secret, key), dir.join(key));
        if content.is_empty() {
            return Err(Error::Failed(format!("Secret {name} has no {key}")));
        }
        let written = issue::write_file(&path, &String::from_utf8_lossy(&content), 0o600, Existing::Replace);
        written.map(|()| Some(path)).map_err(|error| Error::Failed(format!("cannot write {error}")))
    });
    Ok(ClientOptions { ca: ca?, cert: cert?, key: key? })
}

/// The CA and the bundle to trust. A CA is created only while no certificate exists, because the nodes would not trust a second one.
fn authority(records: &Records<'_>, leaves: [&str; 2]) -> Result<(Authority, String)> {
    let name = records.release.object("ca");
    if let Some(secret) = records.kubernetes.get(Kind::Secret, &name)? {
        let unusable = |problem: tls::Problem| Error::Failed(format!("Secret {name} cannot be used: {problem}"));
        let bundle = entry(&secret, "tls.crt");
        let key = pem::private_key(&entry(&secret, "tls.key")).map_err(unusable)?;
        let authority = Authority::new(&pem::certificates(&bundle).map_err(unusable)?, &key)?;
        return Ok((authority, String::from_utf8_lossy(&bundle).into_owned()));
    }
    for leaf in leaves {
        if records.kubernetes.get(Kind::Secret, leaf)?.is_some() {
            return Err(Error::Failed(format!(
                "no certificate can be issued until Secret {name}, the CA of {leaf}, is back"
            )));
        }
    }
    let authority = Authority::create(Validity::from_now(issue::CA_LIFETIME)?)?;
    let Issued { certificate, key } = authority.export();
    create(records, &name, TLS, &json!({ "tls.crt": certificate, "tls.key": key }))?;
    Ok((authority, certificate))
}

fn create(records: &Records<'_>, name: &str, kind: &str, data: &Value) -> Result<()> {
    let metadata = json!({ "name": name, "labels": { "polder/cluster": records.release.name } });
    records.kubernetes.create(Kind::Secret, json!({ "metadata": metadata, "type": kind, "stringData": data })).map(drop)
}

/// One value of a Secret; empty if it has none.
fn entry(secret: &Value, key: &str) -> Vec<u8> {
    serde_json::from_value::<ByteString>(secret["data"][key].clone()).map(|bytes| bytes.0).unwrap_or_default()
}

/// Whether a certificate is unreadable, lacks a host, or has less than a third of its life left.
fn is_due(certificate: &[u8], hosts: &[String], now_ms: u64) -> bool {
    let parsed = pem::certificates(certificate).ok().and_then(|chain| Certificate::parse(chain.first()?).ok());
    parsed.is_none_or(|Certificate { hosts: named, not_before, expires, .. }| {
        let lacks = |host: &String| !named.iter().any(|own| own.eq_ignore_ascii_case(host));
        hosts.iter().any(lacks) || expires.0.saturating_sub(now_ms) < expires.0.saturating_sub(not_before.0) / 3
    })
}

fn password() -> Result<String> {
    let mut bytes = [0; PASSWORD_BYTES];
    if !platform::fill_secret(&mut bytes) {
        return Err(Error::Failed("the system's random number generator failed".to_owned()));
    }
    Ok(bytes.iter().map(|byte| format!("{byte:02x}")).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn a_certificate_is_renewed_late_in_its_life_or_for_a_new_host() {
        const DAY_MS: u64 = 86_400_000;
        let validity = Validity::from_now(Duration::from_millis(30 * DAY_MS)).unwrap();
        let hosts = ["*.db-nodes.shop.svc.cluster.local", "127.0.0.1", "db.example"].map(str::to_owned);
        let issued = Authority::create(validity).unwrap().node(&hosts[..2], validity).unwrap().certificate;
        let now_ms = jiff::Timestamp::now().as_millisecond().unsigned_abs();
        assert!(!is_due(issued.as_bytes(), &hosts[..2], now_ms + 19 * DAY_MS));
        assert!(is_due(issued.as_bytes(), &hosts[..2], now_ms + 21 * DAY_MS));
        assert!(is_due(issued.as_bytes(), &hosts, now_ms));
        assert!(is_due(b"", &[], now_ms));
    }
}
