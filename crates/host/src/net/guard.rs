//! Keeps web pages away from the HTTP ports in protected mode.
//!
//! A listener on loopback is still reachable by every page in a browser on the same machine:
//!
//! - A page may POST to any address without asking first. The browser then sends the page's `Origin`.
//! - A page may point its own DNS name at 127.0.0.1 (DNS rebinding) and then read answers too. That name is in `Host`.
//!
//! Rebinding needs a name, so an IP address is always accepted as the host: probes and scrapes that go by address need no
//! setting. A request with neither header is not a browser's. Where TLS is required, the browser itself refuses a rebound name,
//! because the certificate does not hold it, and every host is accepted.

use axum::Router;
use axum::extract::{Request, State};
use axum::http::{HeaderValue, StatusCode, Version, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use config::{Address, Allowed, Config, Host, TlsMode, endpoints, normalize_origin};
use std::sync::Arc;

/// Characters of a refused header that are repeated in the answer: enough for any host name.
const SHOWN_CHARS_MAX: usize = 260;

/// Why a request is refused, with the value of the header.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error(
        "Polder is in protected mode and refuses requests for Host {0:?}: add it to the setting http.allowed_hosts"
    )]
    /// The request names a host that is not allowed.
    Host(String),
    #[error(
        "Polder is in protected mode and refuses requests from Origin {0:?}: add it to the setting http.allowed_origins"
    )]
    /// The request comes from a web page whose origin is not allowed.
    Origin(String),
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        (StatusCode::FORBIDDEN, [(header::X_CONTENT_TYPE_OPTIONS, "nosniff")], format!("{self}\n")).into_response()
    }
}

/// Checks the `Host` and `Origin` of requests. Cheap to clone.
#[derive(Clone)]
pub struct Guard(Option<Arc<Rules>>);

struct Rules {
    /// The hosts that this node announces, normalized.
    own_hosts: Vec<String>,
    allowed: Allowed,
    tls: TlsMode,
}

impl Guard {
    /// Without protected mode the guard accepts everything.
    pub fn new(config: &Config) -> Guard {
        if config.protected_mode { Guard::always(config) } else { Guard(None) }
    }

    /// The guard of protected mode, even if that is off.
    pub fn always(config: &Config) -> Guard {
        let hosts = endpoints(&config.advertise).into_iter().filter_map(|(_, text)| Address::parse(text).ok()?.host);
        let rules = Rules {
            own_hosts: hosts.map(|host| host.normalized()).collect(),
            allowed: config.allowed.clone(),
            tls: config.tls.clients,
        };
        Guard(Some(Arc::new(rules)))
    }

    /// Puts the guard in front of every route of `app`, and of its fallback.
    pub fn protect(self, app: Router) -> Router {
        let check = |State(guard): State<Guard>, request: Request, next: Next| async move {
            guard.check(&request)?;
            Ok::<_, Refusal>(next.run(request).await)
        };
        app.layer(middleware::from_fn_with_state(self, check))
    }

    /// Whether a request may be served.
    pub fn check<B>(&self, request: &Request<B>) -> Result<(), Refusal> {
        let Some(rules) = &self.0 else { return Ok(()) };
        if rules.tls != TlsMode::Require
            && !is_grpc(request)
            && let Some(foreign) = authorities(request).find(|authority| !rules.accepts_host(authority))
        {
            return Err(Refusal::Host(shown(foreign)));
        }
        let is_accepted = |origin: &str| {
            rules.allowed.has_origin(origin)
                || rules.schemes().iter().any(|scheme| is_same_origin(request, scheme, origin))
        };
        let mut origins = request.headers().get_all(header::ORIGIN).iter();
        match origins.find(|origin| !origin.to_str().is_ok_and(is_accepted)) {
            Some(foreign) => Err(Refusal::Origin(shown(foreign.as_bytes()))),
            None => Ok(()),
        }
    }
}

impl Rules {
    fn schemes(&self) -> &[&str] {
        match self.tls {
            TlsMode::Off => &["http"],
            TlsMode::Allow | TlsMode::Prefer => &["http", "https"],
            TlsMode::Require => &["https"],
        }
    }

    fn accepts_host(&self, authority: &[u8]) -> bool {
        let address = str::from_utf8(authority).ok().and_then(|text| Address::parse(text).ok());
        // An empty `Host` is how HTTP/1.1 says that there is none.
        authority.is_empty() || address.and_then(|address| address.host).is_some_and(|host| self.is_known(&host))
    }

    fn is_known(&self, host: &Host) -> bool {
        host.ip().is_some()
            || host.is_loopback()
            || self.own_hosts.contains(&host.normalized())
            || self.allowed.has_host(host)
    }
}

/// Every place that names the server: `Host` headers, an absolute request target, and `:authority` of HTTP/2.
fn authorities<B>(request: &Request<B>) -> impl Iterator<Item = &[u8]> {
    let target = request.uri().authority().map(|authority| authority.as_str().as_bytes());
    target.into_iter().chain(request.headers().get_all(header::HOST).iter().map(HeaderValue::as_bytes))
}

/// Whether `origin` is that of the server which the request is for.
fn is_same_origin<B>(request: &Request<B>, scheme: &str, origin: &str) -> bool {
    let own = authorities(request).next().map(|authority| format!("{scheme}://{}", String::from_utf8_lossy(authority)));
    own.and_then(|own| normalize_origin(&own)).is_some_and(|own| Some(own) == normalize_origin(origin))
}

