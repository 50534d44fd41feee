//! Clients carry revocations from one etcd shard to another, as the publication of a rollback does, and begin again after a failure.
//!
//! Each round loads three hidden shards: the present, the past, and the model's result. Afterwards the past must have exactly the
//! sessions and users of the model.

use super::{Executor, Host, Phase, Scenario};
use bytes::Bytes;
use cluster::{
    AdminCommand, Control, Layout, NamespacePlan, NamespaceSettings, RestoreChange, RestoreMessage, RestorePlan,
    RestoreStep, Retention,
};
use command::Reply;
use node::revocations;
use state::records::auth::{AUTH_KEY, Authority, user_record_key};
use state::records::coordination::{Stored, current_key};
use stdx::ShardId;
use storage::{Batch, Op};

const CHECKED_UNDER_FAULTS: &str = "checked while faults are injected";
const SEVERAL_PAGES: &str = "the past needs several pages";

const CREDENTIALS: u8 = 16;
/// Some rounds have three revoked credentials of this size between the others. Two fill a page.
const LARGE_BYTES: usize = 130 << 10;
const LARGE_ONE_IN: u64 = 8;
const THINK_MS_MAX: u64 = 8_000;
const RETRY_MS_MAX: u64 = 200;
/// The restore is never renewed, so this ends the rounds that a fault holds up.
const TIMEOUT_MS: u64 = 5_000;

/// The scenario.
pub struct RollbackScenario;

impl Scenario for RollbackScenario {
    fn cases(&self) -> Vec<&'static str> {
        vec![CHECKED_UNDER_FAULTS, SEVERAL_PAGES]
    }

    fn start(&self, host: &Host, executor: &mut Executor) {
        let host = host.clone();
        executor.spawn_client(async move {
            while host.phase() == Phase::Faulty {
                host.pause(THINK_MS_MAX).await;
                let Some(round) = Round::begin(&host).await else { continue };
                round.run().await;
                change(&host, RestoreChange::Abort(round.restore)).await;
            }
        });
    }

    fn conclude(&self, host: &Host, executor: &mut Executor) {
        let host = host.clone();
        executor.spawn_client(async move {
            while !host.surroundings().table.map.restores.is_empty() {
                host.pause(RETRY_MS_MAX).await;
            }
        });
    }
}

async fn change(host: &Host, change: RestoreChange) {
    let _ = host.control(ShardId::SYSTEM, AdminCommand::from(change).into()).await;
}

/// A session or a user. `secret` stands for its id or its password.
fn credential(number: u8, is_session: bool, secret: &[u8]) -> Op {
    if !is_session {
        return Op::Put(user_record_key(&number.to_string()), Bytes::copy_from_slice(secret));
    }
    // A session's record has the digest of its id in the first field, as a message of plain bytes has.
    let value = prost::Message::encode_to_vec(&secret.to_vec()).into();
    let stored = Stored { modified: 1, created: 1, version: 1, lease: 0, value };
    Op::Put(current_key(format!("{}{number:032x}", sessions::RECORD_PREFIX).as_bytes()), stored.encode())
}

struct Round<'a> {
    host: &'a Host,
    restore: u32,
}

impl<'a> Round<'a> {
    async fn begin(host: &'a Host) -> Option<Round<'a>> {
        let request_id = host.below(1 << 48);
        let namespace = |number| NamespacePlan {
            name: format!("rollback-{request_id}-{number}"),
            layout: Layout::Coordination,
            first_slots: vec![0],
            settings: NamespaceSettings::default(),
            retention: Retention::default(),
            initial_shards: 1,
            privacy: None,
        };
        let (namespaces, timeout_ms) = ((0..3).map(namespace).collect(), TIMEOUT_MS);
        let plan = RestorePlan { request_id, time_ms: 0, timeout_ms, replace: false, namespaces, policies: None };
        change(host, RestoreChange::Begin(Box::new(plan))).await;
        host.pause(RETRY_MS_MAX).await;
        let restore = host.surroundings().table.map.restore_of_request(request_id)?.0;
        Some(Round { host, restore })
    }

    /// `None` if a fault ends it early.
    async fn run(&self) -> Option<()> {
        let (host, shards) = (self.host, self.shards().await?);
        let (batches, is_large) = self.draw();
        for (shard, batch) in shards.into_iter().zip(batches) {
            let mut records = Vec::new();
            batch.encode(&mut records);
            for (part, payload) in [(0, records.into()), (1, Bytes::new())] {
                let reply = self.ask(shard, RestoreMessage { step: RestoreStep::Load { part }, payload }).await;
                (reply == Ok(Reply::Integer(1))).then_some(())?;
            }
        }
        let [present, past, model] = shards;
        let carry = || revocations::carry(|shard, message| self.ask(shard, message), Some(present), past);
        while host.cancellable(carry()).await != Some(Ok(true)) {
            self.pause().await?;
        }
        for (what, payload) in [("sessions", Bytes::new()), ("users", Bytes::from_static(&AUTH_KEY))] {
            let read = RestoreMessage { step: RestoreStep::ReadCredentials, payload };
            let (found, wanted) = (self.ask(past, read.clone()).await.ok()?, self.ask(model, read).await.ok()?);
            host.require(found == wanted, || format!("after a rollback, the {what} of {past} differ from the model's"));
        }
        host.cover(CHECKED_UNDER_FAULTS, host.phase() == Phase::Faulty);
        host.cover(SEVERAL_PAGES, is_large);
        Some(())
    }

    /// The records of the present, the past and the model, and whether the past has several pages.
    fn draw(&self) -> ([Batch; 3], bool) {
        let authority = Op::Put(Bytes::from_static(&AUTH_KEY), Authority::default().encode());
        let [mut present, mut past, mut model] = [(); 3].map(|()| vec![authority.clone()]);
        let is_large = self.host.one_in(LARGE_ONE_IN);
        if is_large {
            let (is_session, secret) = (self.host.one_in(2), vec![0; LARGE_BYTES]);
            past.extend([5, 11, 21].map(|number| credential(number, is_session, &secret)));
        }
        for number in (0..2 * CREDENTIALS).step_by(2) {
            let (then, now) = match self.host.below(4) {
                0 => (Some("same"), Some("same")),
                1 => (Some("old"), Some("new")),
                2 => (None, Some("new")),
                _ => (Some("revoked"), None),
            };
            let is_session = self.host.one_in(2);
            let record = |secret: Option<&str>| secret.map(|secret| credential(number, is_session, secret.as_bytes()));
            past.extend(record(then));
            present.extend(record(now));
            model.extend(record(now).filter(|_| !is_session || then == now));
        }
        ([present, past, model].map(|ops| Batch { ops }), is_large)
    }

    async fn shards(&self) -> Option<[ShardId; 3]> {
        loop {
            let map = self.host.surroundings().table.map.clone();
            let formed = map.restore_shards(self.restore).filter(|(_, shard)| shard.forming.is_none());
            if let Ok(shards) = Vec::from_iter(formed.map(|(id, _)| id)).try_into() {
                return Some(shards);
            }
            self.pause().await?;
        }
    }

    /// `None` once the restore has timed out.
    async fn pause(&self) -> Option<()> {
        self.host.pause(RETRY_MS_MAX).await;
        (!self.host.surroundings().table.map.has_restore_ended(self.restore)).then_some(())
    }

    async fn ask(&self, shard: ShardId, message: RestoreMessage) -> Result<Reply, ()> {
        let answer = self.host.control(shard, Control::Restore(Box::new(message))).await;
        answer.ok().filter(|reply| !matches!(reply, Reply::Error(_))).ok_or(())
    }
}
