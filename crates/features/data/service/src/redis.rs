//! `POST /data/redis`: a short pipeline or transaction.

use super::commands::Commands;
use super::consistency::Choice;
use super::idempotency::{self, Scope};
use super::{answer, encode, invalid, site_records};
use crate::Data;
use access::{Identity, User};
use api::{Error, ErrorCode, REPLAYED_HEADER, REPLY_BYTES_MAX, RedisReply, RedisRequest, RedisResponse};
use axum::http::{HeaderValue, Request};
use axum::response::Response;
use bytes::Bytes;
use cluster::{ClusterMap, DEFAULT_NAMESPACE, NamespaceId};
use command::{Args, Reply};
use host::admin::access::Caller;
use host::admin::admission;
use host::admin::audience::{Protocol, check_audience};
use host::admission::Refusal;
use host::layers::Layers;
use host::{Node, tasks};
use layer::idempotency::{self as once, Attempt, Outcome};
use port_redis::{Batch, Replies, run_batch};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Requests that run or send their response at a time. It bounds the memory of their replies.
const RUNNING_MAX: usize = 256;
/// The same for requests with blocking commands, which must not hold up the others.
const BLOCKING_MAX: usize = 128;
/// How long a request waits for a permit before it is refused.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(5);

/// The commands that answer with a number in a string.
const FLOAT_INCREMENTS: [&str; 3] = ["incrbyfloat", "hincrbyfloat", "zincrby"];

/// The limits on concurrent requests.
pub struct Capacity {
    running: Arc<Semaphore>,
    blocking: Arc<Semaphore>,
}

impl Default for Capacity {
    fn default() -> Capacity {
        Capacity { running: Arc::new(Semaphore::new(RUNNING_MAX)), blocking: Arc::new(Semaphore::new(BLOCKING_MAX)) }
    }
}

impl Capacity {
    async fn acquire(&self, blocks: bool) -> Result<OwnedSemaphorePermit, Error> {
        let permits = if blocks { &self.blocking } else { &self.running };
        let permit = tokio::time::timeout(QUEUE_TIMEOUT, permits.clone().acquire_owned()).await;
        let why = "this node runs its maximum of data requests; nothing was written, retry or use another node";
        permit.ok().and_then(Result::ok).ok_or_else(|| Error::new(ErrorCode::Unavailable, why))
    }
}

/// A request that has passed its checks.
struct Job {
    node: Arc<Node>,
    caller: Caller,
    namespace: String,
    db: u16,
    commands: Commands,
    choice: Option<Choice>,
}

/// The encoded response to a request that had no effect, or its error.
type Harmless = Result<Bytes, Error>;

pub async fn run(
    Data { node, layers, capacity, .. }: &Data,
    caller: &Caller,
    head: &Request<()>,
    request: RedisRequest,
) -> Result<Response, Error> {
    check_audience(node, caller, head, Protocol::Redis).map_err(|error| admission::refuse(caller, head, error))?;
    let user = caller.user.as_deref().ok_or_else(|| Error::new(ErrorCode::Unauthenticated, "a login is required"))?;
    let job = Job {
        node: node.clone(),
        caller: caller.clone(),
        namespace: request.namespace.unwrap_or_else(|| home(user, &node.shared.table().map)),
        db: request.db,
        commands: Commands::parse(request.commands, request.transaction)?,
        choice: Choice::parse(head.headers())?,
    };
    take_seat(node, user, job.namespace_name(), head)?;
    let key = idempotency::key_of(head.headers())?.filter(|_| job.commands.may_have_effect());
    if key.is_none() && job.commands.blocking().any(|command| !command.spec.is_readonly()) {
        return Err(invalid(
            "a blocking command that takes elements needs the header Idempotency-Key, so that a repeat can fetch a lost response",
        ));
    }
    let scope = Scope::of(head.headers())?;
    let keyed = key.map(|key| (layers.clone(), job.identify(user, key)));
    let permit = capacity.acquire(job.commands.blocking().next().is_some()).await?;
    // A task of its own, because this future is dropped if the client leaves.
    let served = tasks::spawn("data-request", async move {
        let outcome = match keyed {
            Some((_, request)) if scope == Scope::Site => Box::pin(job.run_once_in_site(&request)).await?,
            Some((layers, request)) => Box::pin(job.run_once(&layers, &request)).await?,
            None => Outcome::Fresh(job.execute().await),
        };
        respond(outcome, permit)
    });
    served.await.ok_or_else(|| Error::new(ErrorCode::Internal, "the request has failed; see the node's log"))?
}

/// Counts the HTTP connection against the quotas on connections. A user who may not enter the namespace is refused later.
fn take_seat(node: &Node, user: &User, namespace: &str, head: &Request<()>) -> Result<(), Error> {
    let id = node.shared.table().map.namespace(namespace).map(|(id, _)| id).filter(|_| user.may_use(namespace));
    let seated = id.map_or(Ok(()), |id| admission::client(head).take_seat_as(node, id, &user.name));
    seated.map_err(|refusal| admission::of_refusal(Refusal::Throttled(*refusal)))
}

