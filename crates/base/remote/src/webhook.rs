//! Posts JSON to a URL that is itself a secret: no error repeats it.

use crate::http::Http;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use percent_encoding::percent_decode_str;
use ureq::http::{Request, Uri, header};

/// Why a post was not accepted.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PostError {
    /// For people.
    pub why: String,
    /// Whether the server refuses this very body, so that sending it again is pointless.
    pub is_final: bool,
}

/// Checks that `url` is an absolute HTTP or HTTPS URL.
///
/// # Errors
/// What is wrong, as the rest of a sentence.
pub fn check_url(url: &str) -> Result<(), &'static str> {
    let uri: Uri = url.parse().map_err(|_| "is not a URL, or has blanks or other characters that need %-escapes")?;
    if !matches!(uri.scheme_str(), Some("http" | "https")) {
        return Err("does not begin with http:// or https://");
    }
    uri.host().filter(|host| !host.is_empty()).map(drop).ok_or("has no host")
}

/// The `Authorization` header for the user and password in a URL. ureq would send them with their %-escapes.
fn basic_credentials(url: &str) -> Option<String> {
    let uri: Uri = url.parse().ok()?;
    let (login, _) = uri.authority()?.as_str().rsplit_once('@')?;
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    let pair: Vec<u8> = percent_decode_str(&format!("{user}:{password}")).collect();
    Some(format!("Basic {}", STANDARD.encode(pair)))
}

impl Http {
    /// Posts a JSON document with additional headers. The body of the response is not read.
    ///
    /// # Errors
    /// There is no response, or its status is not 2xx.
    pub fn post_json(&self, url: &str, headers: &[(&str, &str)], body: &[u8]) -> Result<(), PostError> {
        let transient = |why: &str| PostError { why: why.to_owned(), is_final: false };
        let request = Request::post(url).header(header::CONTENT_TYPE, "application/json");
        let has_token = headers.iter().any(|(name, _)| name.eq_ignore_ascii_case(header::AUTHORIZATION.as_str()));
        let basic = basic_credentials(url).filter(|_| !has_token);
        let request = basic.into_iter().fold(request, |request, basic| request.header(header::AUTHORIZATION, basic));
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, value.as_bytes()));
        let request = request.body(body).map_err(|_| transient("the URL or the token is malformed"))?;
        let status = match self.run(request) {
            Ok(response) => response.status(),
            Err(ureq::Error::Timeout(_)) => return Err(transient("the request timed out")),
            Err(ureq::Error::HostNotFound) => return Err(transient("the host name does not resolve")),
            Err(ureq::Error::Protocol(_)) => return Err(transient("the server does not speak HTTP")),
            Err(ureq::Error::Io(error)) => return Err(transient(&error.to_string())),
            Err(error @ ureq::Error::ConnectProxyFailed(_)) => return Err(transient(&error.to_string())),
            // The other errors may quote the URL.
            Err(_) => return Err(transient("the connection failed")),
        };
        if status.is_success() {
            return Ok(());
        }
        Err(PostError { why: format!("it answers {status}"), is_final: matches!(status.as_u16(), 400 | 413 | 422) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_password_in_a_url_is_sent_without_its_escapes() {
        let expected = format!("Basic {}", STANDARD.encode("ops:a/b c"));
        assert_eq!(basic_credentials("https://ops:a%2Fb%20c@example.com/hook"), Some(expected));
        assert_eq!(basic_credentials("https://example.com/a@b"), None);
    }
}