/// The `:authority` of a gRPC call is not checked. Versions of etcd's client put a host, a URL or an internal name there,
/// and no browser speaks HTTP/2 without TLS. The content type alone would not do: a rebound page can set it over HTTP/1.
fn is_grpc<B>(request: &Request<B>) -> bool {
    request.version() == Version::HTTP_2
        && request.headers().get(header::CONTENT_TYPE).is_some_and(|t| t.as_bytes().starts_with(b"application/grpc"))
}

fn shown(value: &[u8]) -> String {
    String::from_utf8_lossy(value).chars().take(SHOWN_CHARS_MAX).collect()
}

impl From<Refusal> for api::Error {
    fn from(refusal: Refusal) -> api::Error {
        match refusal {
            Refusal::Host(_) => api::Error::new(api::ErrorCode::ForbiddenHost, refusal.to_string()),
            Refusal::Origin(_) => api::Error::new(api::ErrorCode::ForbiddenOrigin, refusal.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use config::{Sources, load};

    fn guard(settings: &[(&str, &str)]) -> Guard {
        let overrides = settings.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect();
        Guard::new(&load(&Sources { overrides, ..Sources::default() }).unwrap())
    }

    fn request(target: &str, headers: &[(&str, &str)]) -> Request<()> {
        headers
            .iter()
            .fold(Request::post(target), |r, (name, value)| r.header(*name, value.as_bytes()))
            .body(())
            .unwrap()
    }

    #[test]
    fn hosts() {
        let guard = guard(&[("peers.1.host", "n1.example"), ("http.allowed_hosts", "Proxy.example:80, *.svc.local")]);
        let check = |host| guard.check(&request("/", &[("host", host)]));
        for host in [
            "127.0.0.1:9379",
            "10.1.2.3",
            "[::1]:9379",
            "LOCALHOST.:9379",
            "polder.localhost",
            "N1.example:9379",
            "proxy.example:8080",
            "a.b.svc.local",
            "",
        ] {
            assert_eq!(check(host), Ok(()), "{host}");
        }
        for host in [
            "page.example",
            "localhost.page.example",
            "127.0.0.1.page.example:9379",
            "notlocalhost",
            "xn1.example",
            "evilsvc.local",
            "page.example@127.0.0.1",
            "page$.example",
            "pägé.example",
        ] {
            assert_eq!(check(host), Err(Refusal::Host(host.into())));
        }
    }

    #[test]
    fn every_name_of_the_server_counts() {
        let guard = guard(&[]);
        let refused = Err(Refusal::Host("page.example".into()));
        assert_eq!(guard.check(&request("/", &[])), Ok(()));
        assert_eq!(guard.check(&request("http://page.example/", &[("host", "localhost")])), refused);
        assert_eq!(guard.check(&request("http://localhost/", &[("host", "page.example")])), refused);
        assert_eq!(guard.check(&request("/", &[("host", "localhost"), ("host", "page.example")])), refused);
    }

    #[test]
    fn origins() {
        let guard = guard(&[("http.allowed_origins", "HTTPS://ui.example:443/")]);
        let check = |origin| guard.check(&request("/", &[("host", "localhost:9379"), ("origin", origin)]));
        for origin in ["https://ui.example", "http://localhost:9379"] {
            assert_eq!(check(origin), Ok(()), "{origin}");
        }
        for origin in [
            "http://page.example",
            "null",
            "",
            "http://ui.example",
            "https://ui.example:8443",
            "https://ui.example.page.example",
            "http://localhost:3000",
            "http://10.1.2.3",
        ] {
            assert_eq!(check(origin), Err(Refusal::Origin(origin.into())));
        }
    }

    #[test]
    fn only_grpc_over_http2_may_have_any_authority() {
        let check = |version, headers: &[(&str, &str)]| {
            let mut request = request("http://0xc00024c380.etcd-endpoints/etcdserverpb.KV/Put", headers);
            *request.version_mut() = version;
            guard(&[]).check(&request).is_ok()
        };
        let grpc = ("content-type", "application/grpc+proto");
        assert!(check(Version::HTTP_2, &[grpc]));
        assert!(!check(Version::HTTP_11, &[grpc]));
        assert!(!check(Version::HTTP_2, &[]));
        assert!(!check(Version::HTTP_2, &[grpc, ("origin", "http://page.example")]));
    }

    #[test]
    fn with_tls_the_certificate_decides_about_hosts_but_not_about_origins() {
        let mut config = load(&Sources::default()).unwrap();
        config.tls.clients = TlsMode::Require;
        let check = |origin| Guard::new(&config).check(&request("/", &[("host", "lb.example"), ("origin", origin)]));
        assert_eq!(check("https://lb.example"), Ok(()));
        for origin in ["http://lb.example", "https://page.example"] {
            assert_eq!(check(origin), Err(Refusal::Origin(origin.into())));
        }
    }

    #[test]
    fn the_guard_can_be_turned_off() {
        let foreign = request("/", &[("host", "page.example"), ("origin", "null")]);
        assert_eq!(guard(&[("protected_mode", "false")]).check(&foreign), Ok(()));
        assert_eq!(guard(&[("http.allowed_hosts", "*"), ("http.allowed_origins", "*")]).check(&foreign), Ok(()));
    }
}
