//! A master key in a file: 32 bytes, raw or written in hexadecimal or base64.

use super::{decode_text, read_small, shown};
use base64::Engine;
use base64::engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use encryption::{DataKey, KeyError, KeyId, MasterKey, SECRET_BYTES, Salt};
use ring::hmac;
use ring::rand::{SecureRandom, SystemRandom};
use std::fs::{File, OpenOptions};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

const PURPOSE: &str = "master key";
const FINGERPRINT_BYTES: usize = 8;

/// A wrapped key is a random salt, the sealed key, and the tag.
#[derive(Debug)]
pub(super) struct FileKey(DataKey);

impl FileKey {
    pub fn read(path: &Path) -> Result<FileKey, String> {
        let bytes = read_small(path).map_err(|error| format!("cannot read the key file {}: {error}", shown(path)))?;
        let secret = parse(&bytes).map_err(|why| {
            format!(
                "the key file {} {why}; a key is 32 random bytes, raw or as 64 hexadecimal digits or in base64 \
                 (`polder encryption new-key FILE` makes one)",
                shown(path)
            )
        })?;
        Ok(FileKey(DataKey::new(KeyId::PLAINTEXT, secret)))
    }
}

impl MasterKey for FileKey {
    fn name(&self) -> String {
        let digest = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, self.0.secret()), b"polder fingerprint");
        format!("fingerprint:{}", hex(&digest.as_ref()[..FINGERPRINT_BYTES]))
    }

    fn wrap(&self, secret: &[u8; SECRET_BYTES]) -> Result<Vec<u8>, KeyError> {
        let (salt, mut sealed) = (Salt(random().map_err(KeyError::Unavailable)?), *secret);
        let tag = self.0.cipher(PURPOSE, &salt).seal(0, &[], &mut sealed);
        Ok([&salt.0[..], &sealed, &tag].concat())
    }

    fn unwrap(&self, wrapped: &[u8]) -> Result<[u8; SECRET_BYTES], KeyError> {
        let open = |(salt, sealed): (&[u8; 16], &[u8])| {
            let mut sealed = sealed.to_vec();
            let secret = self.0.cipher(PURPOSE, &Salt(*salt)).open(0, &[], &mut sealed).ok()?;
            <[u8; SECRET_BYTES]>::try_from(&*secret).ok()
        };
        let wrong = || KeyError::Wrong(format!("the master key {} is not the one that was used", self.name()));
        wrapped.split_first_chunk().and_then(open).ok_or_else(wrong)
    }
}

/// Writes a new key to `path`, durably and readable by its owner only. Returns the key's name.
///
/// # Errors
/// The file exists, or cannot be written.
pub fn create(path: &Path) -> Result<String, String> {
    let secret = random()?;
    let write = || {
        let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
        let written = file.write_all(format!("{}\n", hex(&secret)).as_bytes()).and_then(|()| file.sync_all());
        written.inspect_err(|_| drop(std::fs::remove_file(path)))?;
        File::open(path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new(".")))?.sync_all()
    };
    write().map_err(|error| match error.kind() {
        ErrorKind::AlreadyExists => format!("{} exists, and a key is never overwritten", shown(path)),
        _ => format!("cannot write the key file {}: {error}", shown(path)),
    })?;
    Ok(FileKey(DataKey::new(KeyId::PLAINTEXT, secret)).name())
}

/// Whether `text` is a key rather than a path.
pub(super) fn looks_like_key(text: &str) -> bool {
    (text.len() == 2 * SECRET_BYTES || text.ends_with('=')) && parse_text(text).is_ok()
}

/// The error completes a sentence about the file, and repeats nothing of its content.
pub(super) fn parse(bytes: &[u8]) -> Result<[u8; SECRET_BYTES], String> {
    // 32 characters are a password or half a key. Random bytes are all printable once in 10^13 keys.
    let is_printable = |raw: &[u8]| {
        let text = raw.strip_prefix("\u{feff}".as_bytes()).unwrap_or(raw);
        text.iter().all(|byte| byte.is_ascii_graphic() || byte.is_ascii_whitespace())
    };
    match bytes.split_first_chunk() {
        Some((raw, b"" | b"\n" | b"\r\n")) if !is_printable(raw) => Ok(*raw),
        _ => parse_text(&decode_text(bytes).ok_or_else(|| format!("holds {} raw bytes", bytes.len()))?),
    }
}

fn parse_text(text: &str) -> Result<[u8; SECRET_BYTES], String> {
    if text.contains("-----BEGIN") {
        return Err("is a PEM file".into());
    }
    // `xxd -p` and `base64` break long lines.
    let lines = text.split(['\n', '\r']).filter(|line| !line.trim_start().starts_with('#'));
    let joined: String = lines.flat_map(str::split_whitespace).collect();
    let text = joined.trim_matches(['"', '\'']);
    let digits: Option<Vec<u32>> = text.strip_prefix("0x").unwrap_or(text).chars().map(|c| c.to_digit(16)).collect();
    match digits {
        Some(digits) if digits.is_empty() => Err("is empty".into()),
        Some(digits) if digits.len() == 2 * SECRET_BYTES => {
            Ok(std::array::from_fn(|at| (digits[2 * at] << 4 | digits[2 * at + 1]).to_le_bytes()[0]))
        }
        Some(digits) => Err(format!("holds {} hexadecimal digits", digits.len())),
        None => {
            let text = text.trim_end_matches('=');
            let decoded = STANDARD_NO_PAD.decode(text).or_else(|_| URL_SAFE_NO_PAD.decode(text));
            let decoded = decoded.map_err(|_| "is neither hexadecimal nor base64")?;
            decoded.try_into().map_err(|bytes: Vec<u8>| format!("holds {} bytes in base64", bytes.len()))
        }
    }
}

fn random<const N: usize>() -> Result<[u8; N], String> {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).map_err(|_| "the system's random number generator failed")?;
    Ok(bytes)
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
