//! `polder cert`: a CA in a folder, and the certificates that it signs.

mod renew;

use crate::admin::{Failure, Output};
use crate::cli::{CertArgs, CertCommand, IssueArgs};
use crate::clock::{now, show_millis};
use crate::shell::quote;
use crate::table::{row, table};
use serde_json::{Value, json};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use stdx::{WallMs, show_time};
use tls::issue::{self, Authority, Existing, IssueError, Issued, Pin, Validity};
use tls::{Certificate, pem};

/// The CA's certificate in a folder of certificates.
pub const CA_CERT: &str = "ca.crt";
/// The CA's key.
pub const CA_KEY: &str = "ca.key";
/// The revocation list.
pub const CRL: &str = "crl.pem";

/// Runs the command.
pub fn run(args: &CertArgs) -> Result<Output, Failure> {
    let dir = &args.dir;
    Ok(match &args.command {
        CertCommand::Ca { lifetime, force } => {
            let ca = Authority::create(validity(lifetime.unwrap_or(issue::CA_LIFETIME))?)?;
            let dir_flag = format!("--dir {}", quote(dir));
            let next = format!(
                "Whoever has the key can act as any node or user: keep it safe.\n\
                 Next: polder cert node {dir_flag} HOST…, and polder cert client {dir_flag} root\n"
            );
            report(&save(&ca.export(), dir, "ca", existing(*force))?, &next)?
        }
        CertCommand::Node { hosts, issue } => {
            let issued = load_ca(dir)?.node(hosts, validity(issue.lifetime.unwrap_or(issue::NODE_LIFETIME))?)?;
            if issue.force {
                renew::warn_of_dropped_hosts(&issue.out.as_ref().unwrap_or(dir).join("node.crt"), hosts);
            }
            let next =
                "Name them in the node's settings tls.cert and tls.key. A running node reloads them by itself.\n";
            report(&save_leaf(&issued, dir, "node", issue)?, next)?
        }
        CertCommand::Client { user, issue } => {
            let issued = load_ca(dir)?.client(user, validity(issue.lifetime.unwrap_or(issue::CLIENT_LIFETIME))?)?;
            let path = save_leaf(&issued, dir, &client_stem(user), issue)?;
            let (ca, cert, key) = (quote(dir.join(CA_CERT)), quote(&path), quote(path.with_extension("key")));
            let flags = format!("--cacert {ca} --cert {cert} --key {key}");
            report(&path, &format!("For polder, redis-cli --tls, etcdctl and curl: {flags}\n"))?
        }
        CertCommand::Renew { files, lifetime, new_key } => renew::run(dir, files, *lifetime, *new_key)?,
        CertCommand::Show { files } if files.is_empty() => show(&certificates_in(dir)?)?,
        CertCommand::Show { files } => show(files)?,
        CertCommand::Revoke { files } => revoke(dir, files)?,
    })
}

impl From<IssueError> for Failure {
    fn from(error: IssueError) -> Failure {
        match error {
            IssueError::Signing(_) => Failure::failed(error.to_string()),
            _ => Failure::usage(error.to_string()),
        }
    }
}

/// The files with which root logs in, as `polder init` and `polder dev` name them.
pub fn root_options(dir: &Path) -> tls::ClientOptions {
    let [ca, cert, key] = [CA_CERT, "client.root.crt", "client.root.key"].map(|file| Some(dir.join(file)));
    tls::ClientOptions { ca, cert, key }
}

/// Valid from now.
pub fn validity(lifetime: Duration) -> Result<Validity, Failure> {
    Ok(Validity::from_now(lifetime)?)
}

/// The CA in a folder.
pub fn load_ca(dir: &Path) -> Result<Authority, Failure> {
    let (cert, key) = (dir.join(CA_CERT), dir.join(CA_KEY));
    if let Some(missing) = [&cert, &key].into_iter().find(|path| matches!(path.try_exists(), Ok(false))) {
        return Err(Failure::usage(format!(
            "there is no {}\n    name the CA's folder with --dir, or create a CA with `polder cert ca`",
            missing.display()
        )));
    }
    Authority::load(&cert, &key).map_err(|error| match error {
        IssueError::File(error) => error.into(),
        error => Failure::usage(format!("{}: {error}", dir.display())),
    })
}

/// Writes `STEM.crt` and `STEM.key` into a folder, which is created if it is missing. Returns the certificate's path.
pub fn save(issued: &Issued, dir: &Path, stem: &str, existing: Existing) -> Result<PathBuf, Failure> {
    create_dir(dir)?;
    let [cert, key] = ["crt", "key"].map(|extension| dir.join(format!("{stem}.{extension}")));
    issued.save(&cert, &key, existing).map_err(write_failure)?;
    Ok(cert)
}

/// Creates a folder that only its owner can read, unless it exists.
pub fn create_dir(dir: &Path) -> Result<(), Failure> {
    server::create_private_dir(dir).map_err(|e| Failure::failed(format!("{} cannot be created: {e}", dir.display())))
}

/// Writes a file that is no secret, replacing one that is there.
pub fn write_public(path: &Path, text: &str) -> Result<(), Failure> {
    issue::write_file(path, text, 0o644, Existing::Replace).map_err(write_failure)
}

/// Explains an error of `tls::issue`'s functions that write files.
pub fn write_failure(error: io::Error) -> Failure {
    match error.kind() {
        io::ErrorKind::AlreadyExists => {
            Failure::usage(format!("{error}; nothing was changed\n    --force replaces it"))
        }
        _ => Failure::failed(format!("cannot write {error}")),
    }
}

