//! A connection's identity: logging in, and following changes of its user.
//!
//! The gateway does not check secrets, because that may take a slow hash, a delay or a network request. `AUTH` and `HELLO`
//! first yield [`Action::Authenticate`], and run once the server has passed the verdict to `finish_login`.

use crate::action::{Action, Outcome};
use crate::commands::login_words;
use crate::connection::ConnectionState;
use crate::context::{Context, Gateway};
use access::{ClientCertificate, DEFAULT_USER, Identity, Proof, User};
use bytes::Bytes;
use command::{Args, Command, Consistency, Reply};
use std::sync::Arc;

pub(super) const NO_AUTH: Reply = Reply::error("NOAUTH Authentication required.");
const WRONG_PASSWORD: Reply = Reply::error("WRONGPASS invalid username-password pair or user is disabled.");

/// The user of a connection.
#[derive(Clone, Debug)]
pub struct Login {
    pub(super) identity: Arc<Identity>,
    /// The user with its roles.
    pub(super) user: Arc<User>,
    /// What the user may do in the connection's namespace.
    pub(super) rules: Arc<User>,
    /// The version of the user list that `user` was read from.
    pub(super) seen: u64,
    /// Whether the client has authenticated, or needed no password when it was first looked up.
    authenticated: bool,
    /// Whether the client may act as the user.
    pub(super) is_valid: bool,
    /// Whether the user is granted the namespace that the connection is in.
    pub(super) granted: bool,
    /// Whether every command is allowed, so that none has to be checked.
    pub(super) unchecked: bool,
}

/// An `AUTH` or `HELLO` whose credentials have to be checked.
pub struct LoginAttempt {
    /// The user's name, without a namespace.
    pub user: Bytes,
    /// The password, API token or JWT.
    pub secret: Bytes,
    /// The identity of the connection's certificate, if the command only chooses a namespace for it. Nothing is to be checked.
    pub certified: Option<Identity>,
    words: Args,
}

impl std::fmt::Debug for LoginAttempt {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LoginAttempt").finish_non_exhaustive()
    }
}

/// The result of checking a [`LoginAttempt`].
#[derive(Debug)]
pub enum Verdict {
    /// The credentials are this identity's.
    Accepted(Identity),
    /// The credentials are wrong.
    Refused,
    /// They could not be checked. The client gets this reply.
    Failed(Reply),
}

/// Splits `NAMESPACE/USER`. A user whose own name contains a slash takes precedence.
fn split_name<'a>(name: &'a [u8], gateway: &Gateway) -> (Option<&'a [u8]>, &'a [u8]) {
    match name.iter().position(|byte| *byte == b'/').filter(|_| gateway.users.get().get(name).is_none()) {
        Some(slash) => (Some(&name[..slash]), &name[slash + 1..]),
        None => (None, name),
    }
}

impl ConnectionState {
    /// Records the client's certificate before its first command, and logs it in if the certificate names a user.
    pub fn present_certificate(&mut self, certificate: Arc<ClientCertificate>, cx: Context<'_>) {
        self.profile.certificate = Some(certificate);
        self.follow_map(cx.table);
        // A refusal is reported to the first command that needs a login.
        let _ = self.renew_login(false, cx);
    }

    /// The credentials in a command, if it logs in and they were not checked yet.
    pub(crate) fn login_attempt(&self, command: &Command, cx: Context<'_>) -> Option<Box<LoginAttempt>> {
        if self.verdict.is_some() || self.queue.is_some() {
            return None;
        }
        let (name, secret) = login_words(command, cx.gateway)?;
        let (namespace, user) = split_name(name, cx.gateway);
        let keeps = |identity: &&Arc<Identity>| {
            matches!(identity.proof, Proof::Certificate { .. }) && (user == DEFAULT_USER || identity.name == user)
        };
        let only_chooses_namespace = namespace.is_some() && secret.is_empty();
        let certified =
            self.identity().filter(|_| only_chooses_namespace).filter(keeps).map(|own| Identity::clone(own));
        let user = Bytes::copy_from_slice(user);
        Some(Box::new(LoginAttempt { user, secret: secret.clone(), certified, words: command.args.clone() }))
    }

