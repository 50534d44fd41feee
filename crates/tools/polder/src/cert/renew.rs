//! `polder cert renew`.

use super::{CRL, load_ca, read_certificates, to_json, validity, write_failure};
use crate::admin::{Failure, Output};
use serde_json::json;
use std::path::{Path, PathBuf};
use std::time::Duration;
use stdx::{escape, show_time};
use tls::issue::{self, Existing, IssueError, Renewable};
use tls::pem;

const NEW_KEY_HINT: &str = "--new-key issues a certificate with the same names for a new key";

/// Signs all certificates before it writes the first.
pub fn run(dir: &Path, files: &[PathBuf], lifetime: Option<Duration>, new_key: bool) -> Result<Output, Failure> {
    let (ca, lists, mut signed) = (load_ca(dir)?, dir.join(CRL), Vec::new());
    for file in files {
        let refusal = |why: String| Failure::usage(format!("{}: {why}", file.display()));
        let explain = |error: IssueError| match error {
            IssueError::OtherIssuer => refusal(format!("{error}\n    name that CA with --dir; {NEW_KEY_HINT}")),
            _ => refusal(error.to_string()),
        };
        let old = Renewable::parse(&pem::read(file)?).map_err(explain)?;
        let validity = validity(lifetime.unwrap_or(old.certificate.lifetime()))?;
        let (certificate, key) = if new_key {
            ca.reissue(&old, validity).map(|issued| (issued.certificate, Some(issued.key))).map_err(explain)?
        } else if lists.exists() && old.is_revoked_in(&lists)? {
            return Err(refusal(format!("it is revoked\n    {NEW_KEY_HINT}")));
        } else {
            (ca.renew(&old, validity).map_err(explain)?, None)
        };
        signed.push((file, old, certificate, key));
    }
    let (mut text, mut list) = (String::new(), Vec::new());
    for (file, old, certificate, key) in signed {
        if let Some(key) = key {
            issue::write_file(&file.with_extension("key"), &key, 0o600, Existing::Replace).map_err(write_failure)?;
        }
        issue::replace_certificate(file, &old, &certificate).map_err(write_failure)?;
        let (new, fingerprint) = read_certificates(file)?.swap_remove(0);
        let names = if old.is_node() { new.hosts.join(", ") } else { new.common_name.clone() };
        text += &format!("Renewed {}: {}, valid until {}.\n", file.display(), escape(&names), show_time(new.expires));
        list.push(to_json(file, &new, fingerprint));
    }
    Ok(Output { text, json: json!({ "certificates": list }) })
}

/// For a node's certificate that is about to be overwritten with one for `hosts`.
pub fn warn_of_dropped_hosts(file: &Path, hosts: &[String]) {
    let Ok(mut found) = read_certificates(file) else { return };
    let mut dropped = found.swap_remove(0).0.hosts;
    dropped.retain(|old| !hosts.iter().any(|new| new.eq_ignore_ascii_case(old)));
    if !dropped.is_empty() {
        eprintln!(
            "warning: the new certificate lacks {}; `polder cert renew` keeps all names",
            escape(&dropped.join(", "))
        );
    }
}
