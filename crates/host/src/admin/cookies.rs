//! The cookies and headers that identify a browser.
//!
//! A session has two secrets. The cookie is out of reach of scripts, but browsers also send it to other ports of the same host. The
//! key is stored by the console's origin and sent in a header, which no other origin can set. Neither is of use without the other.

use crate::Node;
use crate::login_limits::SessionId;
use api::{Error, ErrorCode, SESSION_HEADER};
use axum::http::{HeaderMap, HeaderName, header};
use config::TlsMode;
use std::time::Duration;

/// One of this node's cookies.
#[derive(Clone, Copy)]
pub enum Cookie {
    /// The ID of a login.
    Session,
    /// The PKCE verifier of an OIDC login in progress.
    Verifier,
}

impl Cookie {
    /// A host's cookies are shared by its ports, and several nodes may run on one host.
    fn name(self, node: &Node) -> String {
        let purpose = match self {
            Cookie::Session => "session",
            Cookie::Verifier => "oidc",
        };
        format!("polder_{purpose}_{}_{}", node.id.0, node.config.listen.http.port())
    }

    /// Its value in a request.
    pub fn get<'h>(self, node: &Node, headers: &'h HeaderMap) -> Option<&'h str> {
        let name = self.name(node) + "=";
        // Other services of the host may have set cookies that are not ASCII.
        let pairs = headers.get_all(header::COOKIE).iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
        pairs.filter_map(|pair| str::from_utf8(pair).ok()).find_map(|pair| pair.trim().strip_prefix(&name))
    }

    /// The header that sets it in response to a request with `headers`. Without a `Path`, it holds for the request's folder, whatever
    /// prefix a proxy adds.
    pub fn set(self, node: &Node, headers: &HeaderMap, value: &str, life: Duration) -> [(HeaderName, String); 1] {
        let is_https = node.config.tls.clients == TlsMode::Require
            || headers.get(header::ORIGIN).is_some_and(|origin| origin.as_bytes().starts_with(b"https:"));
        let (name, seconds, secure) = (self.name(node), life.as_secs(), if is_https { "; Secure" } else { "" });
        [(header::SET_COOKIE, format!("{name}={value}; Max-Age={seconds}; HttpOnly; SameSite=Strict{secure}"))]
    }
}

/// The session that a request names, if it has both secrets.
pub fn session_id(node: &Node, headers: &HeaderMap) -> Option<SessionId> {
    let key = headers.get(SESSION_HEADER)?.to_str().ok()?;
    Some(SessionId::new(Cookie::Session.get(node, headers)?, key))
}

/// Refuses a request that the browser marks as another origin's, even if the guard is off or allows that origin.
pub fn require_same_origin(headers: &HeaderMap) -> Result<(), Error> {
    if headers.get("sec-fetch-site").is_none_or(|site| site == "same-origin") {
        return Ok(());
    }
    Err(Error::new(ErrorCode::ForbiddenOrigin, "only the console of this node may make this request from a browser"))
}
