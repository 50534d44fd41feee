//! A connection's logins, and what a change of the users does to it. No command runs while credentials are being checked.

use super::Connection;
use crate::login::{self, Credentials, LoginError, Port};
use cluster::Unblock;
use command::Reply;
use gateway::{Context, LoginAttempt, Review, Verdict};
use std::pin::Pin;
use std::task::{self, Poll};

/// A login whose credentials are being checked.
pub(super) struct PendingLogin {
    attempt: Box<LoginAttempt>,
    verdict: Pin<Box<dyn Future<Output = Verdict> + Send>>,
}

impl PendingLogin {
    pub(super) fn poll(&mut self, cx: &mut task::Context<'_>) -> Poll<Verdict> {
        self.verdict.as_mut().poll(cx)
    }
}

impl Connection {
    /// Logs in with the client's certificate, if it has one that names a user.
    pub(super) fn present_certificate(&mut self) {
        let Some(certificate) = self.stream.client_certificate().cloned() else { return };
        let (now, wall) = self.refresh();
        self.state
            .present_certificate(certificate, Context { gateway: &self.node.gateway, table: &self.table, now, wall });
        self.publish_profile();
    }

    pub(super) fn begin_login(&mut self, attempt: Box<LoginAttempt>) {
        let (node, source) = (self.node.clone(), self.stream.remote_addr());
        let credentials = Credentials::Password { user: attempt.user.clone(), secret: attempt.secret.clone() };
        let certified = attempt.certified.clone();
        let verdict = Box::pin(async move {
            if let Some(identity) = certified {
                return Verdict::Accepted(identity);
            }
            match login::authenticate(&node, credentials, source, Port::Redis).await {
                Ok(identity) => Verdict::Accepted(identity),
                Err(LoginError::Refused(_)) => Verdict::Refused,
                Err(error) => {
                    Verdict::Failed(Reply::Error(format!("TRYAGAIN {}", stdx::escape(&error.to_string())).into()))
                }
            }
        });
        self.login = Some(PendingLogin { attempt, verdict });
    }

    pub(super) fn finish_login(&mut self, verdict: Verdict) {
        let Some(PendingLogin { attempt, .. }) = self.login.take().filter(|_| !self.closing) else { return };
        let (now, wall) = self.refresh();
        let cx = Context { gateway: &self.node.gateway, table: &self.table, now, wall };
        let outcome = self.state.finish_login(*attempt, verdict, cx);
        self.carry_out(outcome, None, now, wall);
        self.end_batch(wall);
        self.submit();
    }

    pub(super) fn review_access(&mut self) {
        let (now, wall) = self.refresh();
        match self.state.review_access(Context { gateway: &self.node.gateway, table: &self.table, now, wall }) {
            Review::Keep => {}
            Review::Unblock => self.end_wait(None, Unblock::Error),
            Review::Close => self.close_after_replies(),
        }
    }

    pub(super) fn close_after_replies(&mut self) {
        self.closing = true;
        self.end_wait(None, Unblock::Forced);
        self.state.close_pushes(&self.node.gateway);
    }
}
