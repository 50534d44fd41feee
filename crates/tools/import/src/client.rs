//! A Redis client that reconnects, and retries after retryable errors.

use crate::address::Address;
use crate::connection::{Connection, ConnectionError, Words, words};
use crate::origin::run_id;
use crate::routes::Routes;
use crate::{Control, Error};
use command::Reply;
use std::fmt::Display;
use std::thread;
use std::time::{Duration, Instant};
use stdx::Backoff;

/// How long a server may be unavailable before the import fails: longer than a node's restart.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);

/// The first pause before another attempt; each is twice the one before, up to the longest.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Errors that say that the server cannot serve now (docs/reference/errors.md; those of Redis are among them).
const RETRYABLE: &[&str] = &["CLUSTERDOWN", "TRYAGAIN", "UNKNOWNOUTCOME", "BUSY", "LOADING", "OOM", "MASTERDOWN"];

/// A restarted source ends the import: its cursors are invalid, and it may have lost data.
const RESTARTED: &str =
    "it restarted during the import; check that its data is intact, then run the same command again";

/// Whether a reply asks to try again.
pub fn is_retryable(reply: &Reply) -> bool {
    match reply {
        Reply::Error(text) => text.split(' ').next().is_some_and(|code| RETRYABLE.contains(&code)),
        _ => false,
    }
}

/// Executes commands.
pub trait Transport {
    /// The server's name, for messages.
    fn name(&self) -> &dyn Display;

    /// One attempt: replies to all commands, or how it failed.
    ///
    /// # Errors
    /// The connection's.
    fn attempt(&mut self, db: u32, commands: &[Words]) -> Result<Vec<Reply>, ConnectionError>;
}

/// Retries each exchange until it gets replies or times out.
pub struct Client<'a> {
    transport: Box<dyn Transport + 'a>,
    control: &'a Control,
}

/// One server, or several that serve the same data.
struct Servers {
    addresses: Vec<Address>,
    /// The index of the current server.
    at: usize,
    connection: Option<Connection>,
    /// The run ID that the server must have, if a restart must be detected.
    run_id: Option<String>,
    routes: Routes,
}

/// The progress line names a failure that has lasted this long.
const SHOWN_AFTER: Duration = Duration::from_secs(1);

/// Paces the attempts of one operation, and ends them after `RETRY_TIMEOUT`.
pub struct Retries<'a> {
    control: &'a Control,
    since: Instant,
    backoff: Backoff,
    is_shown: bool,
}

impl<'a> Retries<'a> {
    /// Starts the timeout of one operation.
    pub fn new(control: &'a Control) -> Retries<'a> {
        Retries { control, since: Instant::now(), backoff: Backoff::new(PAUSE_MIN, PAUSE_MAX), is_shown: false }
    }

    /// Waits before another attempt.
    ///
    /// # Errors
    /// The timeout has passed, or the import was interrupted.
    pub fn wait(&mut self, server: &dyn Display, reason: &str) -> Result<(), Error> {
        self.control.check_stopped()?;
        if self.since.elapsed() > RETRY_TIMEOUT {
            return Err(Error::Server(server.to_string(), reason.to_owned()));
        }
        if self.since.elapsed() > SHOWN_AFTER {
            self.is_shown = true;
            self.control.set_retrying(Some(format!("retrying {server} ({})", stdx::escape(reason))));
        }
        thread::sleep(self.backoff.next_pause());
        Ok(())
    }

    /// Waits for as long as a quota asks, if that is the reason. Such a wait does not count towards the timeout.
    ///
    /// # Errors
    /// The import was interrupted.
    pub fn wait_for_quota(&mut self, server: &dyn Display, reason: &str) -> Result<bool, Error> {
        let Some(wait) = quota_wait(reason) else { return Ok(false) };
        self.is_shown = true;
        self.control.set_retrying(Some(format!("retrying {server} ({})", stdx::escape(reason))));
        self.control.sleep_until(Instant::now() + wait)?;
        self.since = Instant::now();
        Ok(true)
    }
}

/// The wait in a refusal by one of Polder's quotas.
pub fn quota_wait(reason: &str) -> Option<Duration> {
    let (ms, _) = reason.split_once("retry in ")?.1.split_once(" ms: ")?;
    Some(Duration::from_millis(ms.parse::<u32>().ok()?.into()))
}

/// Whether an etcd or Consul port refuses a write for lack of space.
pub fn is_full(reason: &str) -> bool {
    reason.contains("database space exceeded")
}

/// Adds what to do about a full namespace.
pub fn with_remedy(reason: String) -> String {
    match is_full(&reason) {
        true => format!(
            "{reason}; the namespace has reached its storage quota (`polder namespace show NAME`), or the disks are full. Make room, and run the command again"
        ),
        false => reason,
    }
}

impl Drop for Retries<'_> {
    fn drop(&mut self) {
        if self.is_shown {
            self.control.set_retrying(None);
        }
    }
}

