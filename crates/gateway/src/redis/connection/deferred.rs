//! Runs deferred commands, completes their gathers, and ends the pushes that they began.

use crate::context::{Context, Gateway};
use crate::redis::action::{Action, DeferredCommand};
use crate::redis::commands::{pause, publish};
use crate::redis::connection::ConnectionState;
use crate::redis::deferred::{DeferredEffects, Replies, apply_user_change, splice_replies};
use crate::redis::gather::{Gather, Then, gather_after, gather_before, merge_client_replies};
use crate::redis::info::{Report, info, role};
use crate::redis::pubsub::Kind;
use crate::redis::route::route_channels;
use cluster::{NamespaceId, Publication, Query};
use command::{Asks, ChannelKind, Channels, Command, Reply, ServedBy, Trait};
use smallvec::smallvec;
use stdx::NodeId;

impl ConnectionState {
    /// Runs the commands that were deferred until `reply` is emitted, and returns the replies that replace it. The
    /// commands of an aborted transaction do not run.
    #[must_use]
    pub fn run_deferred(&mut self, reply: Reply, deferred: Vec<DeferredCommand>, cx: Context<'_>) -> DeferredEffects {
        self.deferred.begin_run(&deferred);
        let mut effects = DeferredEffects::default();
        let mut places: Vec<(usize, Replies)> = Vec::new();
        // A command with several replies moves the later ones back.
        let mut shift = 0;
        let aborted = !matches!(reply, Reply::Array(_));
        for DeferredCommand { at, command, namespace, audit } in deferred {
            self.audit.deferred = audit.or(self.audit.deferred.take());
            match at {
                None if command.spec.has(Trait::EndsPushes) => {
                    self.stop_pushes(cx.gateway);
                    effects.unsubscribed = true;
                }
                None if command.spec.served_by == ServedBy::System => {
                    let (reply, users) = apply_user_change(reply, cx);
                    (effects.replies, effects.users_changed) = (smallvec![reply], users);
                    return effects;
                }
                // The command has run already.
                None if matches!(command.spec.asks, Asks::Repetition | Asks::Barrier) => {
                    effects.gathers.extend(gather_after(&self.who.namespace, &command, cx))
                }
                None => {
                    effects.replies = self.run_one(&command, namespace, None, &mut effects, cx);
                    effects.ignores_reply_mode =
                        command.spec.channels.changes_subscriptions() || command.spec.has(Trait::IgnoresReplyMode);
                    effects.record_broadcasts(command.spec, &self.who.namespace, cx);
                    effects.unsubscribed = matches!(command.spec.channels, Channels::Unsubscribe(_));
                    return effects;
                }
                Some(_) if aborted => {}
                Some(at) => {
                    let replies = self.run_one(&command, namespace, Some(at + shift), &mut effects, cx);
                    shift += replies.len().saturating_sub(1);
                    places.push((at, replies));
                    effects.record_broadcasts(command.spec, &self.who.namespace, cx);
                }
            }
        }
        effects.replies = smallvec![splice_replies(reply, places)];
        effects
    }

    /// Runs one command, or leaves a placeholder if it has to gather answers first. `at` is the position of its reply in
    /// a transaction.
    fn run_one(
        &mut self,
        command: &Command,
        namespace: NamespaceId,
        at: Option<usize>,
        effects: &mut DeferredEffects,
        cx: Context<'_>,
    ) -> Replies {
        if at.is_none() {
            self.deferred.local_reply_bytes = 0;
        }
        if let Some(mut gather) = gather_before(&self.who.namespace, &self.reads.position, command, at.is_some(), cx) {
            gather.at = at;
            effects.gathers.push(gather);
            return smallvec![Reply::Null];
        }
        let replies = match route_channels(&self.who.namespace, command, cx) {
            Ok(()) => self.execute(command, namespace, at.is_some(), &mut effects.publications, cx),
            Err(refused) => smallvec![refused],
        };
        self.local_stats.count_deferred_replies(&self.who, command, &replies, cx);
        effects.gathers.extend(gather_after(&self.who.namespace, command, cx));
        replies
    }

