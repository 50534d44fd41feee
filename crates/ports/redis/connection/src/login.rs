//! A connection's logins, and what a change of the users does to it. No command runs while credentials are being checked.

use super::wait::Wait;
use super::{Connection, Effect, Shell};
use access::{ClientCertificate, Identity};
use cluster::Unblock;
use command::Reply;
use gateway::{Context, LoginAttempt, Review, Verdict};
use std::sync::Arc;

impl<S: Shell> Connection<S> {
    /// Logs in with the client's certificate, if it names a user.
    pub fn present_certificate(&mut self, certificate: Arc<ClientCertificate>) {
        let (now, wall) = self.refresh();
        self.state
            .present_certificate(certificate, Context { gateway: self.shell.gateway(), table: &self.table, now, wall });
        self.publish_profile();
    }

    /// Acts as a user that has logged in on the HTTP port.
    ///
    /// # Errors
    /// The reply that refuses the namespace.
    pub fn log_in_over_http(&mut self, identity: Identity, namespace: &str) -> Result<(), Reply> {
        let (now, wall) = self.refresh();
        let cx = Context { gateway: self.shell.gateway(), table: &self.table, now, wall };
        self.state.log_in_over_http(identity, namespace, cx)?;
        self.publish_profile();
        Ok(())
    }

    pub(super) fn begin_login(&mut self, attempt: Box<LoginAttempt>) {
        let (user, secret) = (attempt.user.clone(), attempt.secret.clone());
        self.effects.push(Effect::Authenticate { user, secret, certified: attempt.certified.clone() });
        self.begin_wait(Wait::Login(attempt));
    }

    pub(super) fn finish_login(&mut self, verdict: Verdict) {
        let Wait::Login(attempt) = std::mem::take(&mut self.wait) else {
            unreachable!("only its verdict ends a login")
        };
        if self.is_closing() {
            return;
        }
        let (now, wall) = self.refresh();
        let cx = Context { gateway: self.shell.gateway(), table: &self.table, now, wall };
        let outcome = self.state.finish_login(*attempt, verdict, cx);
        self.carry_out(outcome, None, now, wall);
        self.end_batch(wall);
        self.shell.submit();
    }

    pub(super) fn review_access(&mut self) {
        let (now, wall) = self.refresh();
        match self.state.review_access(Context { gateway: self.shell.gateway(), table: &self.table, now, wall }) {
            Review::Keep => {}
            Review::Unblock => self.end_blocking(None, Unblock::Error),
            Review::Close => self.close_after_replies(),
        }
    }

    pub(super) fn close_after_replies(&mut self) {
        self.begin_closing();
        self.end_blocking(None, Unblock::Forced);
        self.state.close_pushes(self.shell.gateway());
    }
}
