//! A joining node gets its certificate with its token.
//!
//! ```text
//!   GET  /join/ca            any server, nothing secret is sent ─▶ the CAs ─▶ must match the token's pin
//!   POST /join/certificate   the server's chain and name are verified with those CAs ─▶ token + signing request ─▶ certificate
//! ```
//!
//! The key is stored before the request and the certificate last, so an interrupted attempt can be repeated with the same token.

use crate::admin::Failure;
use crate::cert::{create_dir, write_failure, write_public};
use crate::cli::EXIT_REFUSED;
use api::http::{HttpError, TlsErrorKind, Transport};
use api::{CertificateRequest, Client, ClientError, ErrorCode};
use server::config::{Address, Config, LOCAL_HOSTS};
use std::path::Path;
use std::time::Duration;
use stdx::Backoff;
use tls::issue::{self, Existing, Pin};
use tls::{Authorities, Certificate, Files, pem};

/// The pauses before a member that is down or has no leader is asked again.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(1));

/// Gets and stores the certificate. Waits while the member is unreachable, as a node that joins without TLS does.
pub fn run(config: &Config) -> Result<(), Failure> {
    let join = &config.join;
    let (Some(files), Some(token), Some(pin), Some(address)) = (&config.tls.files, &join.token, join.pin, &join.http)
    else {
        return Ok(());
    };
    if files.key == files.cert {
        return Err(Failure::usage("a node that gets its certificate by token needs a file of its own in tls.key"));
    }
    let member = Client::new(address).with_transport(Transport::secure(Pin::download_config()));
    let bundle = retry(&member, Client::ca_bundle)?;
    let authorities = Authorities::parse(bundle.ca.as_bytes()).ok();
    let Some((verified, authorities)) = authorities.and_then(|found| Some((pin.verify(&found)?, found))) else {
        return Err(refused(format!(
            "{address} does not have the CA that the join token pins, so the token was not sent\n    \
             check the address; if the cluster's CAs have changed since, create a new token"
        )));
    };
    create_dirs(config, files)?;
    let request =
        CertificateRequest { token: token.to_string(), request: signing_request(&files.key)?, hosts: hosts(config) };
    let member = member.with_transport(Transport::secure(verified));
    let issued = retry(&member, |member| member.request_certificate(&request))?;
    for (path, text) in [(&files.ca, &issue::bundle_pem(&authorities)), (&files.crl, &issued.crl)] {
        if let Some(path) = path.as_ref().filter(|path| !path.exists()) {
            write_public(path, text)?;
        }
    }
    write_public(&files.cert, &issued.certificate)?;
    let leaf = pem::certificates(issued.certificate.as_bytes()).and_then(|chain| Certificate::parse(&chain[0]));
    let hosts = leaf.map_or(request.hosts, |leaf| leaf.hosts).join(", ");
    eprintln!("polder: {address} signed a certificate for {hosts}: {}", files.cert.display());
    Ok(())
}

fn create_dirs(config: &Config, files: &Files) -> Result<(), Failure> {
    if files.cert.starts_with(&config.data_dir) {
        create_dir(&config.data_dir)?;
    }
    let paths = [&files.cert, &files.key].into_iter().chain(&files.ca).chain(&files.crl);
    paths.filter_map(|path| path.parent()).filter(|dir| !dir.as_os_str().is_empty()).try_for_each(create_dir)
}

/// A request for the key in this file, which is generated if it is missing.
fn signing_request(key: &Path) -> Result<String, Failure> {
    if !key.exists() {
        issue::write_file(key, &issue::generate_key()?, 0o600, Existing::Keep).map_err(write_failure)?;
    }
    Ok(issue::signing_request(&pem::load(key, pem::private_key)?)?)
}

/// The hosts that the node announces, and those by which its own machine reaches it. The member adds the names that all nodes share.
fn hosts(config: &Config) -> Vec<String> {
    let own = &config.advertise;
    let announced = [&own.peer, &own.redis, &own.redis_cluster, &own.http, &own.etcd].into_iter();
    let announced = announced.filter_map(|address| Address::parse(address).ok()?.host?.certificate_name());
    let mut hosts = Vec::new();
    for host in announced.chain(LOCAL_HOSTS.map(str::to_owned)) {
        if !hosts.contains(&host) {
            hosts.push(host);
        }
    }
    hosts
}

/// Retries a call until it succeeds or fails permanently, and prints why it is waiting.
fn retry<T>(member: &Client, call: impl Fn(&Client) -> Result<T, ClientError>) -> Result<T, Failure> {
    let (address, mut said, mut backoff) = (member.address(), String::new(), BACKOFF);
    let other_port = "name the HTTP address of a member with --http, or in join.http";
    loop {
        let why = match call(member) {
            Ok(answer) => return Ok(answer),
            Err(ClientError::Api(error)) if error.code.status() == 503 => error.message,
            Err(ClientError::Http(error @ (HttpError::Timeout | HttpError::Connection(_)))) => {
                format!("{error}; if that is the wrong port, {other_port}")
            }
            Err(ClientError::Api(error)) if error.code != ErrorCode::Internal => {
                return Err(refused(format!("{address} gives this node no certificate: {error}")));
            }
            Err(ClientError::Http(HttpError::Tls(error))) if error.kind == TlsErrorKind::WrongName => {
                let remedy = "join at one of those hosts; the token was not sent";
                return Err(Failure::usage(format!("{address} cannot be verified: {error}\n    {remedy}")));
            }
            Err(error) => {
                return Err(Failure::failed(format!(
                    "{address} gives this node no certificate: {error}\n    {other_port}"
                )));
            }
        };
        if why != said {
            eprintln!("polder: waiting for a certificate from {address}: {why}");
            said = why;
        }
        std::thread::sleep(backoff.next_pause());
    }
}

fn refused(message: String) -> Failure {
    Failure::failed(message).with_code(EXIT_REFUSED)
}