    /// Runs the command of an attempt.
    pub fn finish_login(&mut self, attempt: LoginAttempt, verdict: Verdict, cx: Context<'_>) -> Outcome {
        self.verdict = Some(Box::new(verdict));
        let outcome = self.command(attempt.words, cx);
        self.verdict = None;
        outcome
    }

    /// As `command`, for a caller without a clock or threads. It checks a login at once, by SHA-256 and `nopass` only.
    pub fn command_with_plain_login(&mut self, args: Args, cx: Context<'_>) -> Outcome {
        match self.command(args, cx) {
            Outcome { action: Action::Authenticate(attempt), .. } => {
                let checked = cx.gateway.users.get().check_password(&attempt.user, &attempt.secret);
                self.finish_login(*attempt, checked.map_or(Verdict::Refused, Verdict::Accepted), cx)
            }
            outcome => outcome,
        }
    }

    /// Logs in according to the verdict. `name` is `USER` or `NAMESPACE/USER`.
    ///
    /// # Errors
    /// The reply to send instead.
    pub(crate) fn authenticate(&mut self, name: &[u8], cx: Context<'_>) -> Result<(), Reply> {
        let users = cx.gateway.users.get();
        let accepted = match self.verdict.take().map(|verdict| *verdict) {
            Some(Verdict::Accepted(identity)) => users.resolve(&identity, cx.wall).map(|user| (identity, user)),
            Some(Verdict::Failed(reply)) => return Err(reply),
            Some(Verdict::Refused) | None => None,
        };
        let Some((identity, user)) = accepted else {
            let shown = if access::looks_like_token(name) { b"(redacted)".as_slice() } else { name };
            self.log_denial("auth", self.queue.is_some(), b"AUTH", shown, cx);
            return Err(WRONG_PASSWORD);
        };
        let namespace = split_name(name, cx.gateway).0.map(String::from_utf8_lossy);
        self.accept_login(identity, (user, users.version()), namespace.as_deref(), cx)
    }

    /// Logs in a new connection whose client the admin API has authenticated.
    ///
    /// # Errors
    /// The reply that `AUTH` would get.
    pub fn log_in_over_http(&mut self, identity: Identity, namespace: &str, cx: Context<'_>) -> Result<(), Reply> {
        self.is_over_http = true;
        self.follow_map(cx.table);
        let users = cx.gateway.users.get();
        let user = users.resolve(&identity, cx.wall);
        let user = user.filter(|user| identity.proof != Proof::Anonymous || cx.gateway.is_open(user)).ok_or(NO_AUTH)?;
        self.accept_login(identity, (user, users.version()), Some(namespace), cx)
    }

    /// Becomes a user, as read from the given version of the users, in the namespace that its login leads to.
    fn accept_login(
        &mut self,
        identity: Identity,
        (user, version): (Arc<User>, u64),
        namespace: Option<&str>,
        cx: Context<'_>,
    ) -> Result<(), Reply> {
        let destination = self.destination(&user, namespace, cx);
        let destination = destination.inspect_err(|_| self.audit_namespace_refusal(&identity, namespace, cx))?;
        let before = self.login.take();
        self.is_site_named = namespace.is_some_and(|name| name.contains('@'));
        self.enter(destination, cx);
        self.log_in(Login::new(Arc::new(identity), user, version, true, cx.gateway), true, cx.gateway);
        self.close |= before.is_some_and(|before| self.inherits_pushes(&before, cx));
        self.open_account(cx)
    }

