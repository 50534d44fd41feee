//! Reads certificates, private keys and revocation lists from PEM text, as editors and other tools leave it, or from DER.

use crate::{Error, Problem};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};
use std::io::Read;
use std::path::Path;
use x509_parser::{parse_x509_certificate, parse_x509_crl};

/// Room for a list of several hundred thousand revocations.
const FILE_BYTES_MAX: u64 = 32 << 20;

/// The end of a PEM label, and what the block holds.
const LABELS: [(&str, &str); 6] = [
    ("PRIVATE KEY-----", "a private key"),
    ("CERTIFICATE-----", "a certificate"),
    ("CERTIFICATE REQUEST-----", "a certificate request"),
    ("CRL-----", "a revocation list"),
    ("PUBLIC KEY-----", "a public key"),
    ("PKCS7-----", "a PKCS #7 bundle"),
];

/// The bytes of a file.
///
/// # Errors
/// It cannot be read, or is far too large.
pub fn read(path: &Path) -> Result<Vec<u8>, Error> {
    let mut bytes = Vec::new();
    let read = std::fs::File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
    match read {
        Ok(length) if length as u64 <= FILE_BYTES_MAX => Ok(bytes),
        Ok(_) => Err(Problem::Unreadable("it is larger than 32 MiB".to_owned()).of(path)),
        Err(error) => Err(Problem::Unreadable(error.to_string()).of(path)),
    }
}

/// Reads a file with one of this module's parsers.
///
/// # Errors
/// As for [`read`] and the parser.
pub fn load<T>(path: &Path, parse: fn(&[u8]) -> Result<T, Problem>) -> Result<T, Error> {
    parse(&read(path)?).map_err(|problem| problem.of(path))
}

/// The certificates in a file's bytes: at least one.
///
/// # Errors
/// There is none, or one is damaged.
pub fn certificates(bytes: &[u8]) -> Result<Vec<CertificateDer<'static>>, Problem> {
    if matches!(parse_x509_certificate(bytes), Ok(([], _))) {
        return Ok(vec![bytes.to_vec().into()]);
    }
    blocks(bytes, "certificate")
}

/// The first private key in a file's bytes: PKCS #8, PKCS #1 or SEC 1.
///
/// # Errors
/// There is none, or it is damaged or encrypted.
pub fn private_key(bytes: &[u8]) -> Result<PrivateKeyDer<'static>, Problem> {
    if let Ok(key) = PrivateKeyDer::try_from(bytes) {
        return Ok(key.clone_key());
    }
    let text = decode(bytes);
    if text.contains("BEGIN ENCRYPTED PRIVATE KEY") || text.contains("Proc-Type: 4,ENCRYPTED") {
        return Err(Problem::EncryptedKey);
    }
    if text.contains("BEGIN OPENSSH PRIVATE KEY") {
        return Err(Problem::Missing { expected: "TLS key", found: "an SSH key" });
    }
    Ok(blocks(bytes, "private key")?.swap_remove(0))
}

/// The revocation lists in a file's bytes: at least one.
///
/// # Errors
/// There is none, or one is damaged.
pub fn revocation_lists(bytes: &[u8]) -> Result<Vec<CertificateRevocationListDer<'static>>, Problem> {
    if matches!(parse_x509_crl(bytes), Ok(([], _))) {
        return Ok(vec![bytes.to_vec().into()]);
    }
    blocks(bytes, "revocation list")
}

fn blocks<T: PemObject>(bytes: &[u8], expected: &'static str) -> Result<Vec<T>, Problem> {
    let text = normalize(&decode(bytes))?;
    let blocks: Result<Vec<T>, _> = T::pem_slice_iter(text.as_bytes()).collect();
    // The parser's message may quote a part of a key.
    let blocks = blocks.map_err(|_| Problem::Damaged("a PEM block is not valid base64"))?;
    if !blocks.is_empty() {
        return Ok(blocks);
    }
    let found = match LABELS.iter().find(|(label, _)| text.contains(label)) {
        Some((_, found)) => found,
        None if bytes.trim_ascii().is_empty() => "nothing",
        None if matches!(bytes, [0x30, 0x80..=0x84, ..]) => "binary data, such as PKCS #12",
        None => "other text",
    };
    Err(Problem::Missing { expected, found })
}

/// The text of UTF-8 or UTF-16. PEM is ASCII, so dropping the zero bytes and byte-order marks decodes both.
fn decode(bytes: &[u8]) -> String {
    bytes.iter().filter(|byte| matches!(byte, 1..=127)).map(|byte| char::from(*byte)).collect()
}

/// The PEM blocks of `text`, each marker and body on a line of its own. This undoes indentation, lost or escaped line ends, and
/// files that were concatenated without a line end between them.
fn normalize(text: &str) -> Result<String, Problem> {
    const CUT_SHORT: Problem = Problem::Damaged("a PEM block has no END line");
    let mut normalized = String::new();
    let mut blocks = text.split("-----BEGIN ");
    let mut trailer = blocks.next().unwrap_or_default();
    for block in blocks {
        let (label, rest) = block.split_once("-----").ok_or(CUT_SHORT)?;
        let (body, rest) = rest.split_once(&format!("-----END {label}-----")).ok_or(CUT_SHORT)?;
        let body: String = body.replace("\\r", "").replace("\\n", "").split_whitespace().collect();
        normalized.push_str(&format!("-----BEGIN {label}-----\n{body}\n-----END {label}-----\n"));
        trailer = rest;
    }
    let last = trailer.trim();
    if !last.is_empty() && "-----BEGIN ".starts_with(last) { Err(CUT_SHORT) } else { Ok(normalized) }
}
