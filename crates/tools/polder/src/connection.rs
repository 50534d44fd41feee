//! From flags, the environment and a profile to an [`api::Client`]; and the remedy when TLS or a login fails.
//!
//! A flag overrides its variable, and both override the profile. The credentials are taken as a whole from the first of the three
//! that has any, so that `--login` never acts with the profile's certificate.

use crate::admin::Failure;
use crate::cli::{ConnectionArgs, ConnectionSettings, HttpAddress};
use crate::profile;
use api::http::{self, Credentials, HttpError, TlsErrorKind, Transport};
use api::{Client, ClientError, ErrorCode};
use server::config::read_password_file;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Where a node listens by default.
const DEFAULT_ADDRESS: &str = "127.0.0.1:9379";
/// How long a probe may take: whether one of several addresses answers, or whether a port speaks TLS.
pub const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

impl ConnectionArgs {
    /// A client of the chosen node, with TLS and credentials.
    pub fn client(&self) -> Result<Client, Failure> {
        self.resolve()?.client()
    }

    /// The settings in effect.
    pub fn resolve(&self) -> Result<ConnectionSettings, Failure> {
        self.resolve_if(|_| true)
    }

    /// The settings for another port than the HTTP port. The current profile applies only if it lists the host.
    pub fn resolve_for_host(&self, host: &str) -> Result<ConnectionSettings, Failure> {
        self.resolve_for_hosts(&[host])
    }

    /// The same for several hosts. The current profile applies only if it lists them all.
    pub fn resolve_for_hosts(&self, hosts: &[&str]) -> Result<ConnectionSettings, Failure> {
        self.resolve_if(|profile| hosts.iter().all(|host| profile.lists_host(host)))
    }

    /// `applies` may rule out the current profile.
    fn resolve_if(&self, applies: impl Fn(&ConnectionSettings) -> bool) -> Result<ConnectionSettings, Failure> {
        let own = self.settings.clone().over(from_environment()?);
        let has_token = variable("POLDER_TOKEN").is_some();
        let profile = match self.profile.clone().or_else(|| variable("POLDER_PROFILE")) {
            Some(name) => profile::load(&name)?,
            // The current profile's credentials are not sent to an address that it does not list.
            None => {
                let fits = |profile: &ConnectionSettings| profile.lists_all(&own.http) && applies(profile);
                let of_dev = || crate::dev::profile().filter(|profile| own.cacert.is_none() && fits(profile));
                profile::load_current()?.filter(fits).or_else(of_dev).unwrap_or_default()
            }
        };
        Ok(own.over(if has_token { profile.without_credentials() } else { profile }))
    }
}

impl ConnectionSettings {
    /// These settings, with what they leave open taken from `lower`.
    pub fn over(self, lower: ConnectionSettings) -> ConnectionSettings {
        let lower = if self.has_credentials() { lower.without_credentials() } else { lower };
        // `https://` carries over to any address. `http://` allows plain text only to the address that it was written for.
        let has_files = self.cacert.is_some() || self.cert.is_some() || self.key.is_some();
        let listed =
            |own: &HttpAddress| lower.http.iter().find(|known| known.address.eq_ignore_ascii_case(&own.address));
        let scheme = |own: &HttpAddress| match listed(own) {
            Some(known) if !has_files => known.tls,
            _ => lower.http.first().and_then(|address| address.tls).filter(|tls| *tls),
        };
        let http = self.http.into_iter().map(|own| HttpAddress { tls: own.tls.or(scheme(&own)), ..own });
        let http: Vec<_> = http.collect();
        ConnectionSettings {
            http: if http.is_empty() { lower.http } else { http },
            cacert: self.cacert.or(lower.cacert),
            cert: self.cert.or(lower.cert),
            key: self.key.or(lower.key),
            login: self.login.or(lower.login),
            password_file: self.password_file.or(lower.password_file),
            token_file: self.token_file.or(lower.token_file),
            origin: self.origin.or(lower.origin),
        }
    }

    /// A client of the first address that answers.
    pub fn client(&self) -> Result<Client, Failure> {
        let default = [HttpAddress { address: DEFAULT_ADDRESS.to_owned(), tls: None }];
        let addresses = if self.http.is_empty() { &default[..] } else { &self.http };
        let credentials = self.credentials()?;
        let clients = addresses.iter().map(|address| {
            let transport = self.transport(address, credentials.clone())?;
            Ok(Client::new(&address.address).with_transport(transport).with_profile(self.origin.clone()))
        });
        let mut clients = clients.collect::<Result<Vec<_>, Failure>>()?;
        let first_answering = if clients.len() > 1 { first_answering(&clients) } else { 0 };
        Ok(clients.swap_remove(first_answering))
    }

