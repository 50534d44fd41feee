//! The users that a container sets up through the admin API.

use super::password;
use super::volume::Volume;
use crate::admin::{Failure, call};
use crate::cert::write_public;
use crate::cli::{ConnectionArgs, ConnectionSettings, print};
use crate::connection::read_secret;
use crate::health;
use api::http::{Credentials, HttpError, Transport};
use api::{Client, ClientError, CreateApiToken, CreateUser, ErrorCode, Secret, UpdateUser};
use std::path::Path;
use std::thread;
use std::time::Duration;

const DEFAULT_USER: &str = "default";
const METRICS_USER: &str = "prometheus";
/// Between two attempts while the node starts or waits for its peers.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Gives root's password to the user `default` once the node serves, because `redis-cli -a` and many libraries name no user.
/// Until then `polder health` says that the node is not ready. `port` is the local address of its HTTP listener.
pub fn share_password_with_default(root: &ConnectionSettings, port: String, volume: &Volume) -> Result<(), Failure> {
    let Some(file) = &root.password_file else { return Ok(()) };
    let (password, record) = (read_secret(file)?, volume.default_password());
    let previous = read_secret(&record).ok();
    let (client, setup) = (root.client(), volume.begin_setup()?);
    thread::spawn(move || {
        let set = |client: Client| {
            loop {
                let is_ready = health::get(&port, "/readyz", api::READ_TIMEOUT).is_ok_and(|answer| answer.code == 200);
                match is_ready.then(|| set_default_password(&client, &password, previous.as_deref())) {
                    Some(done) if !done.as_ref().is_err_and(is_transient) => {
                        return done.map_err(|error| Failure::of_call(&client, error));
                    }
                    _ => thread::sleep(RETRY_PAUSE),
                }
            }
        };
        if let Err(failure) = client.and_then(set).and_then(|()| password::store(&record, &password)) {
            eprintln!("warning: the user default got no password, so clients have to name a user: {}", failure.message);
        }
        drop(setup);
    });
    Ok(())
}

/// A password that an admin chose stays: only none at all, or root's previous one, is replaced.
fn set_default_password(client: &Client, password: &str, previous: Option<&str>) -> Result<(), ClientError> {
    let user = client.access().user(DEFAULT_USER)?;
    let replaces = match previous.filter(|previous| *previous != password) {
        _ if user.passwords == ["nopass"] => true,
        Some(previous) => is_accepted(client, Credentials::Password { user: user.name, password: previous.into() })?,
        None => false,
    };
    if replaces {
        let change = UpdateUser { password: Some(Secret(password.to_owned())), ..UpdateUser::default() };
        client.access().update_user(DEFAULT_USER, &change)?;
    }
    Ok(())
}

fn is_transient(error: &ClientError) -> bool {
    match error {
        ClientError::Api(error) => error.retryable || error.code == ErrorCode::OutcomeUnknown,
        ClientError::Status(response) => response.code == 503,
        ClientError::Http(error) => matches!(error, HttpError::Timeout),
        ClientError::Body(_) => false,
    }
}

fn is_accepted(client: &Client, credentials: Credentials) -> Result<bool, ClientError> {
    let transport = Transport { credentials: Some(credentials), ..client.transport().clone() };
    match client.clone().with_transport(transport).access().whoami() {
        Ok(_) => Ok(true),
        Err(ClientError::Api(error)) if error.code.status() == 401 => Ok(false),
        Err(error) => Err(error),
    }
}

/// Leaves a token with which Prometheus can scrape the cluster in a file.
pub fn write_metrics_token(connection: &ConnectionArgs, file: &Path) -> Result<(), Failure> {
    let client = &connection.client()?;
    let stored = read_secret(file).ok().filter(|token| token.bytes().all(|byte| byte.is_ascii_graphic()));
    if !stored.map_or(Ok(false), |token| call(client, |client| is_accepted(client, Credentials::Token(token))))? {
        let user =
            CreateUser { name: METRICS_USER.to_owned(), password: None, roles: vec!["viewer".to_owned()], home: None };
        call(client, |client| match client.access().create_user(&user) {
            Err(ClientError::Api(error)) if error.code == ErrorCode::NameTaken => Ok(()),
            created => created.map(drop),
        })?;
        let request = CreateApiToken { user: user.name, label: "container".to_owned(), ttl_ms: None };
        write_public(file, &call(client, |client| client.access().create_api_token(&request))?.token.0)?;
    }
    print(&format!("{} holds a token of the user {METRICS_USER}.\n", file.display()));
    Ok(())
}
