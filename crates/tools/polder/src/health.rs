//! `polder health`: the probe of a node on this machine, for images without a shell or curl.
//!
//! Like a kubelet's probe, it sends no credentials and accepts any certificate. So it works with a certificate that lacks
//! `localhost` or comes from any CA, and needs none of the node's files.

use crate::admin::Failure;
use crate::cli::{EXIT_FAILED, HealthArgs, print};
use crate::container;
use crate::ports::Ports;
use crate::written::Written;
use api::http::{HttpError, Response, TlsErrorKind, Transport};
use server::config::{Address, Host};
use std::net::{Ipv6Addr, SocketAddr};
use std::process::ExitCode;
use std::time::Duration;
use tls::issue::Pin;

/// Runs the command. Every failure has exit code 1, since Docker reserves 2.
pub fn run(args: &HealthArgs) -> Result<ExitCode, Failure> {
    let written = Written::read(&args.config).map_err(|failure| failure.with_code(EXIT_FAILED))?;
    let address = local_address(written.get("listen.http").unwrap_or("localhost")).map_err(Failure::failed)?;
    let readiness = if args.serving { "/readyz?scope=node" } else { "/readyz" };
    let (path, healthy) = if args.live { ("/livez", "alive") } else { (readiness, "ready") };
    let unhealthy = |why: &str| Err(Failure::failed(format!("the node at {address} is not {healthy}: {why}")));
    match get(&address, path, args.timeout) {
        Ok(Response { code: 200, body }) if body.trim() == healthy => {}
        Ok(Response { code: 503, body }) if body.trim() == "not ready" => return unhealthy("`polder status` says why"),
        Ok(Response { code: 503, body }) => return unhealthy(body.trim()),
        Ok(Response { code, .. }) => return unhealthy(&format!("the answer, with status {code}, is not a node's")),
        Err(error) => return unhealthy(&error.to_string()),
    }
    if !args.live && container::is_setting_up(&args.volume) {
        return unhealthy("the password of the default user is being set");
    }
    print(&format!("{healthy}\n"));
    Ok(ExitCode::SUCCESS)
}

/// Gets a path from a local node. TLS comes first: a port that requires it would log and count every probe in plain text as a refusal.
pub fn get(address: &str, path: &str, timeout: Duration) -> Result<Response, HttpError> {
    match Transport::secure(Pin::download_config()).get(address, path, timeout) {
        Err(HttpError::Tls(error)) if error.kind == TlsErrorKind::NotTls => {
            Transport::default().get(address, path, timeout)
        }
        answer => answer,
    }
}

/// Where this machine reaches the listener with the text of `listen.http`.
fn local_address(listener: &str) -> Result<String, String> {
    let wrong = |why: &dyn std::fmt::Display| format!("`listen.http`: {listener:?} {why}");
    let Address { host, port } = Address::parse(listener).map_err(|why| wrong(&why))?;
    let port = port.unwrap_or(Ports::DEFAULT.http);
    match host.unwrap_or(Host::LOOPBACK) {
        Host::Ip(ip) => Ok(reachable(SocketAddr::new(ip, port))),
        host @ Host::Scoped(..) => Ok(format!("{host}:{port}")),
        host if host.is_loopback() => Ok(format!("{}:{port}", Host::LOOPBACK)),
        Host::Name(_) => Err(wrong(&server::config::AddressError::Name)),
    }
}

/// The address of a listener, with loopback in place of the wildcard.
pub fn reachable(listener: SocketAddr) -> String {
    match listener {
        SocketAddr::V4(any) if any.ip().is_unspecified() => format!("{}:{}", Host::LOOPBACK, any.port()),
        SocketAddr::V6(any) if any.ip().is_unspecified() => format!("[{}]:{}", Ipv6Addr::LOCALHOST, any.port()),
        own => own.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_of_a_listener_has_a_local_address() {
        for (listener, address) in [
            ("localhost", "127.0.0.1:9379"),
            ("80", "127.0.0.1:80"),
            (":80", "127.0.0.1:80"),
            ("*:80", "127.0.0.1:80"),
            ("0.0.0.0:80", "127.0.0.1:80"),
            ("[::]:80", "[::1]:80"),
            ("10.0.0.1:80", "10.0.0.1:80"),
        ] {
            assert_eq!(local_address(listener).as_deref(), Ok(address));
        }
        assert!(local_address("db1.example:80").unwrap_err().contains("host name"));
    }
}
