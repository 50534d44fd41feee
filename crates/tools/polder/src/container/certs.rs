//! The CA, which is created once, and the node's certificate, which is issued whenever it is due or its hosts change.

use super::volume::Volume;
use crate::admin::Failure;
use crate::cert::{self, CA_CERT, CRL, validity, write_public};
use crate::cli::{ContainerArgs, certificate_host};
use crate::init::entries;
use server::config::{Config, LOCAL_HOSTS};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::thread;
use std::time::Duration;
use tls::KeyPair;
use tls::issue::{self, Authority, Existing};

/// The longest pause between two checks of the certificate's age.
const CHECK_INTERVAL_MAX: Duration = Duration::from_hours(1);

/// Creates the CA and its revocation list unless they exist.
pub fn provide_ca(volume: &Volume) -> Result<Authority, Failure> {
    let dir = volume.ca();
    let is_new = volume.lacks(&dir.join(CA_CERT))?;
    if is_new {
        cert::save(&Authority::create(validity(issue::CA_LIFETIME)?)?.export(), &dir, "ca", Existing::Replace)?;
    }
    let ca = Authority::load(&dir.join(CA_CERT), &dir.join(cert::CA_KEY)).map_err(|error| unusable(volume, &error))?;
    if is_new || volume.lacks(&dir.join(CRL))? {
        write_public(&dir.join(CRL), &ca.revoke(&[], &[])?)?;
    }
    Ok(ca)
}

fn unusable(volume: &Volume, error: &issue::IssueError) -> Failure {
    Failure::usage(format!(
        "the CA cannot be used: {error}\n    \
         restore its files, or delete {} to get a new CA, which every client then has to trust",
        volume.ca().join(CA_CERT).display()
    ))
}

/// What the node's certificate should be.
pub struct NodeCertificate {
    volume: Volume,
    hosts: BTreeSet<String>,
    lifetime: Duration,
}

impl NodeCertificate {
    /// For loopback, the container's host name, and the extra hosts.
    pub fn new(args: &ContainerArgs, volume: &Volume) -> Result<NodeCertificate, Failure> {
        let extra = entries(&args.extra_hosts).map(|entry| {
            let host = certificate_host(&entry.trim_matches(['"', '\'']).to_lowercase());
            host.map_err(|why| Failure::usage(format!("POLDER_EXTRA_HOSTS: {entry:?}: {why}")))
        });
        let mut hosts = extra.collect::<Result<BTreeSet<_>, _>>()?;
        hosts.extend(LOCAL_HOSTS.map(str::to_owned));
        let own = std::env::var("HOSTNAME").ok().and_then(|name| certificate_host(&name).ok());
        hosts.extend(own.filter(|name| tls::server_name(name).is_ok()));
        let lifetime = args.certificate_lifetime.unwrap_or(issue::NODE_LIFETIME);
        validity(lifetime)?;
        Ok(NodeCertificate { volume: volume.clone(), hosts, lifetime })
    }

    /// Adds the hosts that the node advertises to clients and peers.
    pub fn add_announced_hosts(&mut self, config: &Config) {
        let own = &config.advertise;
        let addresses = [&own.redis, &own.redis_cluster, &own.peer, &own.http, &own.etcd];
        self.hosts.extend(addresses.into_iter().filter_map(|address| certificate_host(address).ok()));
    }

    /// The hosts that are DNS names.
    pub fn names(&self) -> Vec<&str> {
        self.hosts.iter().map(String::as_str).filter(|host| host.parse::<IpAddr>().is_err()).collect()
    }

    /// Ensures that the volume has a valid certificate, for any hosts.
    pub fn provide_any(&self) -> Result<(), Failure> {
        self.issue_unless(|_| true)
    }

    /// Ensures that the volume has a valid certificate for exactly these hosts.
    pub fn provide(&self) -> Result<(), Failure> {
        self.issue_unless(|hosts| hosts.iter().eq(&self.hosts))
    }

    /// Renews the certificate in the background. The node loads the new files by itself.
    pub fn keep_renewed(self) {
        thread::spawn(move || {
            loop {
                thread::sleep(CHECK_INTERVAL_MAX.min(self.lifetime / 10));
                if let Err(failure) = self.provide() {
                    eprintln!("warning: the node's certificate cannot be renewed: {}", failure.message);
                }
            }
        });
    }

    fn issue_unless(&self, hosts_fit: impl Fn(&[String]) -> bool) -> Result<(), Failure> {
        let (ca, dir) = (provide_ca(&self.volume)?, self.volume.certs());
        let issuer = tls::Certificate::parse(ca.certificate()).map_err(|why| Failure::failed(why.to_string()))?;
        let found = KeyPair::load(&dir.join("node.crt"), &dir.join("node.key")).ok();
        let is_good = |own: &tls::Certificate| {
            let now = crate::clock::now();
            let left = Duration::from_millis(own.expires.0.saturating_sub(now.0));
            // No certificate outlives its CA, so near the CA's end a new one would gain nothing.
            let is_fresh = left > self.lifetime / 3 || (own.expires >= issuer.expires && !left.is_zero());
            is_fresh && own.not_before <= now && own.issuer_name == issuer.common_name && hosts_fit(&own.hosts)
        };
        if found.is_some_and(|pair| is_good(pair.certificate())) {
            return Ok(());
        }
        let issued = ca.node(&Vec::from_iter(&self.hosts), validity(self.lifetime)?).map_err(|error| match error {
            issue::IssueError::CaExpired(_) => unusable(&self.volume, &error),
            error => error.into(),
        })?;
        cert::save(&issued, &dir, "node", Existing::Replace).map(drop)
    }
}
