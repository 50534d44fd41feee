//! Logging in, entering a namespace, and following changes of the user.

use crate::consistency::Position;
use crate::context::{Context, Gateway};
use crate::redis::action::{Action, Outcome};
use crate::redis::audit::record_namespace_refusal;
use crate::redis::auth::{Login, LoginAttempt, NO_AUTH, Review, Verdict};
use crate::redis::commands::{ClientTracking, SyncHandshake};
use crate::redis::connection::ConnectionState;
use access::{ClientCertificate, Identity};
use cluster::{Layout, NamespaceId};
use command::{Args, Command, Reply};
use std::sync::Arc;

impl ConnectionState {
    /// Records the client's certificate before its first command, and logs it in if the certificate names a user.
    pub fn present_certificate(&mut self, certificate: Arc<ClientCertificate>, cx: Context<'_>) {
        self.who.profile.certificate = Some(certificate);
        self.follow_map(cx.table);
        // A refusal is reported to the first command that needs a login.
        let _ = self.renew_login(false, cx);
    }

    /// Runs the command of an attempt.
    pub fn finish_login(&mut self, attempt: LoginAttempt, verdict: Verdict, cx: Context<'_>) -> Outcome {
        self.verdict = Some(Box::new(verdict));
        let outcome = self.command(attempt.words, cx);
        self.verdict = None;
        outcome
    }

    /// As `command`, for a caller without a clock or threads. A login is checked at once, by SHA-256 and `nopass` only.
    pub fn command_with_plain_login(&mut self, args: Args, cx: Context<'_>) -> Outcome {
        match self.command(args, cx) {
            Outcome { action: Action::Authenticate(attempt), .. } => {
                let checked = cx.gateway.users.get().check_password(&attempt.user, &attempt.secret);
                self.finish_login(*attempt, checked.map_or(Verdict::Refused, Verdict::Accepted), cx)
            }
            outcome => outcome,
        }
    }

    /// Logs in a new connection whose client the admin API has authenticated.
    ///
    /// # Errors
    /// The reply that `AUTH` would get.
    pub fn log_in_over_http(&mut self, identity: Identity, namespace: &str, cx: Context<'_>) -> Result<(), Reply> {
        self.who.is_over_http = true;
        self.follow_map(cx.table);
        self.accept_login(Login::over_http(identity, cx)?, Some(namespace), cx)
    }

    /// Logs in according to the verdict. `name` is `USER` or `NAMESPACE/USER`.
    ///
    /// # Errors
    /// The reply to send instead.
    pub(super) fn authenticate(&mut self, name: &[u8], cx: Context<'_>) -> Result<(), Reply> {
        let verdict = self.verdict.take().map(|verdict| *verdict);
        let (login, namespace) = self.who.apply_verdict(verdict, name, self.multi.is_open(), cx)?;
        self.accept_login(login, namespace.as_deref(), cx)
    }

    /// Installs a login, in the namespace that it leads to.
    fn accept_login(&mut self, login: Login, namespace: Option<&str>, cx: Context<'_>) -> Result<(), Reply> {
        let destination = self.who.namespace.destination(&login.user, namespace, cx);
        let destination =
            destination.inspect_err(|_| record_namespace_refusal(&self.who, &login.identity, namespace, cx))?;
        let before = self.who.login.take();
        self.who.namespace.is_site_named = namespace.is_some_and(|name| name.contains('@'));
        self.enter(destination, cx);
        self.who.log_in(login, true, cx.gateway);
        self.close |= before.is_some_and(|before| self.who.inherits_pushes(&before, &self.subscriptions, cx));
        self.tenancy.is_current = false;
        self.tenancy.open_account(&self.who, cx).inspect_err(|_| self.close = true)
    }

