//! The certificates of a secure development cluster. All nodes share one, as they share a machine.

use super::directory::is_running;
use super::node_plan::local;
use crate::admin::Failure;
use crate::cert::{self, CA_CERT, CA_KEY, CRL, validity, write_public};
use crate::cli::{ConnectionSettings, DEV_DATA, HttpAddress};
use crate::clock::now;
use server::config::LOCAL_HOSTS;
use std::path::Path;
use tls::issue::{self, Authority, Existing};

/// Their folder within the cluster's.
pub const DIRECTORY: &str = "certs";
/// A certificate that expires sooner than this is replaced at the start.
const RENEWAL_MS: u64 = 30 * 24 * 3_600_000;

/// Creates what is missing, renews what expires soon, and writes the profile for the nodes with these HTTP ports.
pub fn prepare(dir: &Path, http_ports: impl Iterator<Item = u16>) -> Result<(), Failure> {
    let is_new = is_due(dir, "ca");
    if is_new {
        cert::save(&Authority::create(validity(issue::CA_LIFETIME)?)?.export(), dir, "ca", Existing::Replace)?;
    }
    let ca = cert::load_ca(dir)?;
    if is_new || is_due(dir, "node") {
        cert::save(&ca.node(&LOCAL_HOSTS, validity(issue::NODE_LIFETIME)?)?, dir, "node", Existing::Replace)?;
    }
    if is_new || is_due(dir, "client.root") {
        cert::save(&ca.client("root", validity(issue::CLIENT_LIFETIME)?)?, dir, "client.root", Existing::Replace)?;
    }
    if is_new || !dir.join(CRL).exists() {
        write_public(&dir.join(CRL), &ca.revoke(&[], &[])?)?;
    }
    crate::profile::write_for_root(
        dir,
        http_ports.map(|port| HttpAddress { address: local(port), tls: Some(true) }).collect(),
    )
}

/// Root's profile, if a secure development cluster is running in the working directory or in its default data directory.
///
/// The user has not chosen this file, so it may name only loopback addresses, and no password or token file.
pub fn profile() -> Option<ConnectionSettings> {
    let dir = [DEV_DATA, "."].map(Path::new).into_iter().find(|dir| is_running(dir))?;
    let profile = crate::profile::read(&dir.join(DIRECTORY)).ok()?;
    let is_local = profile.http.iter().all(HttpAddress::is_loopback);
    is_local.then_some(ConnectionSettings { login: None, password_file: None, token_file: None, ..profile })
}

/// The tables of a node's configuration, which is in a folder beside the certificates.
pub fn settings() -> String {
    let dir = format!("../{DIRECTORY}");
    format!(
        "\n[tls]\ncert = \"{dir}/node.crt\"\nkey = \"{dir}/node.key\"\nca = \"{dir}/{CA_CERT}\"\ncrl = \"{dir}/{CRL}\"\n\
         ca_key = \"{dir}/{CA_KEY}\"\nclients = \"require\"\npeers = \"require\"\n\n[auth]\nrequired = true\n"
    )
}

/// Whether a certificate or its key is missing or unusable, or it expires soon.
fn is_due(dir: &Path, stem: &str) -> bool {
    let [cert, key] = ["crt", "key"].map(|extension| dir.join(format!("{stem}.{extension}")));
    !tls::KeyPair::load(&cert, &key).is_ok_and(|pair| pair.certificate().expires.0 > now().0 + RENEWAL_MS)
}
