//! Certificate revocation lists.
//!
//! The file is trusted like the CA file beside it, so signatures and `nextUpdate` are not checked: a list can only take access away.
//! Unlike webpki's check, this one takes version 1 lists, several lists of one issuer, and two CAs of the same name.

use crate::certificate::{issuer_key_id, show_serial};
use crate::{Certificate, Problem, pem};
use std::collections::BTreeSet;

/// The revoked certificates of any number of issuers.
#[derive(Debug, Default)]
pub(crate) struct Revocations(Vec<List>);

#[derive(Debug)]
struct List {
    issuer: Vec<u8>,
    issuer_key_id: Option<Vec<u8>>,
    serials: BTreeSet<String>,
}

impl Revocations {
    pub fn parse(bytes: &[u8]) -> Result<Revocations, Problem> {
        pem::revocation_lists(bytes)?.iter().map(|der| List::parse(der)).collect::<Result<_, _>>().map(Revocations)
    }

    pub fn contains(&self, certificate: &Certificate) -> bool {
        self.0.iter().any(|list| list.is_for(certificate) && list.serials.contains(&certificate.serial))
    }

    pub fn count(&self) -> usize {
        self.0.iter().map(|list| list.serials.len()).sum()
    }
}

impl List {
    fn parse(der: &[u8]) -> Result<List, Problem> {
        let parsed = x509_parser::parse_x509_crl(der);
        let (_, list) = parsed.map_err(|_| Problem::Damaged("a revocation list is malformed"))?;
        Ok(List {
            issuer: list.issuer().as_raw().to_vec(),
            issuer_key_id: issuer_key_id(list.extensions()),
            serials: list.iter_revoked_certificates().map(|entry| show_serial(entry.raw_serial())).collect(),
        })
    }

    /// Key identifiers tell CAs of the same name apart, where both sides have one.
    fn is_for(&self, certificate: &Certificate) -> bool {
        let keys = self.issuer_key_id.as_ref().zip(certificate.issuer_key_id.as_ref());
        self.issuer == certificate.issuer && keys.is_none_or(|(ours, theirs)| ours == theirs)
    }
}
