//! Tracks the keys that change in a live source, by its keyspace notifications.
//!
//! Notifications use pub/sub, which drops messages for a slow or broken connection, and they cover neither FLUSHALL nor consumer
//! groups. So they make catching up fast, and a full comparison makes it correct.
//!
//! The server answers PING in order with its notifications. Each answer shows that the connection is alive, and that all earlier
//! notifications have arrived.

use crate::connection::{Connection, ConnectionError, Words, word, words};
use crate::lock;
use crate::origin::Node;
use bytes::Bytes;
use command::Reply;
use std::collections::HashSet;
use std::mem::take;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};
use std::{io, thread};

/// The memory for tracked key names. Beyond it, only a comparison finds the changes.
const REMEMBERED_BYTES_MAX: usize = if cfg!(test) { 1000 } else { 256 * 1024 * 1024 };

/// The overhead of a tracked name.
const NAME_BYTES: usize = 80;

/// How often a watcher checks whether to stop, and sends PING.
const PING_INTERVAL: Duration = Duration::from_millis(200);

/// How long a PING may go unanswered: a server may be busy with one command.
const PING_TIMEOUT: Duration = Duration::from_secs(60);

/// Where notifications are switched on.
const SETTING: &str = "notify-keyspace-events";

/// A key of a server: its number, the database, and the name.
pub type Place = (usize, u32, Bytes);

/// Keys that have changed since they were read.
#[derive(Default)]
pub struct Changes {
    keys: Mutex<(HashSet<Place>, usize)>,
    /// Some changes may have been missed.
    is_lost: AtomicBool,
}

impl Changes {
    /// Marks a key to be read again. Returns `false` if its name exceeds the memory budget.
    pub fn add(&self, place: Place) -> bool {
        let mut keys = lock(&self.keys);
        let cost = place.2.len() + NAME_BYTES;
        if keys.0.contains(&place) {
            return true;
        }
        if keys.1 + cost > REMEMBERED_BYTES_MAX {
            self.lose();
            return false;
        }
        keys.1 += cost;
        keys.0.insert(place)
    }

    /// Removes and returns all tracked keys.
    pub fn take(&self) -> HashSet<Place> {
        take(&mut *lock(&self.keys)).0
    }

    /// Records that changes may have been missed.
    pub fn lose(&self) {
        self.is_lost.store(true, Relaxed);
    }

    /// Whether changes may have been missed since the last call.
    pub fn take_lost(&self) -> bool {
        self.is_lost.swap(false, Relaxed)
    }
}

/// Keeps notifications on. Dropping it restores the server's setting.
pub struct Notifications {
    connection: Connection,
    before: Option<Bytes>,
}

fn set(value: Bytes) -> Words {
    [words("CONFIG SET"), vec![word(SETTING), value]].concat()
}

impl Notifications {
    /// Switches them on; `None` if the server refuses.
    pub fn switch_on(node: &Node) -> Option<Notifications> {
        let mut connection = Connection::open(&node.address).ok()?;
        let reply = connection.expect_ok(&words(&format!("CONFIG GET {SETTING}"))).ok()?;
        let Reply::Array(pair) = reply else { return None };
        let Some(Reply::Bulk(before)) = pair.into_iter().nth(1) else { return None };
        if before.contains(&b'K') && before.contains(&b'A') {
            return Some(Notifications { connection, before: None });
        }
        connection.expect_ok(&set([&before[..], b"KA"].concat().into())).ok()?;
        Some(Notifications { connection, before: Some(before) })
    }
}

impl Drop for Notifications {
    fn drop(&mut self) {
        if let Some(before) = self.before.take() {
            let _ = self.connection.ask(&set(before));
        }
    }
}

/// The time up to which all of a server's notifications have arrived; `None` while there is no subscription.
#[derive(Default)]
pub struct NotifiedUntil(Mutex<Option<Instant>>);

impl NotifiedUntil {
    /// That time.
    pub fn until(&self) -> Option<Instant> {
        *lock(&self.0)
    }

    fn note(&self, until: Option<Instant>) {
        *lock(&self.0) = until;
    }
}

/// Records a server's notifications until `is_over` is set. It reconnects after a failure.
pub fn watch(number: usize, node: &Node, changes: &Changes, notified: &NotifiedUntil, is_over: &AtomicBool) {
    while !is_over.load(Relaxed) {
        let listened = listen(number, node, changes, notified, is_over);
        notified.note(None);
        if listened.is_err() {
            thread::sleep(PING_INTERVAL);
        }
    }
}

fn listen(
    number: usize,
    node: &Node,
    changes: &Changes,
    notified: &NotifiedUntil,
    is_over: &AtomicBool,
) -> Result<(), ConnectionError> {
    let mut connection = Connection::open(&node.address)?;
    connection.expect_ok(&words("PSUBSCRIBE __keyspace@*__:*"))?;
    // Earlier changes were missed. Record that first, so that a reader who sees the subscription also sees the loss.
    changes.lose();
    let (mut asked, mut is_answered) = (Instant::now(), true);
    notified.note(Some(asked));
    while !is_over.load(Relaxed) {
        if is_answered && asked.elapsed() > PING_INTERVAL {
            (asked, is_answered) = (Instant::now(), false);
            connection.send(&[words("PING")])?;
        }
        match connection.pushed(PING_INTERVAL)? {
            Some(message) if is_pong(&message) => {
                is_answered = true;
                notified.note(Some(asked));
            }
            Some(message) => {
                if let Some((db, key)) = changed(&message)
                    && node.address.db.is_none_or(|only| only == db)
                {
                    changes.add((number, db, key));
                }
            }
            None if !is_answered && asked.elapsed() > PING_TIMEOUT => {
                return Err(io::Error::from(io::ErrorKind::TimedOut).into());
            }
            None => {}
        }
    }
    Ok(())
}

/// Whether this is a reply to PING, in or outside of subscribed mode.
fn is_pong(message: &Reply) -> bool {
    match message {
        Reply::Array(words) => matches!(&words[..], [Reply::Bulk(pong), _] if pong == "pong"),
        message => matches!(message, Reply::Simple(_)),
    }
}

/// The key in `pmessage, pattern, __keyspace@db__:key, event`.
fn changed(message: &Reply) -> Option<(u32, Bytes)> {
    let (Reply::Array(words) | Reply::Push(words)) = message else { return None };
    let [_, _, Reply::Bulk(channel), _] = &words[..] else { return None };
    let end = channel.windows(3).position(|three| three == b"__:")?;
    let db = channel.get(..end)?.strip_prefix(b"__keyspace@")?;
    Some((std::str::from_utf8(db).ok()?.parse().ok()?, channel.slice(end + 3..)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_notification_names_a_key() {
        let bulk = |text: &str| Reply::Bulk(word(text));
        let message =
            |channel| Reply::Array(vec![bulk("pmessage"), bulk("__keyspace@*__:*"), bulk(channel), bulk("set")]);
        assert_eq!(changed(&message("__keyspace@12__:a__:b")), Some((12, word("a__:b"))));
        assert_eq!(changed(&message("other")), None);
    }
}
