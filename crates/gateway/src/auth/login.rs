//! Who a connection is.

use super::log::Entry;
use crate::context::{Context, Gateway};
use crate::session::Session;
use access::{DEFAULT_USER, Denied, User};
use command::{Command, Flag, Group, Reply, Work};
use std::sync::Arc;

/// The user of a connection.
#[derive(Clone, Debug)]
pub struct Login {
    user: Arc<User>,
    /// The version of the users that `user` is from.
    seen: u64,
    /// Whether the client has proven it, or did not have to when it came.
    proven: bool,
}

const NO_AUTH: Reply = Reply::error("NOAUTH Authentication required.");

impl Login {
    /// Whether the client is somebody: it may do what the user may.
    fn is_valid(&self) -> bool {
        self.proven || self.user.is_open()
    }
}

impl Session {
    /// Whether the client may run a command. That costs a load where the user may everything.
    ///
    /// # Errors
    /// The reply to send instead.
    pub(crate) fn admit(&mut self, command: &Command, cx: Context<'_>) -> Result<(), Reply> {
        if self.login.as_ref().is_none_or(|login| login.seen != cx.gateway.users.version()) {
            self.renew_login(cx)?;
        }
        let Some(login) = &self.login else { return Err(NO_AUTH) };
        if !login.is_valid() && !command.spec.flags.has(Flag::NoAuth) {
            return Err(NO_AUTH);
        }
        if login.user.is_unrestricted() {
            return Ok(());
        }
        self.permit(command, self.queue.is_some(), cx).map_err(|denied| {
            let code = if matches!(denied, Denied::Sort(_)) { "ERR" } else { "NOPERM" };
            Reply::Error(format!("{code} {}", denied.explain(&login.user, command.spec)).into())
        })
    }

    /// The connection's user is looked up again. One that is gone takes its connections with it.
    fn renew_login(&mut self, cx: Context<'_>) -> Result<(), Reply> {
        let users = cx.gateway.users.get();
        let before = self.login.take();
        let name = before.as_ref().map_or(DEFAULT_USER, |login| &login.user.name);
        let is_same = |user: &&Arc<User>| before.as_ref().is_none_or(|login| login.user.created == user.created);
        let Some(user) = users.get(name).filter(is_same) else {
            self.close = true;
            return Err(NO_AUTH);
        };
        let proven = before.as_ref().map_or_else(|| user.is_open(), |login| login.proven);
        self.log_in(user, users.version(), proven);
        Ok(())
    }

    fn log_in(&mut self, user: &Arc<User>, seen: u64, proven: bool) {
        self.profile.user = Some(user.clone());
        self.profile_changed = true;
        self.login = Some(Login { user: user.clone(), seen, proven });
    }

    /// Whether the user's rules allow a command; what they deny is logged.
    ///
    /// # Errors
    /// What is denied.
    pub(crate) fn permit(&self, command: &Command, in_multi: bool, cx: Context<'_>) -> Result<(), Denied> {
        let Some(login) = &self.login else { return Err(Denied::Command) };
        login.user.check(command.spec, &command.args).inspect_err(|denied| {
            let (reason, object) = match denied {
                Denied::Command => ("command", command.spec.name.as_bytes()),
                Denied::Key(at) => ("key", command.args[*at].as_ref()),
                Denied::Sort(_) => ("key", command.args[1].as_ref()),
                Denied::Channel(at) => ("channel", command.args[*at].as_ref()),
            };
            self.note(reason, in_multi, object, &login.user.name, cx);
        })
    }

    fn note(&self, reason: &'static str, in_multi: bool, object: &[u8], user: &[u8], cx: Context<'_>) {
        let context = if in_multi { "multi" } else { "toplevel" };
        let client = cx.gateway.clients.get(self.id.client).map_or_else(String::new, |client| client.line(cx.now));
        let entry = Entry::new(reason, context, object, user, client, cx.wall);
        cx.gateway.access_log.add(entry, cx.gateway.settings.access_log_len());
    }

    /// The client says who it is.
    ///
    /// # Errors
    /// The reply to send instead.
    pub(crate) fn authenticate(&mut self, name: &[u8], password: &[u8], cx: Context<'_>) -> Result<(), Reply> {
        let users = cx.gateway.users.get();
        let Some(user) = users.get(name).filter(|user| user.admits(password)) else {
            self.note("auth", self.queue.is_some(), b"AUTH", name, cx);
            return Err(Reply::error("WRONGPASS invalid username-password pair or user is disabled."));
        };
        self.log_in(user, users.version(), true);
        Ok(())
    }

    /// Whether the client is somebody.
    pub(crate) fn is_authenticated(&self) -> bool {
        self.login.as_ref().is_some_and(Login::is_valid)
    }

    /// Whether the client has yet to say who it is before it may do anything else.
    #[must_use]
    pub fn is_stranger(&self, gateway: &Gateway) -> bool {
        self.login.as_ref().map_or_else(|| !gateway.users.are_open(), |login| !login.is_valid())
    }

    /// Who the client is.
    pub(crate) fn user(&self) -> &[u8] {
        self.login.as_ref().map_or(DEFAULT_USER, |login| &login.user.name)
    }

    /// Whose permissions are to go with a request: scripts run commands that are not known here.
    pub(crate) fn acts_as(&self, work: &Work) -> Option<Arc<User>> {
        let login = self.login.as_ref().filter(|login| !login.user.is_unrestricted())?;
        let is_script = |command: &Command| command.spec.group == Group::Scripting;
        let has_script = match work {
            Work::Single(command) | Work::Blocking { command, .. } | Work::Everywhere { command, .. } => {
                is_script(command)
            }
            Work::Transaction { commands, .. } => commands.iter().any(is_script),
            _ => false,
        };
        has_script.then(|| login.user.clone())
    }
}
