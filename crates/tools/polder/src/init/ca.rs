//! The CA of a new cluster: a new one, or one that was kept so that clients' certificates stay valid.

use crate::admin::Failure;
use crate::cert::{self, CA_CERT, CA_KEY, CRL};
use std::path::Path;
use tls::issue::{self, Authority};
use tls::pem;

/// A CA, and the public files that go with it.
pub struct Ca {
    /// Signs certificates.
    pub authority: Authority,
    /// The text of `ca.crt`. During a change of CAs it has several.
    pub trusted: String,
    /// The text of `crl.pem`.
    pub revoked: String,
}

pub fn create() -> Result<Ca, Failure> {
    let authority = Authority::create(cert::validity(issue::CA_LIFETIME)?)?;
    Ok(Ca { trusted: authority.export().certificate, revoked: authority.revoke(&[], &[])?, authority })
}

/// The CA in the folder of `--ca-dir`. What it has revoked stays revoked.
pub fn load_kept_ca(dir: &Path) -> Result<Ca, Failure> {
    if let Some(missing) = [CA_CERT, CA_KEY].into_iter().find(|name| matches!(dir.join(name).try_exists(), Ok(false))) {
        return Err(Failure::usage(format!(
            "--ca-dir: {} has no {missing}\n    name the folder `ca` of `polder init` or of `polder backup kit`",
            dir.display()
        )));
    }
    let (authority, crl) = (cert::load_ca(dir)?, dir.join(CRL));
    let lists = if crl.exists() { pem::load(&crl, pem::revocation_lists)? } else { Vec::new() };
    let trusted = issue::bundle_pem(&tls::Authorities::load(&dir.join(CA_CERT))?);
    Ok(Ca { trusted, revoked: authority.revoke(&lists, &[])?, authority })
}
