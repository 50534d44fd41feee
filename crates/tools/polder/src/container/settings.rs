//! The settings of a container's node that hold unless the file, the environment or `--set` says otherwise.

use super::volume::Volume;
use crate::admin::Failure;
use crate::cert::{CA_CERT, CA_KEY, CRL};
use crate::cli::ConfigArgs;
use crate::ports::Ports;
use crate::written::Written;
use server::config::{Config, Sources, TlsMode};
use std::path::PathBuf;

/// The beginning of the node's warning about `protected_mode = false`.
const UNPROTECTED: &str = "protected mode is off";
const PLAIN_TEXT: &str = "clients need a login, but may send it in plain text; remove POLDER_TLS_CLIENTS unless the \
                          network between them and this node is private";

/// What the container adds to the user's settings.
pub struct Plan {
    /// Whether the node's certificate comes from the volume's CA, rather than from the user or from a join token.
    pub issues_certificate: bool,
    /// Whether root's password is in the volume, rather than in a file that the user's settings name.
    pub keeps_password: bool,
    /// Whether the node joins an existing cluster.
    pub joins: bool,
    is_protection_written: bool,
    sources: Sources,
}

impl Plan {
    pub fn new(args: &ConfigArgs, volume: &Volume, written: &Written) -> Result<Plan, Failure> {
        let is_set = |key| written.get(key).is_some();
        // A node that has joined needs its join settings no longer, but still its certificate.
        let data_dir = written.get("data_dir").map_or_else(|| volume.data(), PathBuf::from);
        let joins = is_set("join.address") || is_set("join.token") || data_dir.join("join-certs").is_dir();
        let issues_certificate = !is_set("tls.cert") && (volume.shares_secrets() || !joins);
        let uses_tls_with_peers = !written.get("tls.peers").is_some_and(|mode| mode.eq_ignore_ascii_case("off"));
        if written.peer_count() > 1 && issues_certificate && uses_tls_with_peers && !volume.shares_secrets() {
            let remedy = "create it with `polder container prepare`, mount that volume in every node and name it in \
                          POLDER_SECRETS; or give each node POLDER_TLS_CERT, POLDER_TLS_KEY and POLDER_TLS_CA";
            return Err(Failure::usage(format!("the nodes of a cluster need one CA\n    {remedy}")));
        }
        if !is_set("data_dir") && volume.root().join("engine").is_dir() {
            let root = volume.root().display();
            return Err(Failure::usage(format!(
                "the volume is itself a node's data directory\n    set POLDER_DATA_DIR={root} to use those data"
            )));
        }

        let text = |path: PathBuf| path.to_string_lossy().into_owned();
        let mut assumed = vec![("auth.required", "true".to_owned()), ("data_dir", text(volume.data()))];
        // Such a node is reached through ports published on its host, and no other node can find it.
        let is_local = !joins && written.peer_count() == 0 && !is_set("advertise_host");
        assumed.extend(is_local.then(|| ("advertise_host", "127.0.0.1".to_owned())));
        assumed.extend(listeners(is_local));
        if issues_certificate {
            let (own, ca) = (volume.certs(), volume.ca());
            // `NodeCertificate` renews it.
            assumed.push(("tls.renew", "false".to_owned()));
            assumed.extend([("tls.cert", text(own.join("node.crt"))), ("tls.key", text(own.join("node.key")))]);
            assumed.extend(
                [("tls.ca", CA_CERT), ("tls.ca_key", CA_KEY), ("tls.crl", CRL)]
                    .map(|(key, file)| (key, text(ca.join(file)))),
            );
        }
        let keeps_password = !is_set("auth.root_password_file");
        assumed.extend(keeps_password.then(|| ("auth.root_password_file", text(volume.password()))));
        let sources =
            Sources { file: args.config.clone(), overrides: args.overrides.clone(), assumed, ..Sources::default() };
        Ok(Plan { issues_certificate, keeps_password, joins, is_protection_written: is_set("protected_mode"), sources })
    }

    /// Sources that are valid before the password exists and whatever the user protects. No node runs with them.
    pub fn draft(&self) -> Sources {
        let mut sources = self.sources.clone();
        sources.assumed.retain(|(key, _)| *key != "auth.root_password_file");
        sources.assumed.push(("protected_mode", "false".to_owned()));
        sources
    }

    /// The node's sources. `names` are those in its certificate.
    pub fn complete(&self, draft: &Config, names: &[&str]) -> Sources {
        let mut sources = self.sources.clone();
        if self.accepts_plain_logins(draft) {
            sources.assumed.push(("protected_mode", "false".to_owned()));
        } else if draft.protected_mode || !self.is_protection_written {
            sources.assumed.push(("http.allowed_hosts", names.join(",")));
        }
        sources
    }

    /// Whether the user chose to allow plain text, and protected mode would refuse nothing else.
    fn accepts_plain_logins(&self, config: &Config) -> bool {
        let is_peer_port_safe = config.tls.peers == TlsMode::Require || config.listen.peer.ip().is_loopback();
        !self.is_protection_written
            && config.auth.required
            && is_peer_port_safe
            && config.tls.clients != TlsMode::Require
    }

    /// Replaces the general warning about protected mode, which says that anybody can read and write, with the one that applies.
    pub fn explain_plain_text(&self, config: &mut Config) {
        if self.accepts_plain_logins(config) {
            config.warnings.retain(|warning| !warning.starts_with(UNPROTECTED));
            config.warnings.push(PLAIN_TEXT.to_owned());
        }
    }
}

fn listeners(is_local: bool) -> [(&'static str, String); 5] {
    let Ports { redis, redis_cluster, peer, http, etcd } = Ports::DEFAULT;
    let any = |port: u16| format!("0.0.0.0:{port}");
    [
        ("listen.redis", any(redis)),
        ("listen.redis_cluster", any(redis_cluster)),
        ("listen.peer", if is_local { format!("127.0.0.1:{peer}") } else { any(peer) }),
        ("listen.http", any(http)),
        ("listen.etcd", any(etcd)),
    ]
}
