//! Checking a connection's commands against its user's permissions.

use super::log::Entry;
use super::login::{Login, NO_AUTH};
use crate::context::Context;
use crate::redis::requester::Requester;
use crate::redis::settings::{SHARED, enables_eviction};
use crate::redis::tenant::Tenancy;
use access::{DEFAULT_USER, Denied, OIDC_PREFIX, ROOT_USER};
use bytes::Bytes;
use cluster::{Principal, Work};
use command::{Command, Reply, Trait};

const NEEDS_ADMIN: Reply = Reply::error(
    "NOPERM granting roles, adding API tokens or Argon2id hashes, and changing a user that has roles need the right 'admin'",
);
const RESERVED_NAME: Reply = Reply::error("ERR the name 'root' and names that begin with 'oidc:' are reserved");

/// What a command reads or changes.
enum Reach {
    Namespace,
    /// The node's settings or statistics, which all namespaces share.
    Node,
    Users,
}

fn reach(command: &Command) -> Reach {
    let settings = || command.args[2..].iter().step_by(2);
    let is = |name: &Bytes, known: &str| name.eq_ignore_ascii_case(known.as_bytes());
    let configures = command.spec.has(Trait::Configures);
    match command.spec {
        spec if spec.has(Trait::ManagesUsers) => Reach::Users,
        _ if configures && settings().any(|name| is(name, "requirepass")) => Reach::Users,
        _ if configures && settings().all(|name| SHARED.iter().any(|own| is(name, own))) => Reach::Namespace,
        spec if spec.has(Trait::NodeWide) => Reach::Node,
        _ => Reach::Namespace,
    }
}

impl Login {
    fn check(&self, command: &Command, auth_required: bool) -> Result<(), Denied> {
        let (spec, words) = (command.spec, &command.args[..]);
        match reach(command) {
            Reach::Namespace => self.rules.check(spec, words),
            Reach::Node => self.user.check_cluster_wide(spec, words),
            Reach::Users if self.user.is_admin() => Ok(()),
            Reach::Users if auth_required => Err(Denied::Command),
            Reach::Users => self.user.check_own_cluster_wide(spec, words),
        }
    }

    /// The reply to a command that is denied.
    fn refusal(&self, denied: Denied, command: &Command) -> Reply {
        let code = if matches!(denied, Denied::Sort(_)) { "ERR" } else { "NOPERM" };
        Reply::Error(format!("{code} {}", denied.explain(&self.user, command.spec)).into())
    }
}

impl Requester {
    /// As `permit`, with the reply to a denial.
    pub(crate) fn check_permissions(&self, command: &Command, in_multi: bool, cx: Context<'_>) -> Result<(), Reply> {
        let Some(login) = &self.login else { return Err(NO_AUTH) };
        self.permit(command, in_multi, cx).map_err(|denied| login.refusal(denied, command))
    }

    /// Checks a command against the user's permissions, and records a denial in the ACL log.
    ///
    /// # Errors
    /// The part of the command that is denied.
    pub(crate) fn permit(&self, command: &Command, in_multi: bool, cx: Context<'_>) -> Result<(), Denied> {
        let Some(login) = &self.login else { return Err(Denied::Command) };
        login.check(command, cx.gateway.process.auth_required).inspect_err(|denied| {
            let (reason, object) = match denied {
                Denied::Command => ("command", command.spec.name.as_bytes()),
                Denied::Key(at) => ("key", command.args[*at].as_ref()),
                Denied::Sort(_) => ("key", command.args[1].as_ref()),
                Denied::AllKeys => ("key", b"*".as_slice()),
                Denied::Channel(at) => ("channel", command.args[*at].as_ref()),
            };
            self.log_denial(reason, in_multi, object, &login.user.name, cx);
        })
    }

    /// Checks the arguments of a permitted `ACL SETUSER` or `ACL DELUSER`. A caller that is no admin keeps to what Redis has.
    ///
    /// # Errors
    /// The reply to send instead.
    pub(crate) fn permit_user_change(&self, command: &Command, cx: Context<'_>) -> Result<(), Reply> {
        let Some(login) = &self.login else { return Err(NO_AUTH) };
        let users = cx.gateway.users.get();
        let is_set = command.spec.name == "acl|setuser";
        let (names, rules) = command.args[2..].split_at(if is_set { 1 } else { command.args.len() - 2 });
        if is_set {
            access::check_user_name(&names[0]).map_err(|refused| Reply::Error(refused.to_string().into()))?;
            let is_reserved = names[0] == ROOT_USER || names[0].starts_with(OIDC_PREFIX);
            if cx.gateway.process.auth_required && is_reserved && users.get(&names[0]).is_none() {
                return Err(RESERVED_NAME);
            }
        }
        let is_admin = login.user.is_admin() || (login.unchecked && login.user.name == DEFAULT_USER);
        let has_roles = |name: &Bytes| users.get(name).is_some_and(|user| user.has_roles());
        if !is_admin && (names.iter().any(has_roles) || rules.iter().any(|rule| access::is_identity_rule(rule))) {
            self.log_denial("command", false, command.spec.name.as_bytes(), &login.user.name, cx);
            return Err(NEEDS_ADMIN);
        }
        Ok(())
    }

    /// Checks the arguments of a permitted `CONFIG SET`. A tenant's admin can create users, so a locked hold binds all that it could manage.
    ///
    /// # Errors
    /// The reply to send instead.
    pub(crate) fn permit_settings(&self, command: &Command, cx: Context<'_>) -> Result<(), Reply> {
        let Some(login) = &self.login else { return Err(NO_AUTH) };
        let Some((id, _)) = cx.table.map.privacy.locked_hold(&self.namespace.state.name) else { return Ok(()) };
        let is_tenants = login.user.owner().is_some() || login.user.tenant().is_some();
        if !enables_eviction(&command.args[2..]) || !is_tenants || login.user.is_admin() {
            return Ok(());
        }
        self.log_denial("command", false, command.spec.name.as_bytes(), &login.user.name, cx);
        let why =
            format!("NOPERM a tenant cannot set a memory limit or an evicting policy under the locked legal hold {id}");
        Err(Reply::Error(why.into()))
    }

    pub(super) fn log_denial(&self, reason: &'static str, in_multi: bool, object: &[u8], user: &[u8], cx: Context<'_>) {
        let context = if in_multi { "multi" } else { "toplevel" };
        let client = cx.gateway.clients.get(self.id.client).map_or_else(String::new, |client| client.line(cx.now));
        let entry = Entry::new(reason, context, object, user, client, cx.wall);
        self.namespace.state.access_log.add(entry, cx.gateway.settings.access_log_len());
    }

    /// The principal of a request. Only scripts need the user's ACL: the gateway cannot see the commands that they run.
    /// In a shared namespace, the shard also needs the user's name for fair shares.
    #[inline]
    pub(crate) fn principal(&self, work: &Work, tenancy: &Tenancy) -> Principal {
        match &self.login {
            Some(login) if (!login.rules.is_unrestricted() || tenancy.shares_namespace()) && work.has_script() => {
                Principal::User(login.rules.clone())
            }
            _ => Principal::Client,
        }
    }
}