fn existing(force: bool) -> Existing {
    if force { Existing::Replace } else { Existing::Keep }
}

fn save_leaf(issued: &Issued, ca_dir: &Path, stem: &str, args: &IssueArgs) -> Result<PathBuf, Failure> {
    save(issued, args.out.as_deref().unwrap_or(ca_dir), stem, existing(args.force))
}

/// A user's name may hold characters that mean something in a path.
fn client_stem(user: &str) -> String {
    format!("client.{}", user.replace(|c: char| !c.is_alphanumeric() && !"-_.@".contains(c), "_"))
}

/// Every certificate in a file, with its fingerprint: at least one.
pub fn read_certificates(path: &Path) -> Result<Vec<(Certificate, Pin)>, Failure> {
    let parse = |bytes: &[u8]| {
        pem::certificates(bytes)?.iter().map(|der| Ok((Certificate::parse(der)?, Pin::of(der)))).collect()
    };
    Ok(pem::load(path, parse)?)
}

fn report(certificate: &Path, next: &str) -> Result<Output, Failure> {
    let key = certificate.with_extension("key");
    let (found, fingerprint) = read_certificates(certificate)?.swap_remove(0);
    let subject = if found.hosts.is_empty() { found.common_name.clone() } else { found.hosts.join(", ") };
    let (until, shown) = (show_time(found.expires), certificate.display());
    let text = format!("Wrote {shown} and {}: {subject}, valid until {until}.\n{next}", key.display());
    let mut json = to_json(certificate, &found, fingerprint);
    json["key_file"] = key.to_string_lossy().into();
    Ok(Output { text, json })
}

fn certificates_in(dir: &Path) -> Result<Vec<PathBuf>, Failure> {
    let none = |why: &dyn std::fmt::Display| {
        Failure::usage(format!("{}: {why}\n    name a certificate's file, or a folder with --dir", dir.display()))
    };
    let entries = std::fs::read_dir(dir).map_err(|error| none(&error))?.flatten().map(|entry| entry.path());
    let mut files: Vec<_> = entries.filter(|path| path.extension().is_some_and(|e| e == "crt")).collect();
    files.sort();
    if files.is_empty() { Err(none(&"no file ends in .crt")) } else { Ok(files) }
}

fn show(files: &[PathBuf]) -> Result<Output, Failure> {
    let (mut sections, mut list) = (Vec::new(), Vec::new());
    for file in files {
        for (found, fingerprint) in read_certificates(file)? {
            let mut rows = vec![
                row([&"file", &file.display()]),
                row([&"kind", &kind(&found)]),
                row([&"name", &found.common_name]),
            ];
            rows.extend((!found.hosts.is_empty()).then(|| row([&"hosts", &found.hosts.join(", ")])));
            rows.extend([
                row([&"issuer", &found.issuer_name]),
                row([&"valid", &validity_text(&found, now())]),
                row([&"serial", &found.serial]),
                row([&"sha256", &fingerprint]),
            ]);
            sections.push(table(&rows));
            list.push(to_json(file, &found, fingerprint));
        }
    }
    Ok(Output { text: sections.join("\n"), json: json!({ "certificates": list }) })
}

fn kind(found: &Certificate) -> &'static str {
    match (found.allows_server, found.allows_client) {
        _ if found.is_authority => "ca",
        (true, true) => "node",
        (true, false) => "server",
        (false, true) => "client",
        (false, false) => "other",
    }
}

fn validity_text(found: &Certificate, now: WallMs) -> String {
    let state = match found.expires.0.checked_sub(now.0) {
        _ if now < found.not_before => "NOT VALID YET".to_owned(),
        Some(left) => format!("{} left", show_millis(left)),
        None => "EXPIRED".to_owned(),
    };
    format!("{} to {} ({state})", show_time(found.not_before), show_time(found.expires))
}

fn to_json(file: &Path, found: &Certificate, fingerprint: Pin) -> Value {
    json!({
        "file": file.to_string_lossy(),
        "kind": kind(found),
        "name": found.common_name,
        "hosts": found.hosts,
        "issuer": found.issuer_name,
        "not_before": show_time(found.not_before),
        "not_after": show_time(found.expires),
        "serial": found.serial,
        "sha256": fingerprint.to_string(),
    })
}

fn revoke(dir: &Path, files: &[PathBuf]) -> Result<Output, Failure> {
    let (ca, path) = (load_ca(dir)?, dir.join(CRL));
    let lists = if path.exists() { pem::load(&path, pem::revocation_lists)? } else { Vec::new() };
    let mut certificates = Vec::new();
    for file in files {
        let leaf = pem::load(file, pem::certificates)?.swap_remove(0);
        if leaf == *ca.certificate() {
            return Err(Failure::usage(format!(
                "{} is the CA itself: replace it, see docs/secure/tls.md",
                file.display()
            )));
        }
        ca.revoke(&[], std::slice::from_ref(&leaf)).map_err(|e| Failure::usage(format!("{}: {e}", file.display())))?;
        certificates.push(leaf);
    }
    let list = ca.revoke(&lists, &certificates).map_err(|e| Failure::usage(format!("{}: {e}", path.display())))?;
    write_public(&path, &list)?;
    let text = format!(
        "Wrote {}. Copy it to the file that tls.crl names on every node: nothing is revoked before that.\n",
        path.display()
    );
    Ok(Output { text, json: json!({ "file": path.to_string_lossy(), "revoked": certificates.len() }) })
}