impl Transport for Servers {
    fn name(&self) -> &dyn Display {
        &self.addresses[self.at]
    }

    /// After a failure, the next attempt goes to the next server.
    fn attempt(&mut self, db: u32, commands: &[Words]) -> Result<Vec<Reply>, ConnectionError> {
        let mut routes = std::mem::take(&mut self.routes);
        let attempted = self.connection(db).and_then(|home| match routes.is_empty() {
            true => home.exchange(commands),
            false => routes.exchange(commands, home),
        });
        let mut replies = attempted.inspect_err(|_| {
            self.connection = None;
            self.at = (self.at + 1) % self.addresses.len();
        })?;
        if self.run_id.is_none() {
            routes.learn(&mut replies, &self.addresses[self.at]);
        }
        self.routes = routes;
        Ok(replies)
    }
}

impl Servers {
    fn new(addresses: &[Address], first: usize, run_id: Option<String>) -> Servers {
        let at = first % addresses.len().max(1);
        Servers { addresses: addresses.to_vec(), at, connection: None, run_id, routes: Routes::default() }
    }

    fn connection(&mut self, db: u32) -> Result<&mut Connection, ConnectionError> {
        let connection = match self.connection.take() {
            Some(connection) => connection,
            None => self.open()?,
        };
        let connection = self.connection.insert(connection);
        connection.select(db)?;
        Ok(connection)
    }

    fn open(&self) -> Result<Connection, ConnectionError> {
        let mut connection = Connection::open(&self.addresses[self.at])?;
        if let Some(expected) = &self.run_id
            && run_id(&connection.expect_ok(&words("INFO server"))?) != *expected
        {
            return Err(ConnectionError::Refused(RESTARTED.to_owned()));
        }
        Ok(connection)
    }
}

impl<'a> Client<'a> {
    /// A client that asks the server with this number first, and follows redirections.
    pub fn new(addresses: &[Address], first: usize, control: &'a Control) -> Client<'a> {
        Client::over(Servers::new(addresses, first, None), control)
    }

    /// A client of only this server, which fails once the server has restarted.
    pub fn of_run(address: &Address, run_id: &str, control: &'a Control) -> Client<'a> {
        Client::over(Servers::new(std::slice::from_ref(address), 0, Some(run_id.to_owned())), control)
    }

    /// A client of any transport.
    pub fn over(transport: impl Transport + 'a, control: &'a Control) -> Client<'a> {
        Client { transport: Box::new(transport), control }
    }

    /// The import's shared state.
    pub fn control(&self) -> &'a Control {
        self.control
    }

    /// The current server.
    pub fn address(&self) -> &dyn Display {
        self.transport.name()
    }

    /// Starts the timeout of one operation.
    pub fn retries(&self) -> Retries<'a> {
        Retries::new(self.control)
    }

    /// One attempt: replies to all commands, or how the connection failed.
    ///
    /// # Errors
    /// The connection's.
    pub fn attempt(&mut self, db: u32, commands: &[Words]) -> Result<Vec<Reply>, ConnectionError> {
        self.transport.attempt(db, commands)
    }

    /// The replies to idempotent commands; `None` if one of them exceeds the size limit.
    ///
    /// # Errors
    /// The server is unavailable for too long, or refuses the login.
    pub fn exchange(&mut self, db: u32, commands: &[Words]) -> Result<Option<Vec<Reply>>, Error> {
        let mut retries = self.retries();
        loop {
            let reason = match self.attempt(db, commands) {
                Ok(replies) => match replies.iter().find(|reply| is_retryable(reply)) {
                    Some(Reply::Error(text)) => text.to_string(),
                    _ => return Ok(Some(replies)),
                },
                Err(ConnectionError::TooLarge) => return Ok(None),
                Err(ConnectionError::Refused(text)) if !is_retryable(&Reply::Error(text.clone().into())) => {
                    return Err(self.failed(&text));
                }
                Err(error) => error.to_string(),
            };
            retries.wait(self.address(), &reason)?;
        }
    }

    /// The reply to one idempotent command that has to succeed.
    ///
    /// # Errors
    /// As `exchange`; an error that the server answers.
    pub fn ask(&mut self, db: u32, command: Words) -> Result<Reply, Error> {
        match self.reply(db, command)? {
            Reply::Error(text) => Err(self.failed(&text)),
            reply => Ok(reply),
        }
    }

    /// The reply to one idempotent command. An error reply stands for one that is too large.
    ///
    /// # Errors
    /// As `exchange`.
    pub fn reply(&mut self, db: u32, command: Words) -> Result<Reply, Error> {
        let reply = self.exchange(db, &[command])?.and_then(|replies| replies.into_iter().next());
        Ok(reply.unwrap_or_else(|| Reply::Error(ConnectionError::TooLarge.to_string().into())))
    }

    /// The error that ends the import because of this server.
    pub fn failed(&self, why: &dyn Display) -> Error {
        Error::Server(self.address().to_string(), why.to_string())
    }
}
