//! Master keys by URL: a file, a key in AWS KMS, or a key of Vault's transit engine.
//!
//! A URL holds no secret, and no error repeats one that looks like a secret.

mod file;
mod kms;
mod retry;
#[cfg(test)]
mod tests;
mod vault;

pub use file::create as create_file;
pub use vault::TokenLease;

use crate::aws;
use crate::query::Query;
use encryption::{KeyError, MasterKey};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use stdx::escape;

/// The master key at `url`. A file is read at once; a service is first contacted when the key is used.
///
/// # Errors
/// The URL is malformed, or the key cannot be read.
pub fn open(url: &str) -> Result<Arc<dyn MasterKey>, KeyError> {
    let open = |location| -> Result<Arc<dyn MasterKey>, String> {
        Ok(match location {
            Location::File(path) => Arc::new(file::FileKey::read(&path)?),
            Location::Kms { id, query } => Arc::new(kms::KmsKey::new(id, query)?),
            Location::Vault(address) => Arc::new(vault::VaultKey::new(address)?),
        })
    };
    Location::parse(url).and_then(open).map_err(KeyError::Unavailable)
}

/// Renews the token with which `url` logs in to Vault, if that is due and possible. `None` for other kinds of keys, and for a token
/// that never expires.
///
/// # Errors
/// Vault does not say how long the token lasts.
pub fn renew_token(url: &str) -> Result<Option<TokenLease>, KeyError> {
    let Ok(Location::Vault(address)) = Location::parse(url) else { return Ok(None) };
    vault::VaultKey::new(address).map_err(KeyError::Unavailable)?.renew_token()
}

/// Whether `url` names a key in Vault.
#[must_use]
pub fn is_in_vault(url: &str) -> bool {
    matches!(Location::parse(url), Ok(Location::Vault(_)))
}

/// Checks the form of `url` without reading the key.
///
/// # Errors
/// What is wrong with it.
pub fn check(url: &str) -> Result<(), String> {
    Location::parse(url).map(drop)
}

/// The path of the key file, if `url` names one.
#[must_use]
pub fn file_path(url: &str) -> Option<PathBuf> {
    if let Ok(Location::File(path)) = Location::parse(url) { Some(path) } else { None }
}

/// `url` with `resolve` applied to every path in it: the key file, or the files that its options name.
#[must_use]
pub fn resolve_paths(url: &str, resolve: impl Fn(&Path) -> PathBuf) -> String {
    if let Some(path) = file_path(url) {
        return format!("file:{}", resolve(&path).display());
    }
    let Some((base, query)) = url.split_once('?') else { return url.to_owned() };
    let option = |written: &str| match url::form_urlencoded::parse(written.as_bytes()).next() {
        Some((name, value)) if matches!(&*name, "ca" | "credentials" | "token_file") => {
            let path = resolve(Path::new(&*value));
            let encoded: String = url::form_urlencoded::byte_serialize(path.as_os_str().as_encoded_bytes()).collect();
            format!("{name}={}", encoded.replace("%2F", "/"))
        }
        _ => written.to_owned(),
    };
    format!("{base}?{}", query.split('&').map(option).collect::<Vec<_>>().join("&"))
}

/// A parsed URL.
#[derive(Debug)]
enum Location {
    File(PathBuf),
    Kms { id: String, query: Query },
    Vault(vault::Address),
}

impl Location {
    fn parse(url: &str) -> Result<Location, String> {
        let url = url.trim();
        let is_scheme = |word: &str| word.len() > 1 && word.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-');
        let Some((scheme, rest)) = url.split_once(':').filter(|(scheme, _)| is_scheme(scheme)) else {
            return Location::file(url);
        };
        match &*scheme.to_ascii_lowercase() {
            "file" => Location::file(rest.strip_prefix("//").unwrap_or(rest)),
            "awskms" => Location::kms(rest.trim_start_matches('/')),
            "arn" => Location::kms(url),
            "vault" => vault::Address::parse(rest).map(Location::Vault),
            _ => Err(format!(
                "{}: is not a kind of master key; write file:PATH, awskms:KEY or vault:https://HOST:8200/MOUNT/KEY",
                escape(scheme)
            )),
        }
    }

    fn file(path: &str) -> Result<Location, String> {
        if path.is_empty() {
            return Err("the path of the key file is empty".into());
        }
        if file::looks_like_key(path) && !Path::new(path).exists() {
            return Err("this looks like the key itself; save it in a file, and give that file's path".into());
        }
        Ok(Location::File(path.into()))
    }

    fn kms(text: &str) -> Result<Location, String> {
        let (id, query) = text.split_once('?').unwrap_or((text, ""));
        let mut query = Query::parse(query, aws::OPTIONS)?;
        if id.is_empty() || !id.bytes().all(|b| b.is_ascii_alphanumeric() || b":/_-".contains(&b)) {
            return Err("awskms: must be followed by a key's ID, its ARN, or alias/NAME".into());
        }
        if let ["arn", _, _, region, ..] = id.split(':').collect::<Vec<_>>()[..] {
            query.region.get_or_insert_with(|| region.to_owned());
        }
        Ok(Location::Kms { id: id.to_owned(), query })
    }
}

/// The start of a small file, without blocking on an endless one such as `/dev/urandom`.
fn read_small(path: &Path) -> std::io::Result<Vec<u8>> {
    const BYTES_MAX: u64 = 16 << 10;
    let mut bytes = Vec::new();
    std::io::Read::read_to_end(&mut std::io::Read::take(std::fs::File::open(path)?, BYTES_MAX), &mut bytes)?;
    Ok(bytes)
}

/// The text of a file in UTF-8, or in UTF-16 with a byte order mark, as PowerShell writes it.
fn decode_text(bytes: &[u8]) -> Option<String> {
    let utf16 = |rest: &[u8], unit: fn([u8; 2]) -> u16| {
        let units: Vec<u16> = rest.as_chunks().0.iter().copied().map(unit).collect();
        String::from_utf16(&units).ok()
    };
    match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        _ => Some(std::str::from_utf8(bytes).ok()?.trim_start_matches('\u{feff}').to_owned()),
    }
}

fn shown(path: &Path) -> String {
    escape(path.as_os_str().as_encoded_bytes()).to_string()
}
