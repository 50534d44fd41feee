//! Failures, with the status that Consul gives them.

/// Characters of the client's own text that a message repeats.
const QUOTED_CHARS_MAX: usize = 100;
/// Characters of a message from the registry, which may quote names.
const MESSAGE_CHARS_MAX: usize = 1024;

/// Why a request failed. Consul answers many mistakes of clients with 500, so the status does not tell.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Cause {
    /// The request was wrong or not permitted.
    Client,
    /// The cluster could not serve it, and it had no effect.
    Server,
    /// A write may or may not take effect.
    OutcomeUnknown,
}

/// A failed request. Its body is plain text.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Error {
    /// The HTTP status.
    pub status: u16,
    /// The body.
    pub message: String,
    /// Why it failed.
    pub cause: Cause,
    /// A header's name in lower case, and its value.
    pub header: Option<(&'static str, String)>,
}

/// A client's text, bounded and escaped.
pub(crate) fn quoted(text: &str) -> String {
    format!("{:?}", text.chars().take(QUOTED_CHARS_MAX).collect::<String>())
}

impl Error {
    /// A mistake of the client.
    pub fn new(status: u16, message: impl Into<String>) -> Error {
        Error { status, message: message.into(), cause: Cause::Client, header: None }
    }

    /// Status 429: a quota has refused the request.
    pub fn throttled(message: impl Into<String>, retry_after_seconds: u64) -> Error {
        Error { header: Some(("retry-after", retry_after_seconds.to_string())), ..Error::new(429, message) }
    }

    /// Status 400.
    pub fn bad_request(message: impl Into<String>) -> Error {
        Error::new(400, message)
    }

    /// Status 403.
    pub fn denied(message: impl Into<String>) -> Error {
        Error::new(403, message)
    }

    /// Status 404.
    pub fn not_found(message: impl Into<String>) -> Error {
        Error::new(404, message)
    }

    /// A mistake of the client that Consul answers with status 500.
    pub fn rejected(message: impl Into<String>) -> Error {
        Error::new(500, message)
    }

    /// The request names another datacenter.
    #[must_use]
    pub fn no_datacenter() -> Error {
        Error::rejected("No path to datacenter")
    }

    /// The cluster cannot serve now. Clients retry status 500, which Consul sends without a leader.
    pub fn unavailable(message: impl Into<String>) -> Error {
        Error { cause: Cause::Server, ..Error::new(500, message) }
    }

    /// The node's memory budget is used up.
    #[must_use]
    pub fn busy() -> Error {
        Error { cause: Cause::Server, ..Error::new(429, "The node has no memory for this request now; try again") }
    }

    /// Status 413 for a body, of which `bytes` are announced or have arrived. Clients look for "too large", and then split their data.
    #[must_use]
    pub fn body_too_large(bytes: usize, bytes_max: usize) -> Error {
        Error::new(413, format!("Request body({bytes} bytes) too large, max size: {bytes_max} bytes"))
    }

    /// Adds the text by which clients recognize a cluster that has no leader.
    #[must_use]
    pub fn without_leader(self) -> Error {
        let is_unavailable = self.cause == Cause::Server && self.status == 500;
        if is_unavailable { Error { message: format!("No cluster leader: {}", self.message), ..self } } else { self }
    }

    /// Status 301. `path` and `query` are as in a URL.
    #[must_use]
    pub fn moved(path: &str, query: Option<&str>) -> Error {
        let location = query.map_or_else(|| path.to_owned(), |query| format!("{path}?{query}"));
        Error { header: Some(("location", location)), ..Error::new(301, "Moved Permanently") }
    }

    pub(crate) fn unless_default_partition(name: &str) -> Result<(), Error> {
        match name {
            "" | "default" => Ok(()),
            _ => Err(Error::bad_request(format!("Invalid partition {}: there is only \"default\"", quoted(name)))),
        }
    }

    pub(crate) fn unsupported(what: &str) -> Error {
        Error::new(501, format!("Polder does not support {what}"))
    }

    pub(crate) fn method_not_allowed(method: &str, allow: String) -> Error {
        let method: String = method.chars().take(QUOTED_CHARS_MAX).collect();
        let (status, message) =
            if method == "OPTIONS" { (200, String::new()) } else { (405, format!("method {method} not allowed")) };
        Error { header: Some(("allow", allow)), ..Error::new(status, message) }
    }
}

impl From<layer::Error> for Error {
    fn from(error: layer::Error) -> Error {
        match error {
            layer::Error::OutcomeUnknown(_) => {
                Error { cause: Cause::OutcomeUnknown, ..Error::unavailable(error.to_string()) }
            }
            layer::Error::DiskFull => Error { status: 507, ..Error::unavailable(error.to_string()) },
            _ if error.is_too_large() => Error::new(413, error.to_string()),
            _ if error.is_denial() => Error::denied(format!("Permission denied: {error}")),
            _ => Error::unavailable(error.to_string()),
        }
    }
}

impl From<registry::Error> for Error {
    fn from(error: registry::Error) -> Error {
        let status = match error {
            registry::Error::Store(error) => return error.into(),
            registry::Error::Invalid(_) => 400,
            registry::Error::Denied(_) => 403,
            registry::Error::NotFound(_) => 404,
            registry::Error::Ambiguous(_) => 409,
            registry::Error::TooLarge(_) => 413,
            registry::Error::Refused(_) => 500,
        };
        Error::new(status, error.to_string().chars().take(MESSAGE_CHARS_MAX).collect::<String>())
    }
}
