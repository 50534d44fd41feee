//! What changes in a live source while it is read: its keyspace notifications name the keys.
//!
//! They come over publish and subscribe, which forgets what a slow or cut connection did not take, and name neither FLUSHALL nor what a
//! consumer group does. So they make it quick to catch up, and a comparison of everything makes it right.
//!
//! Between them the server answers PING, in order: so it is known until when everything was told, and that somebody is there at all.

use crate::connection::{Connection, ConnectionError, Words, word, words};
use crate::origin::Node;
use bytes::Bytes;
use command::Reply;
use std::collections::HashSet;
use std::io;
use std::mem::take;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

/// Bytes of names that are remembered; beyond them, only a comparison finds what changed.
const REMEMBERED_BYTES_MAX: usize = if cfg!(test) { 1000 } else { 256 * 1024 * 1024 };

/// What a name costs beside its own bytes.
const NAME_BYTES: usize = 80;

/// How often a watcher looks whether it is still needed, and asks whether somebody is there.
const LOOK: Duration = Duration::from_millis(200);

/// How long that may stay without an answer: a server may be busy with one command.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// Where notifications are switched on.
const SETTING: &str = "notify-keyspace-events";

/// A key of a server: its number, the database, and the name.
pub type Place = (usize, u32, Bytes);

/// Keys that have changed since they were read.
#[derive(Default)]
pub struct Changes {
    keys: Mutex<(HashSet<Place>, usize)>,
    /// Some may be missing.
    is_lost: AtomicBool,
}

impl Changes {
    fn lock(&self) -> MutexGuard<'_, (HashSet<Place>, usize)> {
        self.keys.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that a key is to be read again; `false` when there is no room for its name.
    pub fn add(&self, place: Place) -> bool {
        let mut keys = self.lock();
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

    /// All of them; from here on they count as read.
    pub fn take(&self) -> HashSet<Place> {
        take(&mut *self.lock()).0
    }

    /// From here on some may be missing.
    pub fn lose(&self) {
        self.is_lost.store(true, Relaxed);
    }

    /// Whether some may be missing, since this was asked last.
    pub fn take_lost(&self) -> bool {
        self.is_lost.swap(false, Relaxed)
    }
}

/// Notifications that were switched on, until they are dropped: then the setting is what it was.
pub struct Notifications {
    connection: Connection,
    before: Option<Bytes>,
}

fn set(value: Bytes) -> Words {
    [words("CONFIG SET"), vec![word(SETTING), value]].concat()
}

impl Notifications {
    /// Switches them on; `None` when the server does not let us.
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

/// Until when a server has told of everything that changed; `None` while nobody listens to it.
#[derive(Default)]
pub struct Heard(Mutex<Option<Instant>>);

impl Heard {
    /// The moment.
    pub fn until(&self) -> Option<Instant> {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn note(&self, until: Option<Instant>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = until;
    }
}

/// Notes what a server tells, until `is_over`; a connection that breaks is opened again.
pub fn watch(number: usize, node: &Node, changes: &Changes, heard: &Heard, is_over: &AtomicBool) {
    while !is_over.load(Relaxed) {
        let listened = listen(number, node, changes, heard, is_over);
        heard.note(None);
        if listened.is_err() {
            thread::sleep(LOOK);
        }
    }
}

fn listen(
    number: usize,
    node: &Node,
    changes: &Changes,
    heard: &Heard,
    is_over: &AtomicBool,
) -> Result<(), ConnectionError> {
    let mut connection = Connection::open(&node.address)?;
    connection.expect_ok(&words("PSUBSCRIBE __keyspace@*__:*"))?;
    // What changed before is not told. That is said first: whoever sees that somebody listens knows it.
    changes.lose();
    let (mut asked, mut is_answered) = (Instant::now(), true);
    heard.note(Some(asked));
    while !is_over.load(Relaxed) {
        if is_answered && asked.elapsed() > LOOK {
            (asked, is_answered) = (Instant::now(), false);
            connection.send(&[words("PING")])?;
        }
        match connection.pushed(LOOK)? {
            Some(message) if is_pong(&message) => {
                is_answered = true;
                heard.note(Some(asked));
            }
            Some(message) => {
                if let Some((db, key)) = changed(&message)
                    && node.address.db.is_none_or(|only| only == db)
                {
                    changes.add((number, db, key));
                }
            }
            None if !is_answered && asked.elapsed() > SILENCE_MAX => {
                return Err(io::Error::from(io::ErrorKind::TimedOut).into());
            }
            None => {}
        }
    }
    Ok(())
}

/// Whether this answers PING, in the form that it has between messages or elsewhere.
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
