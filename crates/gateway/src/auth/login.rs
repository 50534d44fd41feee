//! Authenticating a connection, and checking its commands against its user's ACL.

use super::log::Entry;
use crate::connection::ConnectionState;
use crate::context::{Context, Gateway};
use crate::namespaces::DELETED;
use crate::settings::SHARED;
use access::{DEFAULT_USER, Denied, User};
use cluster::Principal;
use cluster::Work;
use command::{Command, Consistency, Flag, Group, Reply};
use std::sync::Arc;

/// The user of a connection.
#[derive(Clone, Debug)]
pub struct Login {
    user: Arc<User>,
    /// The version of the user list that `user` was read from.
    seen: u64,
    /// Whether the client has authenticated, or needed no password when it was first looked up.
    authenticated: bool,
    /// Whether the user is granted the namespace that the connection is in.
    granted: bool,
}

const NO_AUTH: Reply = Reply::error("NOAUTH Authentication required.");

impl Login {
    /// Whether the client may act as the user.
    fn is_valid(&self) -> bool {
        self.authenticated || self.user.is_open()
    }
}

impl ConnectionState {
    /// Checks that the client may run a command. Unrestricted users cost one atomic load.
    ///
    /// # Errors
    /// The reply to send instead.
    pub(crate) fn admit(&mut self, command: &Command, cx: Context<'_>) -> Result<(), Reply> {
        let needs_login = !command.spec.flags.has(Flag::NoAuth);
        if self.login.as_ref().is_none_or(|login| login.seen != cx.gateway.users.version() || !login.granted) {
            self.renew_login(needs_login, cx)?;
        }
        let Some(login) = &self.login else { return Err(NO_AUTH) };
        if needs_login && !login.is_valid() {
            return Err(NO_AUTH);
        }
        if needs_login && self.is_deleted {
            return Err(DELETED);
        }
        if login.user.is_unrestricted() && !login.user.is_tenant() {
            return Ok(());
        }
        self.permit(command, self.queue.is_some(), cx).map_err(|denied| {
            let code = if matches!(denied, Denied::Sort(_)) { "ERR" } else { "NOPERM" };
            Reply::Error(format!("{code} {}", denied.explain(&login.user, command.spec)).into())
        })
    }

    /// Looks up the connection's user again. The connection is closed if the user was deleted or has lost the
    /// namespace. A client that has not logged in gets the default user, in the namespace that a login as that user
    /// leads to.
    fn renew_login(&mut self, needs_login: bool, cx: Context<'_>) -> Result<(), Reply> {
        let users = cx.gateway.users.get();
        let before = self.login.take();
        let name = before.as_ref().map_or(DEFAULT_USER, |login| &login.user.name);
        let was_granted = before.as_ref().is_some_and(|login| login.granted);
        let is_same = |user: &&Arc<User>| before.as_ref().is_none_or(|login| login.user.created == user.created);
        let Some(user) =
            users.get(name).filter(is_same).filter(|user| !was_granted || user.may_use(&self.namespace_state.name))
        else {
            self.close = true;
            return Err(NO_AUTH);
        };
        let authenticated = before.as_ref().map_or_else(|| user.is_open(), |login| login.authenticated);
        let mut login = Login { user: user.clone(), seen: users.version(), authenticated, granted: was_granted };
        let mut outcome = Ok(());
        if !was_granted {
            let destination = if login.is_valid() { self.destination(user, None, &cx.table.map) } else { Err(NO_AUTH) };
            self.enter(*destination.as_ref().unwrap_or(&self.port.namespace()), cx);
            login.granted = destination.is_ok();
            outcome = destination.map(drop).or_else(|refusal| if needs_login { Err(refusal) } else { Ok(()) });
        }
        self.log_in(login);
        outcome
    }

    fn log_in(&mut self, login: Login) {
        self.profile.user = Some(login.user.clone());
        self.profile_changed = true;
        self.login = Some(login);
    }

    /// Whether the client's user is limited to some namespaces.
    pub(crate) fn is_tenant(&self) -> bool {
        self.login.as_ref().is_some_and(|login| login.user.is_tenant())
    }

    /// The default consistency level of the client's user.
    pub(crate) fn user_consistency(&self) -> Option<Consistency> {
        self.login.as_ref()?.user.consistency()
    }