/// The namespace that a login of this user on the standard Redis port leads to.
fn home(user: &User, map: &ClusterMap) -> String {
    let default = map.namespaces.get(&DEFAULT_NAMESPACE).map_or("default", |record| &record.name);
    user.landing(default, |name| map.namespace(name).is_some_and(|(_, record)| record.layout.is_redis())).to_owned()
}

fn respond(outcome: Outcome<Harmless>, permit: OwnedSemaphorePermit) -> Result<Response, Error> {
    match outcome {
        Outcome::Fresh(Attempt::Ran(answer)) => answer::to_response(answer, permit),
        Outcome::Fresh(Attempt::NotRun(answer)) => answer::to_response(answer?, permit),
        Outcome::Replayed(answer) => {
            let mut response = answer::to_response(answer, permit)?;
            response.headers_mut().insert(REPLAYED_HEADER, HeaderValue::from_static("true"));
            Ok(response)
        }
    }
}

impl Job {
    /// Keys are scoped by user and namespace. A later user of the same name has keys of its own.
    fn identify(&self, user: &User, key: &[u8]) -> once::Request {
        let options = Bytes::from(format!("{} {}", self.db, self.commands.is_transaction));
        let words = |line: &Args| [Bytes::from(line.len().to_string())].into_iter().chain(line.to_vec());
        let content = [options].into_iter().chain(self.commands.lines.iter().flat_map(words));
        once::Request::new(
            self.namespace_id(),
            &[&user.name[..], &user.created.to_be_bytes(), self.namespace_name().as_bytes(), key],
            content,
        )
    }

    /// Quotas and stored responses belong to the namespace, also if the request names a site by `NAMESPACE@SITE`.
    fn namespace_name(&self) -> &str {
        self.namespace.split_once('@').map_or(&self.namespace, |(name, _)| name)
    }

    /// A request for an unknown namespace is refused before it gets a record.
    fn namespace_id(&self) -> NamespaceId {
        self.node.shared.table().map.namespace(self.namespace_name()).map_or(0, |(id, _)| id)
    }

    async fn run_once(&self, layers: &Layers, request: &once::Request) -> Result<Outcome<Harmless>, Error> {
        // Only a caller who may enter the namespace claims a key or gets a stored response.
        run_batch(self.node.clone(), self.batch(Vec::new())).await.map_err(|reply| refusal(&reply))?;
        let records = layers.open(once::NAMESPACE).await.map_err(|error| self.to_error(error.into()))?;
        let keyspace = records.keyspace();
        if let Err(full) = idempotency::check_room(&self.node, &records, self.namespace_id()) {
            let is_repeat = once::is_recorded(&keyspace, request).await;
            is_repeat.map_err(|error| idempotency::to_error(error.into()))?.then_some(()).ok_or(full)?;
        }
        once::run_once(&keyspace, request, self.execute()).await.map_err(|refusal| self.to_error(refusal))
    }

    fn to_error(&self, refusal: once::Refusal) -> Error {
        let mut error = idempotency::to_error(refusal);
        if error.code == ErrorCode::Unavailable && self.node.shared.table().map.sites(self.namespace_id()).is_some() {
            error.message += "; with the header Polder-Idempotency-Scope: site, a request needs only its own site";
        }
        error
    }

    async fn run_once_in_site(mut self, request: &once::Request) -> Result<Outcome<Harmless>, Error> {
        let name = site_records::Site::call(&self, vec![["POLDER", "SITE"].map(Bytes::from).into_iter().collect()]);
        let Some(Reply::Bulk(site)) = name.await?.pop() else {
            return Err(invalid("Polder-Idempotency-Scope: site needs a namespace with sites"));
        };
        // The record and the commands must reach the same site.
        if !self.namespace.contains('@') {
            self.namespace = format!("{}@{}", self.namespace, String::from_utf8_lossy(&site));
        }
        site_records::run_once(&self, request, self.execute(), |answer| self.has_no_values(answer)).await
    }

    /// Whether a response has only numbers and statuses. No erasure would find other data in a site's record.
    fn has_no_values(&self, answer: &[u8]) -> bool {
        let is_sum = |line: &Args| FLOAT_INCREMENTS.iter().any(|name| line[0].eq_ignore_ascii_case(name.as_bytes()));
        let Some(RedisResponse { replies }) = answer::body(answer).filter(|_| answer.len() <= once::RESPONSE_BYTES_MAX)
        else {
            return false;
        };
        replies.iter().zip(&self.commands.lines).all(|(reply, line)| is_sum(line) || !has_string(reply))
    }

    fn batch(&self, stages: Vec<Vec<Args>>) -> Batch {
        Batch {
            identity: self.caller.identity.clone().unwrap_or(Identity::anonymous()),
            remote: self.caller.address,
            namespace: self.namespace.clone(),
            stages,
            reply_bytes_max: REPLY_BYTES_MAX,
        }
    }