    /// The TLS configuration that these settings describe.
    pub fn tls_options(&self) -> tls::ClientOptions {
        let beside = || self.cert.as_ref().map(|cert| cert.with_extension("key")).filter(|key| key.exists());
        tls::ClientOptions { ca: self.cacert.clone(), cert: self.cert.clone(), key: self.key.clone().or_else(beside) }
    }

    /// Turns TLS on for a Redis address if it or these settings ask for it, and checks the files.
    pub fn secure(&self, address: &mut import::Address) -> Result<(), Failure> {
        let has_https = self.http.iter().any(|http| http.tls == Some(true));
        if address.tls.is_some() || self.cacert.is_some() || self.cert.is_some() || has_https {
            address.tls.insert(self.tls_options()).config()?;
        }
        Ok(())
    }

    fn has_credentials(&self) -> bool {
        self.cert.is_some() || self.login.is_some() || self.token_file.is_some()
    }

    fn without_credentials(self) -> ConnectionSettings {
        ConnectionSettings {
            http: self.http,
            cacert: self.cacert,
            origin: self.origin,
            ..ConnectionSettings::default()
        }
    }

    /// Whether one of the HTTP addresses is on this host. `localhost` and 127.0.0.1 are one host.
    pub fn lists_host(&self, host: &str) -> bool {
        let name = |host: &str| if host == "127.0.0.1" { "localhost".to_owned() } else { host.to_ascii_lowercase() };
        let mut hosts = self.http.iter().filter_map(|http| http.address.rsplit_once(':'));
        hosts.any(|(own, _)| name(own.trim_matches(['[', ']'])) == name(host))
    }

    fn lists_all(&self, addresses: &[HttpAddress]) -> bool {
        addresses.iter().all(|wanted| self.http.iter().any(|own| own.address.eq_ignore_ascii_case(&wanted.address)))
    }

    fn transport(&self, to: &HttpAddress, credentials: Option<Credentials>) -> Result<Transport, Failure> {
        let has_files = self.cacert.is_some() || self.cert.is_some() || self.key.is_some();
        if to.tls.unwrap_or(has_files) {
            return Ok(Transport { credentials, ..Transport::secure(self.tls_options().config()?) });
        }
        if credentials.is_some() && to.tls.is_none() && !to.is_loopback() {
            return Err(Failure::usage(format!(
                "a password or token would go to {0} unencrypted\n    \
                 pass --cacert, or write https://{0}; to send it all the same, write http://{0}",
                to.address
            )));
        }
        Ok(Transport { tls: None, credentials })
    }

    /// The password or token, if there is one.
    pub fn credentials(&self) -> Result<Option<Credentials>, Failure> {
        let usage = |message: &str| Err(Failure::usage(message));
        let token = match (&self.login, &self.token_file) {
            (Some(_), Some(_)) => return usage("log in either with --login or with --token-file"),
            (Some(user), None) if user.contains(':') => {
                return usage(
                    "--login takes only a name; put the password in POLDER_PASSWORD or --login-password-file",
                );
            }
            (Some(user), None) => {
                let from_file = self.password_file.as_deref().map(read_secret).transpose()?;
                return match from_file.or_else(|| variable("POLDER_PASSWORD")) {
                    Some(password) => Ok(Some(Credentials::Password { user: user.clone(), password })),
                    None => usage("--login needs a password: set POLDER_PASSWORD, or pass --login-password-file"),
                };
            }
            (None, _) if self.password_file.is_some() => return usage("--login-password-file needs --login USER"),
            (None, Some(file)) => Some(read_secret(file)?),
            (None, None) => variable("POLDER_TOKEN").filter(|_| self.cert.is_none()),
        };
        match token.as_deref().map(str::trim) {
            Some(token) if !token.bytes().all(|byte| byte.is_ascii_graphic()) => {
                usage("the token has spaces or invalid characters; copy it again")
            }
            token => Ok(token.map(|token| Credentials::Token(token.to_owned()))),
        }
    }
}

/// The index of the first node that is ready, or else of the first that answers at all, or else 0.
fn first_answering(clients: &[Client]) -> usize {
    let mut answering = None;
    for (index, client) in clients.iter().enumerate() {
        let anonymous = Transport { credentials: None, ..client.transport().clone() };
        match anonymous.get(client.address(), "/readyz", PROBE_TIMEOUT) {
            Ok(response) if response.code != 503 => return index,
            Ok(_) | Err(HttpError::Tls(_)) => answering = answering.or(Some(index)),
            Err(_) => {}
        }
    }
    answering.unwrap_or(0)
}

impl From<tls::Error> for Failure {
    fn from(error: tls::Error) -> Failure {
        Failure::usage(error.to_string())
    }
}

/// The profile that the user has chosen for all commands: that of `POLDER_PROFILE`, or the current one.
pub fn chosen_profile() -> Result<Option<ConnectionSettings>, Failure> {
    variable("POLDER_PROFILE").map_or_else(profile::load_current, |name| profile::load(&name).map(Some))
}

/// An empty variable counts as unset.
fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