    fn execute(
        &mut self,
        command: &Command,
        namespace: NamespaceId,
        in_transaction: bool,
        publications: &mut Vec<Publication>,
        cx: Context<'_>,
    ) -> Replies {
        let (name, args) = (command.spec.name, &command.args[1..]);
        let reply = match (command.spec.channels, name) {
            (Channels::Subscribe(ChannelKind::Shard), _) if in_transaction => {
                Reply::error("ERR SSUBSCRIBE isn't allowed for a DENY BLOCKING client")
            }
            (Channels::Subscribe(kind), _) => {
                return self.subscriptions.subscribe(&self.who, name, kind_of(kind), args, cx);
            }
            (Channels::Unsubscribe(kind), _) => return self.subscriptions.unsubscribe(name, kind_of(kind), args, cx),
            (Channels::Publish(kind), _) => {
                let (sharded, channel, payload) = (kind == ChannelKind::Shard, args[0].clone(), args[1].clone());
                publish(
                    Publication { namespace, sharded, channel, payload },
                    self.who.namespace.layout,
                    publications,
                    cx,
                )
            }
            (_, "client|tracking") => self.tracking.track(&mut self.who, command, None, cx),
            (_, "client|pause" | "client|unpause") => pause(command, &self.who.namespace.state.pauses, cx),
            (_, "monitor") if in_transaction => Reply::error("ERR MONITOR isn't allowed for DENY BLOCKING client"),
            (_, "monitor") => {
                cx.gateway.clients.get(self.who.id.client).into_iter().for_each(|me| cx.gateway.monitors.add(me));
                Reply::OK
            }
            _ => self.run_local_deferred(command, cx),
        };
        smallvec![reply]
    }

    /// Runs a deferred command of the gateway.
    fn run_local_deferred(&mut self, command: &Command, cx: Context<'_>) -> Reply {
        let reply = self.answer_locally(command, cx);
        if self.close {
            // The client killed itself. The earlier commands are still answered.
            cx.gateway.clients.get(self.who.id.client).iter().for_each(|me| me.close_after_replies());
        }
        reply
    }

    /// Runs a gateway command inside a transaction, within the limit on its replies.
    pub(super) fn answer_locally(&mut self, command: &Command, cx: Context<'_>) -> Reply {
        if let Err(refusal) = self.deferred.check_local_replies() {
            return refusal;
        }
        let reply = match self.local(command, cx) {
            Action::Reply(reply) => reply,
            _ => Reply::error("ERR Polder does not serve this command in a transaction"),
        };
        self.deferred.local_reply_bytes += reply.size_bytes();
        reply
    }

    /// Puts the result of a gather into `replies`, which came with it from `run_deferred`. Returns false if the query
    /// has to be asked again.
    #[must_use]
    pub fn complete_gather(
        &mut self,
        gather: &mut Gather,
        answers: Vec<(NodeId, Reply)>,
        replies: &mut [Reply],
        cx: Context<'_>,
    ) -> bool {
        if self.who.namespace.is_grown && matches!(gather.query, Query::Info { .. }) && gather.lags(&answers, cx.now) {
            return false;
        }
        let reply = match &mut gather.then {
            Then::Confirm => return true,
            Then::Run(command) => {
                let reply = self.run_with_answers(command, answers, cx);
                self.local_stats.count_deferred_replies(&self.who, command, std::slice::from_ref(&reply), cx);
                if gather.at.is_some() { self.deferred.limit_local_reply(reply) } else { reply }
            }
            Then::Wait(wait) => match wait.observe(&answers, cx) {
                Some(reply) => reply,
                None => {
                    gather.query = Query::Progress(wait.shards());
                    return false;
                }
            },
        };
        gather.place(reply, replies);
        true
    }

    fn run_with_answers(&mut self, command: &Command, answers: Vec<(NodeId, Reply)>, cx: Context<'_>) -> Reply {
        match command.spec.asks {
            Asks::Info => {
                self.flush_stats(cx.gateway);
                info(&self.who, command, &Report::decode_all(answers), cx)
            }
            Asks::Role => role(&self.who.namespace, &Report::decode_all(answers), cx),
            Asks::Redirect => {
                let node = answers.iter().find(|(_, answer)| *answer == Reply::Boolean(true)).map(|(node, _)| *node);
                let reply = self.tracking.track(&mut self.who, command, node, cx);
                cx.gateway.peers.start_tracking();
                reply
            }
            _ => {
                let own = self.run_local_deferred(command, cx);
                merge_client_replies(own, answers.into_iter().map(|(_, answer)| answer))
            }
        }
    }

    /// Records the outcome of a deferred admin command, whose replies are about to be written.
    pub fn finish_deferred_audit(&mut self, replies: &[Reply]) {
        self.audit.finish_deferred(replies);
    }

    /// Ends all pushes to a closing connection, including invalidations that other clients redirect to it.
    pub fn close_pushes(&self, gateway: &Gateway) {
        gateway.clients.get(self.who.id.client).iter().for_each(|me| me.stop_accepting_pushes());
        gateway.tracker.remove_remote_target(self.who.id.client);
        self.stop_pushes(gateway);
    }

    /// Ends the connection's monitoring, tracking and subscriptions.
    pub(super) fn stop_pushes(&self, gateway: &Gateway) {
        gateway.monitors.remove(self.who.id.client);
        gateway.tracker.stop(self.who.id.client);
        self.subscriptions.unsubscribe_all(&gateway.hub);
    }
}

fn kind_of(kind: ChannelKind) -> Kind {
    match kind {
        ChannelKind::Plain => Kind::Channel,
        ChannelKind::Pattern => Kind::Pattern,
        ChannelKind::Shard => Kind::Shard,
    }
}