    /// Looks up the connection's user again. The connection is closed if its identity has ended or has lost the namespace.
    /// A client that has not logged in gets the user of its certificate or else the default user, in the namespace that a
    /// login as that user leads to.
    pub(super) fn renew_login(&mut self, needs_login: bool, cx: Context<'_>) -> Result<(), Reply> {
        let (gateway, users) = (cx.gateway, cx.gateway.users.get());
        let before = self.login.take();
        let certificate = self.profile.certificate.as_ref();
        let certified = certificate.filter(|_| before.is_none()).and_then(|c| users.check_certificate(c, cx.wall).ok());
        let is_certified = certified.is_some();
        let first = || Arc::new(certified.unwrap_or(Identity::anonymous()));
        let identity = before.as_ref().map_or_else(first, |login| login.identity.clone());
        let was_granted = before.as_ref().is_some_and(|login| login.granted);
        let Some(user) = gateway.current_user(&users, &identity, cx.wall).filter(|user| {
            before.as_ref().is_none_or(|login| login.user.created == user.created)
                && (!was_granted || user.may_use(&self.namespace_state.name))
                && certificate.is_none_or(|certificate| !users.is_revoked(&certificate.serial))
        }) else {
            self.close = true;
            return Err(NO_AUTH);
        };
        let authenticated = before.map_or_else(|| is_certified || gateway.is_open(&user), |login| login.authenticated);
        let login = Login::new(identity, user, users.version(), authenticated, gateway);
        if was_granted {
            self.log_in(login, true, gateway);
            return Ok(());
        }
        let destination = if login.is_valid { self.destination(&login.user, None, cx) } else { Err(NO_AUTH) };
        self.enter(*destination.as_ref().unwrap_or(&self.port.namespace()), cx);
        self.log_in(login, destination.is_ok(), gateway);
        destination.map(drop).or_else(|refusal| if needs_login { Err(refusal) } else { Ok(()) })
    }

    /// Installs a login, once the connection is in its namespace.
    fn log_in(&mut self, login: Login, granted: bool, gateway: &Gateway) {
        let user = &login.user;
        let rules = user.within(&self.namespace_state.name);
        let may_administer = user.is_admin() || !gateway.process.auth_required;
        let unchecked = may_administer && rules.is_unrestricted() && user.is_unrestricted_everywhere();
        (self.profile.user, self.profile.identity) = (Some(user.clone()), Some(login.identity.clone()));
        (self.profile_changed, self.tenancy.is_current) = (true, false);
        self.login = Some(Login { rules, granted, unchecked, ..login });
    }

    /// Who the client is, if it may run commands.
    #[must_use]
    pub fn identity(&self) -> Option<&Arc<Identity>> {
        self.login.as_ref().filter(|login| login.is_valid).map(|login| &login.identity)
    }

    /// Whether the client's user is limited to some namespaces.
    pub(crate) fn is_tenant(&self) -> bool {
        self.login.as_ref().is_some_and(|login| login.user.is_tenant())
    }

    /// The default consistency level of the client's user.
    pub(crate) fn user_consistency(&self) -> Option<Consistency> {
        self.login.as_ref()?.user.consistency()
    }

    /// Whether the client has logged in, or needs no password.
    pub(crate) fn is_authenticated(&self) -> bool {
        self.login.as_ref().is_some_and(|login| login.is_valid)
    }

    /// Whether the client must log in before it may run other commands. Also valid before its first command.
    #[must_use]
    pub fn is_unauthenticated(&self, gateway: &Gateway) -> bool {
        self.login.as_ref().map_or_else(|| !gateway.admits_anonymous(), |login| !login.is_valid)
    }

    /// The name of the client's user.
    pub(crate) fn user(&self) -> &[u8] {
        self.login.as_ref().map_or(DEFAULT_USER, |login| &login.user.name)
    }
}

impl Login {
    /// A login that is granted no namespace yet.
    fn new(identity: Arc<Identity>, user: Arc<User>, seen: u64, authenticated: bool, gateway: &Gateway) -> Login {
        let is_valid = authenticated || gateway.is_open(&user);
        Login { identity, rules: user.clone(), user, seen, authenticated, is_valid, granted: false, unchecked: false }
    }
}