    /// The commands that prepare the connection, and those that run only if all of these succeed.
    fn stages(&self) -> (Vec<Args>, Vec<Args>) {
        let words = |line: &str| line.split(' ').map(|word| Bytes::from(word.to_owned())).collect::<Args>();
        let mut setup = Vec::from_iter((self.db != 0).then(|| words(&format!("SELECT {}", self.db))));
        let mut main = self.commands.lines.clone();
        setup.extend(self.choice.iter().flat_map(Choice::setup));
        if self.commands.is_transaction {
            setup.push(words("MULTI"));
            main.push(words("EXEC"));
        }
        main.extend(self.choice.iter().flat_map(|_| Choice::queries()));
        (setup, main)
    }

    async fn execute(&self) -> Attempt<Harmless> {
        let (setup, main) = self.stages();
        let setup_count = setup.len();
        let Replies { received, failure } = match run_batch(self.node.clone(), self.batch(vec![setup, main])).await {
            Ok(replies) => replies,
            Err(reply) => return Attempt::NotRun(Err(refusal(&reply))),
        };
        let (setup, received) = received.split_at(setup_count.min(received.len()));
        if let Some(error) = setup.iter().find(|reply| reply.is_error()) {
            return Attempt::NotRun(Err(refusal(error)));
        }
        let answer = self.answer(received, failure.as_deref().unwrap_or("the connection was closed"));
        if self.commands.had_no_effect(received) { Attempt::NotRun(Ok(answer)) } else { Attempt::Ran(answer) }
    }

    /// Encodes the response. `failure` says why some replies may be missing.
    fn answer(&self, received: &[Reply], failure: &str) -> Bytes {
        let (count, is_transaction) = (self.commands.lines.len(), self.commands.is_transaction);
        let unknown = Reply::Error(format!("UNKNOWNOUTCOME {failure}").into());
        let reply = |at: usize| if is_transaction { in_transaction(received, count, at) } else { received.get(at) };
        let replies = (0..count).map(|at| to_json(reply(at).unwrap_or(&unknown))).collect();
        let queried = received.get(count + usize::from(is_transaction)..).unwrap_or_default();
        let headers = self.choice.as_ref().map(|choice| choice.report(queried, count, self.commands.has_plain_read()));
        answer::encode(&headers.unwrap_or_default(), &RedisResponse { replies })
    }
}

impl site_records::Site for Job {
    async fn call(&self, commands: Vec<Args>) -> Result<Vec<Reply>, Error> {
        let count = commands.len();
        let replies = run_batch(self.node.clone(), self.batch(vec![commands])).await;
        let Replies { received, failure } = replies.map_err(|reply| refusal(&reply))?;
        let mut error = match received.iter().find(|reply| reply.is_error()) {
            None if received.len() == count => return Ok(received),
            None => Error::new(ErrorCode::Unavailable, failure.unwrap_or_default()),
            Some(reply) => refusal(reply),
        };
        error.message.insert_str(0, "the idempotency key cannot be recorded in the site, so the request was not run: ");
        Err(error)
    }
}

fn has_string(reply: &RedisReply) -> bool {
    match reply {
        RedisReply::Array(items) => items.iter().any(has_string),
        other => matches!(other, RedisReply::Bulk(_)),
    }
}

/// The reply to one of `count` queued commands: why it was not queued, its part of `EXEC`'s reply, or why `EXEC` failed.
fn in_transaction(received: &[Reply], count: usize, at: usize) -> Option<&Reply> {
    received.get(at).filter(|queued| queued.is_error()).or_else(|| match received.get(count)? {
        Reply::Array(replies) => replies.get(at),
        failure => Some(failure),
    })
}

/// The error for a reply that kept all commands from running.
fn refusal(reply: &Reply) -> Error {
    let Reply::Error(line) = reply else { return Error::new(ErrorCode::Internal, "the refusal is not an error") };
    let (code, message) = line.split_once(' ').unwrap_or(("", line));
    let code = match code {
        "NOAUTH" => ErrorCode::Unauthenticated,
        "NOPERM" => ErrorCode::PermissionDenied,
        "NONAMESPACE" => ErrorCode::NamespaceNotFound,
        "BADTOKEN" | "NOMERGE" => ErrorCode::InvalidArgument,
        "ERR" if !message.starts_with("max number of clients") => ErrorCode::InvalidArgument,
        _ => ErrorCode::Unavailable,
    };
    Error::new(code, message)
}

/// The depth is bounded by the decoder that the reply came through.
fn to_json(reply: &Reply) -> RedisReply {
    match reply {
        Reply::Null | Reply::NullArray => RedisReply::Null,
        Reply::Integer(number) => RedisReply::Integer(*number),
        Reply::Bulk(bytes) => RedisReply::Bulk(encode(bytes)),
        Reply::Simple(line) => RedisReply::Status { status: line.to_string() },
        Reply::Error(line) => RedisReply::Error { error: line.to_string() },
        Reply::Array(items) => RedisReply::Array(items.iter().map(to_json).collect()),
        _ => RedisReply::Error { error: "ERR the reply is not RESP2".to_owned() },
    }
}