    /// Checks a command against the user's ACL, and records a denial in the ACL log.
    ///
    /// # Errors
    /// The part of the command that is denied.
    pub(crate) fn permit(&self, command: &Command, in_multi: bool, cx: Context<'_>) -> Result<(), Denied> {
        let Some(login) = &self.login else { return Err(Denied::Command) };
        let checked = if login.user.is_tenant() && spans_namespaces(command) {
            Err(Denied::Command)
        } else {
            login.user.check(command.spec, &command.args)
        };
        checked.inspect_err(|denied| {
            let (reason, object) = match denied {
                Denied::Command => ("command", command.spec.name.as_bytes()),
                Denied::Key(at) => ("key", command.args[*at].as_ref()),
                Denied::Sort(_) => ("key", command.args[1].as_ref()),
                Denied::Channel(at) => ("channel", command.args[*at].as_ref()),
            };
            self.log_denial(reason, in_multi, object, &login.user.name, cx);
        })
    }

    fn log_denial(&self, reason: &'static str, in_multi: bool, object: &[u8], user: &[u8], cx: Context<'_>) {
        let context = if in_multi { "multi" } else { "toplevel" };
        let client = cx.gateway.clients.get(self.id.client).map_or_else(String::new, |client| client.line(cx.now));
        let entry = Entry::new(reason, context, object, user, client, cx.wall);
        self.namespace_state.access_log.add(entry, cx.gateway.settings.access_log_len());
    }

    /// Logs in as `USER` or `NAMESPACE/USER`. A user whose own name contains a slash takes precedence.
    ///
    /// # Errors
    /// The reply to send instead.
    pub(crate) fn authenticate(&mut self, name: &[u8], password: &[u8], cx: Context<'_>) -> Result<(), Reply> {
        let users = cx.gateway.users.get();
        let (namespace, user) = match name.iter().position(|byte| *byte == b'/').filter(|_| users.get(name).is_none()) {
            Some(slash) => (Some(String::from_utf8_lossy(&name[..slash])), &name[slash + 1..]),
            None => (None, name),
        };
        let Some(user) = users.get(user).filter(|user| user.admits(password)) else {
            self.log_denial("auth", self.queue.is_some(), b"AUTH", name, cx);
            return Err(Reply::error("WRONGPASS invalid username-password pair or user is disabled."));
        };
        let destination = self.destination(user, namespace.as_deref(), &cx.table.map)?;
        self.enter(destination, cx);
        self.log_in(Login { user: user.clone(), seen: users.version(), authenticated: true, granted: true });
        Ok(())
    }

    /// Whether the client has logged in, or needs no password.
    pub(crate) fn is_authenticated(&self) -> bool {
        self.login.as_ref().is_some_and(Login::is_valid)
    }

    /// Whether the client must log in before it may run other commands. Also valid before its first command.
    #[must_use]
    pub fn is_unauthenticated(&self, gateway: &Gateway) -> bool {
        self.login.as_ref().map_or_else(|| !gateway.users.are_open(), |login| !login.is_valid())
    }

    /// The name of the client's user.
    pub(crate) fn user(&self) -> &[u8] {
        self.login.as_ref().map_or(DEFAULT_USER, |login| &login.user.name)
    }

    /// The principal of a request. Only scripts need the user's ACL: the gateway cannot see the commands that they run.
    pub(crate) fn principal(&self, work: &Work) -> Principal {
        let is_script = |command: &Command| command.spec.group == Group::Scripting;
        let has_script = || match work {
            Work::Single(command) | Work::Blocking { command, .. } | Work::Everywhere { command, .. } => {
                is_script(command)
            }
            Work::Transaction { commands, .. } => commands.iter().any(is_script),
            _ => false,
        };
        match &self.login {
            Some(login) if !login.user.is_unrestricted() && has_script() => Principal::User(login.user.clone()),
            _ => Principal::Client,
        }
    }
}

/// Whether a command reads or changes state that all namespaces share: users, and the node's settings and statistics.
fn spans_namespaces(command: &Command) -> bool {
    match command.spec.name {
        "acl|setuser" | "acl|deluser" | "acl|list" | "acl|users" | "acl|getuser" | "acl|dryrun" => true,
        "config|resetstat" | "config|rewrite" => true,
        "config|set" => !command.args[2..]
            .iter()
            .step_by(2)
            .all(|name| SHARED.iter().any(|own| name.eq_ignore_ascii_case(own.as_bytes()))),
        name => name.starts_with("latency|"),
    }
}
