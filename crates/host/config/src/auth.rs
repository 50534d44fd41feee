//! The `[auth]` table, and files that hold a password.

use super::error::Report;
use super::typed::Typed;
use super::{TlsMode, TlsSettings, file};
use access::Digest;
use std::path::Path;

const ROOT_PASSWORD_FILE: &str = "auth.root_password_file";

/// The settings of `[auth]`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuthSettings {
    /// No port serves a client without credentials.
    pub required: bool,
    /// The hash of the built-in root's password.
    pub root_password: Option<Digest>,
    /// The file that it was read from.
    pub root_password_file: Option<std::path::PathBuf>,
}

/// Reads a file that holds one password. A byte-order mark, and blanks and line ends around it, are not part of it.
///
/// # Errors
/// What is wrong, as the rest of a sentence about the file. It never quotes the content.
pub fn read_password_file(path: &Path) -> Result<String, String> {
    password_in(&file::read(path).map_err(|unreadable| unreadable.what)?)
}

/// As [`read_password_file`], for a text.
///
/// # Errors
/// It is empty, or has several lines.
pub fn password_in(text: &str) -> Result<String, String> {
    match text.trim_start_matches('\u{feff}').trim() {
        "" => Err("is empty".to_owned()),
        lines if lines.contains(['\n', '\r']) => Err("has more than one line".to_owned()),
        password => Ok(password.to_owned()),
    }
}

pub(super) fn read(typed: &Typed<'_>, tls: &TlsSettings, report: &mut Report) -> AuthSettings {
    let required = typed.flag("auth.required");
    let Some(path) = typed.file(ROOT_PASSWORD_FILE) else {
        let takes_certificates =
            tls.clients != TlsMode::Off && tls.files.as_ref().is_some_and(|files| files.ca.is_some());
        if required && !takes_certificates {
            let remedy = "set auth.root_password_file or turn on TLS, unless a user has the role admin";
            report.warning(&typed.origin("auth.required"), "`auth.required`: root cannot log in on this node", remedy);
        }
        return AuthSettings { required, ..AuthSettings::default() };
    };
    let password = read_password_file(&path).inspect_err(|why| {
        let what = format!("`{ROOT_PASSWORD_FILE}`: {path:?} {why}");
        report.error(&typed.origin(ROOT_PASSWORD_FILE), what, "name a file with root's password on one line");
    });
    let root_password = password.ok().map(|password| Digest::of(password.as_bytes()));
    AuthSettings { required, root_password, root_password_file: Some(path) }
}
