//! The `[alerts]` table: where this node sends notifications.

use super::auth::read_password_file;
use super::error::Report;
use super::typed::Typed;
use alerts::Receiver;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

/// The settings of `[alerts]`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AlertSettings {
    /// The time between two evaluations.
    pub interval: Duration,
    /// The CAs of the receivers' certificates. Without a file, those of the system.
    pub ca: Option<PathBuf>,
    /// The receivers that have a URL.
    pub receivers: Vec<ReceiverSettings>,
}

/// One receiver. Its files are read for each request, so they can be replaced while the node runs.
#[derive(Clone, PartialEq, Eq)]
pub struct ReceiverSettings {
    /// Its kind.
    pub kind: Receiver,
    url: String,
    url_file: Option<PathBuf>,
    token_file: Option<PathBuf>,
}

/// The URL is a secret.
impl fmt::Debug for ReceiverSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReceiverSettings").field("kind", &self.kind).finish_non_exhaustive()
    }
}

impl ReceiverSettings {
    /// The URL to post to.
    ///
    /// # Errors
    /// Its file cannot be used. The message does not quote the content.
    pub fn url(&self) -> Result<String, String> {
        let url = match &self.url_file {
            None => self.url.clone(),
            Some(path) => {
                let text = read_password_file(path).map_err(|why| format!("{path:?} {why}"))?;
                let url = super::kind::unwrapped(&text);
                remote::webhook::check_url(url).map_err(|why| format!("the text in {path:?} {why}"))?;
                url.to_owned()
            }
        };
        let base = url.trim_end_matches('/');
        Ok(match self.kind {
            Receiver::Alertmanager if !base.contains("/api/v2/alerts") => format!("{base}/api/v2/alerts"),
            _ => url,
        })
    }

    /// The bearer token, if there is one.
    ///
    /// # Errors
    /// As for [`ReceiverSettings::url`].
    pub fn token(&self) -> Result<Option<String>, String> {
        let Some(path) = &self.token_file else { return Ok(None) };
        let text = read_password_file(path).map_err(|why| format!("{path:?} {why}"))?;
        let token = text.strip_prefix("Bearer ").unwrap_or(&text);
        if !token.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(format!("the token in {path:?} has blanks or characters that are not ASCII"));
        }
        Ok(Some(token.to_owned()))
    }
}

pub(super) fn read(typed: &Typed<'_>, report: &mut Report) -> AlertSettings {
    let ca = typed.ca_file("alerts.ca", report);
    let receivers = Receiver::ALL.into_iter().filter_map(|kind| read_receiver(kind, typed, report)).collect();
    AlertSettings { interval: typed.duration("alerts.interval"), ca, receivers }
}

fn read_receiver(kind: Receiver, typed: &Typed<'_>, report: &mut Report) -> Option<ReceiverSettings> {
    let [url, url_file, token_file] =
        ["url", "url_file", "token_file"].map(|key| format!("alerts.{}.{key}", kind.name()));
    let receiver = ReceiverSettings {
        kind,
        url: typed.text(&url),
        url_file: typed.file(&url_file),
        token_file: typed.file(&token_file),
    };
    let mut error =
        |key: &str, what: &str, remedy: &str| report.error(&typed.origin(key), format!("`{key}`{what}"), remedy);
    // An error about the file would show its path.
    if typed.text(&url_file).contains("://") {
        error(&url_file, " is a URL", &format!("set `{url}` instead, or name a file that holds the URL"));
        return None;
    }
    if receiver.url.is_empty() && receiver.url_file.is_none() {
        if receiver.token_file.is_some() && typed.usable(&[&url, &url_file]) {
            error(&token_file, " is set, but the receiver has no URL", &format!("set `{url}` or `{url_file}`"));
        }
        return None;
    }
    if !receiver.url.is_empty() && receiver.url_file.is_some() {
        error(&url_file, &format!(" and `{url}` are both set"), "remove one of them");
    } else if let Err(why) = receiver.url() {
        error(&url_file, &format!(": {why}"), "name a file with the URL on one line");
    }
    if let Err(why) = receiver.token() {
        error(&token_file, &format!(": {why}"), "name a file with the token on one line");
    }
    Some(receiver)
}