    /// Looks up the connection's user again. The connection is closed if its identity has ended or has lost the namespace.
    /// A client that has not logged in gets the user of its certificate or else the default user, in the namespace that a
    /// login as that user leads to.
    pub(super) fn renew_login(&mut self, needs_login: bool, cx: Context<'_>) -> Result<(), Reply> {
        let Some((login, was_granted)) = self.who.look_up_login(cx) else {
            self.close = true;
            return Err(NO_AUTH);
        };
        self.tenancy.is_current = false;
        if was_granted {
            self.who.log_in(login, true, cx.gateway);
            return Ok(());
        }
        let destination =
            if login.is_valid { self.who.namespace.destination(&login.user, None, cx) } else { Err(NO_AUTH) };
        self.enter(*destination.as_ref().unwrap_or(&self.who.namespace.port.namespace()), cx);
        self.who.log_in(login, destination.is_ok(), cx.gateway);
        destination.map(drop).or_else(|refusal| if needs_login { Err(refusal) } else { Ok(()) })
    }

    /// Moves the connection into a namespace. The watches, subscriptions, tracking and monitoring in the previous one
    /// end.
    pub(in crate::redis) fn enter(&mut self, namespace: NamespaceId, cx: Context<'_>) {
        if namespace != self.who.namespace.id {
            assert!(self.has_nothing_in_flight(), "no reply of one namespace arrives in another");
            self.stop_pushes(cx.gateway);
            self.multi.watching = None;
            (self.subscriptions, self.tracking) = Default::default();
            (self.who.profile.redirect, self.who.profile.broadcasts) = (None, false);
            self.reads.position = Position::default();
            self.who.namespace.switch_to(namespace);
        }
        self.follow_map(cx.table);
        if self.who.namespace.layout == Layout::Sharded {
            self.who.profile.db = 0;
        } else {
            self.who.profile.readonly = false;
        }
        // Earlier commands of this batch belong to the previous namespace.
        self.end_batch(cx.now, cx.wall, cx.gateway);
        self.flush_stats(cx.gateway);
        self.who.namespace.open_state(cx);
        cx.gateway.clients.get(self.who.id.client).iter().for_each(|me| me.set_namespace(namespace));
    }

    /// `RESET`: restores the state of a new connection, except for the library name and version.
    pub(super) fn reset(&mut self, command: &Command, cx: Context<'_>) -> Action {
        // Subscriptions end at the reply's position in the output.
        self.deferred.push(None, command.clone(), self.who.namespace.id);
        self.multi.queue = None;
        self.replies.reset();
        self.who.reset();
        self.reads.reset();
        self.tracking = ClientTracking::default();
        self.sync_handshake = SyncHandshake::default();
        self.unwatch_all(Reply::Simple("RESET".into()), cx)
    }

    /// Whether the client must log in before it may run other commands. Also valid before its first command.
    #[inline]
    #[must_use]
    pub fn is_unauthenticated(&self, gateway: &Gateway) -> bool {
        self.who.is_unauthenticated(gateway)
    }

    /// Whether the users have changed since this connection's were looked up.
    #[inline]
    #[must_use]
    pub fn needs_review(&self, gateway: &Gateway) -> bool {
        self.who.login.as_ref().is_some_and(|login| login.granted && login.seen != gateway.users.version())
    }

    /// Looks up the connection's user again, and checks what it is doing without a new command.
    pub fn review_access(&mut self, cx: Context<'_>) -> Review {
        if self.renew_login(false, cx).is_err() || self.who.monitors_without_permission(cx) {
            return Review::Close;
        }
        let Some(blocked) = self.in_flight.blocked.as_deref().filter(|blocked| blocked.denial.is_none()) else {
            return Review::Keep;
        };
        let denial = self.who.check_permissions(&blocked.command, self.multi.is_open(), cx).err();
        let review = if denial.is_some() { Review::Unblock } else { Review::Keep };
        if let Some(blocked) = &mut self.in_flight.blocked {
            blocked.denial = denial;
        }
        review
    }

    /// Whether the client may still receive its export. Users can change while one runs, and its namespace can be deleted.
    pub fn may_continue_export(&mut self, cx: Context<'_>) -> bool {
        let words: &[&str] = if self.sync_handshake.is_psync { &["psync", "?", "-1"] } else { &["sync"] };
        let sync = || Command::parse(words.iter().copied().map(bytes::Bytes::from).collect());
        self.follow_map(cx.table);
        !self.who.namespace.is_deleted
            && (!self.needs_review(cx.gateway) || sync().is_ok_and(|sync| self.admit(&sync, cx).is_ok()))
    }
}
