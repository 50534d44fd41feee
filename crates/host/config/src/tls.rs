//! The `[tls]` table: its modes, whether its files can be used, and whether the certificate holds the announced hosts.

use super::data_dir::expand_home;
use super::error::{Origin, Report};
use super::peers::endpoints;
use super::typed::Typed;
use super::{Address, Config};
use ::tls::{Certificate, Credentials, Files};
use cluster::NodeRecord;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};
use stdx::{WallMs, escape, show_time};

const FILE_KEYS: [&str; 6] = ["tls.cert", "tls.key", "tls.ca", "tls.crl", "tls.clients_cert", "tls.clients_key"];
/// A certificate is due for renewal in the last fifth of its life, but no earlier than this before its end.
const RENEWAL_MS_MAX: u64 = 30 * 24 * 3_600_000;

/// How far the client ports, or the links between nodes, have moved to TLS.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum TlsMode {
    /// Plain text only.
    #[default]
    Off,
    /// Accepts both; dials and announces plain text.
    Allow,
    /// Accepts both; dials and announces TLS.
    Prefer,
    /// TLS only.
    Require,
}

impl TlsMode {
    /// The word for it in the configuration.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            TlsMode::Off => "off",
            TlsMode::Allow => "allow",
            TlsMode::Prefer => "prefer",
            TlsMode::Require => "require",
        }
    }

    /// Whether TLS is dialled and announced.
    #[must_use]
    pub fn is_preferred(self) -> bool {
        self >= TlsMode::Prefer
    }

    /// The scheme of announced URLs.
    #[must_use]
    pub fn scheme(self) -> &'static str {
        if self.is_preferred() { "https" } else { "http" }
    }
}

/// The settings of `[tls]`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsSettings {
    /// The mode of the Redis, etcd and HTTP ports.
    pub clients: TlsMode,
    /// The mode of the links between nodes.
    pub peers: TlsMode,
    /// The node's files; present unless both modes are `Off`.
    pub files: Option<Files>,
    /// The CA's private key, with which this node signs the certificates of joining nodes.
    pub ca_key: Option<PathBuf>,
    /// Whether the node renews its certificate.
    pub renews: bool,
    /// How long open connections outlive the removal of their CA.
    pub ca_grace: Duration,
}

impl Typed<'_> {
    /// The file that a setting names, if any. A relative path in the configuration file is relative to that file.
    pub fn file(&self, key: &str) -> Option<PathBuf> {
        let path = PathBuf::from(Some(self.text(key)).filter(|text| !text.is_empty())?);
        let path = expand_home(&path, self.written.home.as_deref()).unwrap_or(path);
        match self.origin(key) {
            Origin::File(file, _) => Some(file.with_file_name("").join(path)),
            _ => Some(path),
        }
    }

    /// As [`Typed::file`], for a file of CAs. Reports one that cannot be loaded.
    pub fn ca_file(&self, key: &str, report: &mut Report) -> Option<PathBuf> {
        let path = self.file(key)?;
        if let Err(why) = ::tls::Authorities::load(&path) {
            let what = format!("`{key}` cannot be used: {} {}", why.path.display(), why.problem);
            report.error(&self.origin(key), what, why.problem.remedy());
        }
        Some(path)
    }

    pub fn tls(&self) -> TlsSettings {
        let cert = self.file("tls.cert");
        let mode = |key| match self.text(key).as_str() {
            "allow" => TlsMode::Allow,
            "prefer" => TlsMode::Prefer,
            "require" => TlsMode::Require,
            "auto" if cert.is_some() => TlsMode::Require,
            _ => TlsMode::Off,
        };
        let (clients, peers) = (mode("tls.clients"), mode("tls.peers"));
        let files = cert.filter(|_| clients.max(peers) != TlsMode::Off).map(|cert| Files {
            key: self.file("tls.key").unwrap_or_else(|| cert.clone()),
            cert,
            for_clients: self
                .file("tls.clients_cert")
                .map(|cert| (cert.clone(), self.file("tls.clients_key").unwrap_or(cert))),
            ca: self.file("tls.ca"),
            crl: self.file("tls.crl"),
            peer_names: (peers != TlsMode::Off).then(|| self.list("tls.peer_names")),
        });
        TlsSettings {
            clients,
            peers,
            files,
            ca_key: self.file("tls.ca_key"),
            renews: self.flag("tls.renew"),
            ca_grace: self.duration("tls.ca_grace"),
        }
    }
}