fn from_environment() -> Result<ConnectionSettings, Failure> {
    let path = |name| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let addresses = variable("POLDER_HTTP").unwrap_or_default();
    let http = addresses.split_terminator(',').map(HttpAddress::parse).collect::<Result<_, _>>();
    Ok(ConnectionSettings {
        http: http.map_err(|why| Failure::usage(format!("POLDER_HTTP is not an address: {why}")))?,
        cacert: path("POLDER_CACERT"),
        cert: path("POLDER_CERT"),
        key: path("POLDER_KEY"),
        login: variable("POLDER_LOGIN"),
        password_file: path("POLDER_LOGIN_PASSWORD_FILE"),
        token_file: path("POLDER_TOKEN_FILE"),
        origin: None,
    })
}

/// The secret in a file, read as the node reads root's password and as `polder user` reads a new one.
pub fn read_secret(file: &Path) -> Result<String, Failure> {
    read_password_file(file).map_err(|why| Failure::usage(format!("{} {why}", file.display())))
}

/// The cause and the remedy, if a call failed because of TLS or credentials.
pub fn diagnose(client: &Client, error: &ClientError) -> Option<String> {
    let (address, is_plain) = (client.address(), client.transport().tls.is_none());
    let (status, message) = match error {
        ClientError::Http(HttpError::Tls(error)) => {
            return Some(format!("the request to {address} failed: {error}\n    {}", tls_remedy(error.kind)));
        }
        ClientError::Http(HttpError::Timeout) => return None,
        ClientError::Api(error) if matches!(error.code, ErrorCode::ForbiddenHost | ErrorCode::ForbiddenOrigin) => {
            return None;
        }
        ClientError::Api(error) => (error.code.status(), error.message.as_str()),
        ClientError::Status(response) => (response.code, response.body.trim_end()),
        ClientError::Http(_) | ClientError::Body(_) => (0, ""),
    };
    let remedy = match status {
        401 if client.transport().credentials.is_some() => {
            "check the password or token: it may have expired or been revoked"
        }
        401 => "log in with --profile, with the certificate of a user (--cert), with --login or with --token-file",
        403 if matches!(error, ClientError::Api(error) if error.message.contains("you manage") || error.message.contains("not manage")) => {
            "`polder user whoami` lists the namespaces that you manage; a role of yours can name only those, and no right but `manage`"
        }
        403 if matches!(error, ClientError::Api(error) if error.message.contains("with this credential")) => {
            "have an admin of the cluster issue a new password or token"
        }
        403 if matches!(error, ClientError::Api(_)) => {
            "log in as a user with that right, or have an admin grant it: `polder user`"
        }
        0 | 400 if is_plain && !matches!(error, ClientError::Api(_)) && http::speaks_tls(address, PROBE_TIMEOUT) => {
            return Some(format!(
                "{address} speaks TLS, and this command tried plain HTTP\n    \
                 pass the cluster's profile with --profile, or its CA with --cacert and your credentials"
            ));
        }
        _ => return None,
    };
    Some(format!("{address} answers {status}: {}\n    {remedy}", stdx::escape(message)))
}

fn tls_remedy(kind: TlsErrorKind) -> &'static str {
    match kind {
        TlsErrorKind::NotTls => "if this is the HTTP port of a node without TLS, write http:// before the address",
        TlsErrorKind::UnknownCa => "pass this cluster's ca.crt with --cacert, or its profile with --profile",
        TlsErrorKind::WrongName => "use one of those names, or issue a certificate with this one: `polder cert node`",
        TlsErrorKind::Expired => "issue a new one with `polder cert node --force`; the node reloads it by itself",
        TlsErrorKind::NotYetValid => "check the clocks of this machine and of the one that issued it",
        TlsErrorKind::ClientRefused => "issue a new one from this cluster's CA: `polder cert client USER`",
        TlsErrorKind::Other => "check that the address is a node's HTTP port; the node's log says more",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(address: &str) -> ConnectionSettings {
        ConnectionSettings { http: vec![HttpAddress::parse(address).unwrap()], ..ConnectionSettings::default() }
    }

    #[test]
    fn credentials_come_from_one_source() {
        let profile = ConnectionSettings { cacert: Some("ca".into()), cert: Some("root".into()), ..at("https://a") };
        let merged = ConnectionSettings { login: Some("ada".into()), ..at("b") }.over(profile);
        assert_eq!((merged.cacert, merged.cert), (Some("ca".into()), None));
        assert_eq!(merged.http[0].to_string(), "https://b:9379");
    }

    #[test]
    fn secrets_leave_the_machine_unencrypted_only_on_request() {
        let sends = |address| {
            let settings = at(address);
            settings.transport(&settings.http[0], Some(Credentials::Token("t".into()))).is_ok()
        };
        assert_eq!(["db1", "10.0.0.1", "http://db1", "localhost", "::1"].map(sends), [false, false, true, true, true]);
    }
}
