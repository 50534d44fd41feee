//! `Authenticate`: exchanges a name and a password for an auth token.
//!
//! | the password is | the user is | the auth token is |
//! |---|---|---|
//! | An API token or a JWT | The cluster user that it names | The same text |
//! | Anything else | The namespace's user of that name, or else the cluster's | A signed token |
//!
//! Cluster users need `auth.required`.

use super::auth::ask;
use super::call::Call;
use super::caller::{check_cluster_users, login_status};
use super::port::qualified;
use super::status::{internal, of};
use audit::Outcome;
use command::Auth;
use etcd::Error;
use etcd::authpb::User;
use etcd::etcdserverpb::{AuthStatusResponse, AuthenticateRequest, AuthenticateResponse};
use host::clock;
use host::login::{self, Credentials, Port};
use tonic::Status;

/// Logs a user in. `NAMESPACE/USER` gets an auth token that selects that namespace.
pub async fn authenticate(call: Call, request: AuthenticateRequest) -> Result<AuthenticateResponse, Status> {
    let AuthenticateRequest { name, password } = request;
    let Some((keyspace, user)) = name.split_once('/') else { return log_in(&call, &name, &password).await };
    // After this error, clients go on without a token, and would write to the default namespace.
    let is_open = |status: &Status| is(status, Error::AuthNotEnabled);
    let call = match call.in_keyspace(keyspace) {
        Ok(call) => call,
        // The slash may be a part of the name.
        Err(unknown) => {
            return log_in(&call, &name, &password).await.map_err(|e| if is_open(&e) { unknown } else { e });
        }
    };
    let mut answer = match log_in(&call, user, &password).await {
        Err(status) if is_open(&status) => AuthenticateResponse::default(),
        answer => answer?,
    };
    answer.token = qualified(keyspace, &answer.token);
    call.api.complete(&mut answer);
    Ok(answer)
}

fn is(status: &Status, error: Error) -> bool {
    status.message() == error.text()
}

async fn log_in(call: &Call, name: &str, password: &str) -> Result<AuthenticateResponse, Status> {
    let (call, node) = (call.at_home()?, &call.api.node);
    let required = node.config.auth.required;
    let AuthStatusResponse { header, enabled, .. } = ask(&call, Auth::Status).await?;
    if !enabled && !required {
        return Err(of(Error::AuthNotEnabled));
    }
    if required {
        call.check_certificate().map_err(|_| of(Error::AuthFailed))?;
    }
    let is_token = required && login::has_token_form(node, password.as_bytes());
    if enabled && !is_token {
        match ask::<User>(&call, Auth::Credentials(name.to_owned())).await {
            Err(status) if is(&status, Error::AuthFailed) => {}
            known => return keyspace_login(&call, name, password, known?).await,
        }
    }
    if !required {
        return Err(refuse_unknown(&call).await);
    }
    Ok(AuthenticateResponse { header, token: cluster_login(&call, name, password, is_token).await? })
}

async fn cluster_login(call: &Call, name: &str, password: &str, is_token: bool) -> Result<String, Status> {
    let node = &call.api.node;
    let credentials = Credentials::Password { user: name.to_owned().into(), secret: password.to_owned().into() };
    let before = node.gateway.users.get();
    let identity = login::authenticate(node, credentials, call.client.connection.address, Port::Etcd).await;
    let identity = identity.map_err(|error| login_status(error, Error::AuthFailed))?;
    check_cluster_users(node)?;
    if is_token {
        return Ok(password.to_owned());
    }
    node.create_token_key().await;
    let users = node.gateway.users.get();
    if !users.has_token_key() {
        return Err(of(Error::Timeout));
    }
    // The token is bound to the user's current passwords, which must be those that were checked.
    if let Some((checked, current)) = before.get(&identity.name).zip(users.get(&identity.name))
        && !checked.is_proven_like(current)
    {
        return Err(of(Error::AuthOldRevision));
    }
    users
        .issue_auth_token(&identity, node.config.auth.root_password, clock::wall())
        .ok_or_else(|| of(Error::AuthFailed))
}

/// Compares the password, then asks for the token. If the password was changed meanwhile, it does both again.
async fn keyspace_login(
    call: &Call,
    name: &str,
    password: &str,
    mut known: User,
) -> Result<AuthenticateResponse, Status> {
    let (throttle, source) = (&call.api.node.admission.login_limits.throttle, call.client.connection.address.ip());
    let account = format!("{} {name}", call.api.namespace());
    loop {
        let lane = throttle.lane(source, Some(account.as_bytes()));
        let attempt = lane.turn().await.ok_or_else(|| of(Error::TooManyRequests))?;
        let hash = String::from_utf8(known.password.into()).map_err(|e| internal(&e))?;
        let compare = {
            let (password, hash) = (password.to_owned(), hash.clone());
            // An invalid hash matches nothing.
            move || bcrypt::verify(password, &hash).unwrap_or(false)
        };
        if !call.api.port.hashing.run(call, compare).await? {
            let delay = attempt.fail();
            record_refusal(call, name);
            tokio::time::sleep(delay).await;
            return Err(of(Error::AuthFailed));
        }
        attempt.pass();
        throttle.succeeded(source, account.as_bytes());
        match ask(call, Auth::Login { name: name.to_owned(), hash, issued_s: clock::wall().0 / 1000 }).await {
            Err(status) if is(&status, Error::AuthOldRevision) => {}
            answer => return answer.inspect(|_| call.audit_login(name, Outcome::Success)),
        }
        known = ask(call, Auth::Credentials(name.to_owned())).await?;
    }
}

async fn refuse_unknown(call: &Call) -> Status {
    record_refusal(call, "");
    let delay = call.api.node.admission.login_limits.throttle.lane(call.client.connection.address.ip(), None).fail();
    tokio::time::sleep(delay).await;
    of(Error::AuthFailed)
}

/// `name` is empty unless it is a user's, since people mistype passwords as names.
fn record_refusal(call: &Call, name: &str) {
    call.audit_login(name, Outcome::Denied);
    if let Some(suppressed) = call.api.node.admission.login_limits.log.admit(clock::now()) {
        let (source, keyspace) = (call.client.connection.address, &call.api.name);
        tracing::warn!(%source, port = Port::Etcd.name(), keyspace, user = %stdx::escape(name), suppressed, "login refused");
    }
}