pub(super) fn check(typed: &Typed<'_>, config: &Config, report: &mut Report) {
    if !typed.usable(&FILE_KEYS) || !typed.usable(&["tls.clients", "tls.peers", "tls.peer_names"]) {
        return;
    }
    let Some(files) = &config.tls.files else { return check_without_certificate(typed, config, report) };
    if files.ca.is_none() && config.tls.peers != TlsMode::Off {
        let remedy = "set it to the CA that issues the nodes' certificates, or set tls.peers = \"off\"";
        return report.error(&typed.culprit(&["tls.peers", "tls.cert"]), "TLS between nodes needs `tls.ca`", remedy);
    }
    if let Some(key) = ["tls.crl", "tls.ca_key"].into_iter().find(|key| files.ca.is_none() && typed.file(key).is_some())
    {
        return report.error(&typed.origin(key), format!("`{key}` needs `tls.ca`"), "set that too, or remove it");
    }
    if files.for_clients.is_none() && typed.file("tls.clients_key").is_some() {
        let what = "`tls.clients_key` needs `tls.clients_cert`";
        return report.error(&typed.origin("tls.clients_key"), what, "set that too, or remove it");
    }
    // A joining node gets its certificate with its token.
    if config.lacks_certificate() {
        return;
    }
    let now = WallMs(UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64);
    match Credentials::load(files, &files.read(), now) {
        Ok(credentials) => {
            let own = config.peers.get(&config.node.0).unwrap_or(&config.advertise);
            let warnings = certificate_warnings(&credentials, own, config.tls.clients, config.tls.peers, now);
            warnings.into_iter().for_each(|warning| report.note(warning));
        }
        Err(errors) => {
            for error in errors {
                let key = FILE_KEYS.into_iter().find(|key| typed.file(key).as_ref() == Some(&error.path));
                let key = key.unwrap_or("tls.cert");
                let what = format!("`{key}`: {} {}", error.path.display(), error.problem);
                report.error(&typed.origin(key), what, error.problem.remedy());
            }
        }
    }
}

/// Settings that suggest TLS must not leave the node in plain text unnoticed.
fn check_without_certificate(typed: &Typed<'_>, config: &Config, report: &mut Report) {
    let modes = [("tls.clients", config.tls.clients), ("tls.peers", config.tls.peers)];
    let is_turned_off = modes.iter().all(|(key, _)| typed.text(key) == "off");
    let asks = modes.iter().filter(|(_, mode)| *mode != TlsMode::Off).map(|(key, _)| *key);
    let implies = FILE_KEYS.into_iter().filter(|key| !is_turned_off && typed.file(key).is_some());
    if let Some(key) = asks.chain(implies).next() {
        let remedy = "set tls.cert, tls.key and tls.ca; `polder cert` makes the files";
        report.error(&typed.origin(key), format!("`{key}` needs `tls.cert`"), remedy);
    }
}

/// What is wrong, or soon will be, with the certificates of a node that announces `own`. Each text has its remedy.
pub fn certificate_warnings(
    credentials: &Credentials,
    own: &NodeRecord,
    clients: TlsMode,
    peers: TlsMode,
    now: WallMs,
) -> Vec<String> {
    let certificate = credentials.certificate();
    let uses_tls = |field: &str| (if field == "peer" { peers } else { clients }) != TlsMode::Off;
    let for_clients = credentials.clients_certificate();
    let uncovered = |(field, text): (&str, &str)| {
        let host = Address::parse(text).ok()?.host?.to_string();
        let mut presented = for_clients.filter(|_| field != "peer").into_iter().chain([certificate]);
        (uses_tls(field) && !presented.any(|certificate| certificate.covers(&host))).then_some(host)
    };
    let hosts: BTreeSet<_> = endpoints(own).into_iter().filter_map(uncovered).collect();
    let lacks = |host: &String| {
        format!(
            "this node announces {host}, but its certificate is for {}: clients and nodes that dial it will refuse the \
             connection; issue a certificate that holds this host, or announce one of the others",
            escape(&certificate.hosts.join(", "))
        )
    };
    let mut warnings: Vec<_> = hosts.iter().map(lacks).collect();
    if credentials.is_revoked(certificate) {
        warnings.push("this node's certificate is revoked in tls.crl; replace tls.cert and tls.key".to_owned());
    }
    warnings.extend(expiry(certificate, now).map(|when| format!("this node's certificate {when}; renew it")));
    let clients_expiry = for_clients.and_then(|certificate| expiry(certificate, now));
    warnings.extend(clients_expiry.map(|when| format!("the certificate in tls.clients_cert {when}; renew it")));
    for authority in credentials.authorities() {
        let name = escape(&authority.common_name);
        warnings.extend(expiry(&authority, now).map(|when| format!("the CA \"{name}\" {when}; replace it")));
    }
    warnings
}

/// When a certificate expires, if it is due for renewal.
fn expiry(certificate: &Certificate, now: WallMs) -> Option<String> {
    let notice = (certificate.expires.0.saturating_sub(certificate.not_before.0) / 5).min(RENEWAL_MS_MAX);
    let verb = if now > certificate.expires { "expired" } else { "expires" };
    (now.0 + notice > certificate.expires.0).then(|| format!("{verb} at {}", show_time(certificate.expires)))
}
