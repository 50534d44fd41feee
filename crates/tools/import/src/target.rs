//! Writes items to Polder. After any connection failure or leader change, a key still ends up as in the source: a command is resent
//! only if it is idempotent, or after the key's state has been read.

use crate::Error;
use crate::client::{Client, is_retryable};
use crate::commands::{elements_of, stream_rest, whole};
use crate::connection::{ConnectionError, Words, on_key, words};
use crate::item::{Content, Item};
use crate::mend::{look, mend, mend_rest};
use crate::report::Reason;
use bytes::Bytes;
use command::Reply;
use state::rdb::Value;

/// The writer of items.
pub struct Target<'a> {
    pub(crate) client: Client<'a>,
    /// Whether a value in parts overwrites the existing one. Otherwise only the differences are written.
    pub(crate) overwrites: bool,
    /// Keys that could not be updated in place. They were deleted, and must be rewritten.
    pub(crate) to_rewrite: Vec<Bytes>,
    /// Bytes written.
    pub(crate) written: u64,
    /// A key that was refused: the rest of its parts is dropped.
    dropped: Option<(u32, Bytes)>,
}

impl<'a> Target<'a> {
    /// A target that overwrites existing values.
    pub fn new(client: Client<'a>) -> Target<'a> {
        Target { client, overwrites: true, to_rewrite: Vec::new(), written: 0, dropped: None }
    }

    /// Writes items, and says which were refused.
    ///
    /// # Errors
    /// The target is unavailable for too long.
    pub fn put(&mut self, items: &[Item]) -> Result<Vec<(u32, Bytes, Reason)>, Error> {
        let mut refused = Vec::new();
        // Whole values share an exchange; a part waits for the one before it.
        let together = |a: &Item, b: &Item| {
            a.db == b.db && [a, b].iter().all(|i| matches!(i.content, Content::Whole(..) | Content::Nothing))
        };
        for run in items.chunk_by(together) {
            match run {
                [item] if matches!(item.content, Content::Part(..) | Content::End(..)) => {
                    // The first part starts a key again.
                    if matches!(item.content, Content::Part(_, 0)) {
                        self.dropped = None;
                    }
                    let is_dropped = self.dropped.as_ref().is_some_and(|(db, key)| *db == item.db && *key == item.key);
                    if !is_dropped && let Some(reason) = self.put_part(item)? {
                        self.client.ask(item.db, on_key("DEL", &item.key))?;
                        self.dropped = Some((item.db, item.key.clone()));
                        if self.overwrites {
                            refused.push((item.db, item.key.clone(), reason));
                        } else {
                            self.to_rewrite.push(item.key.clone());
                        }
                    }
                }
                run => self.put_whole(run, &mut refused)?,
            }
        }
        Ok(refused)
    }

    fn put_whole(&mut self, items: &[Item], refused: &mut Vec<(u32, Bytes, Reason)>) -> Result<(), Error> {
        let mut open: Vec<&Item> = items.iter().collect();
        let mut retries = self.client.retries();
        while let Some(first) = open.first() {
            let commands: Vec<_> = open.iter().map(|item| whole(item)).collect();
            let reason = match self.client.attempt(first.db, &commands) {
                Ok(replies) => {
                    let mut reason = String::new();
                    let mut replies = replies.into_iter();
                    open.retain(|item| match replies.next() {
                        Some(reply @ Reply::Error(_)) => {
                            let text = error(&reply);
                            if is_retryable(&reply) {
                                reason = text;
                                return true;
                            }
                            refused.push((item.db, item.key.clone(), Reason::Refused(text)));
                            false
                        }
                        _ => {
                            self.written += item.data_bytes() as u64;
                            false
                        }
                    });
                    if open.is_empty() {
                        break;
                    }
                    reason
                }
                Err(error) => error.to_string(),
            };
            retries.wait(self.client.address(), &reason)?;
        }
        Ok(())
    }

    /// Atomically writes what the target lacks of a part. Returns the reason if it is refused. Each attempt reads the key under
    /// WATCH, so an attempt with an unknown outcome is not applied twice, and is harmless if it arrives late.
    fn put_part(&mut self, item: &Item) -> Result<Option<Reason>, Error> {
        let questions = if self.is_written_whole(item) { Vec::new() } else { look(item) };
        let look = [vec![words("UNWATCH"), on_key("WATCH", &item.key)], questions].concat();
        let mut retries = self.client.retries();
        loop {
            let reason = match self.client.attempt(item.db, &look) {
                Ok(answers) => match answers.iter().find(|answer| is_retryable(answer)) {
                    Some(busy) => error(busy),
                    None => match self.lacking(item, answers.get(2..).unwrap_or_default())? {
                        Some(commands) if commands.is_empty() => return Ok(None),
                        Some(commands) => match self.transact(item.db, commands) {
                            Ok(refused) => return Ok(refused),
                            Err(reason) => reason,
                        },
                        None => return Ok(Some(Reason::Refused("the stream was replaced".to_owned()))),
                    },
                },
                Err(ConnectionError::TooLarge) => return Ok(Some(Reason::TooLarge)),
                Err(error) => error.to_string(),
            };
            retries.wait(self.client.address(), &reason)?;
        }
    }

    /// Whether a part is written without reading the target first. Appending to a list or a stream is not idempotent.
    fn is_written_whole(&self, item: &Item) -> bool {
        match &item.content {
            Content::Part(Value::List(_) | Value::Stream(_), before) => self.overwrites && *before == 0,
            Content::Part(..) => self.overwrites,
            _ => false,
        }
    }

    /// The commands that update a part, given the replies to `look`; `None` if the value must be rewritten.
    fn lacking(&mut self, item: &Item, answers: &[Reply]) -> Result<Option<Vec<Words>>, Error> {
        let key = &item.key;
        Ok(match &item.content {
            Content::Part(Value::Stream(rest), 0) if rest.entries.is_empty() => Some(stream_rest(key, rest, 0)),
            Content::Part(Value::Stream(rest), before) if rest.entries.is_empty() => {
                let Some(theirs) = self.client.stream_rest(item.db, key)? else { return Ok(None) };
                mend_rest(key, &self.client.attainable(item.db, key, rest, &theirs)?, &theirs, *before)
            }
            Content::Part(value, before) if self.is_written_whole(item) => {
                let begin = (*before == 0).then(|| on_key("DEL", key));
                Some(begin.into_iter().chain(elements_of(key, value)).collect())
            }
            _ => Some(mend(item, answers)),
        })
    }

    /// Runs commands in a transaction. `Ok` has the reason if they are refused, and `Err` the reason to retry.
    fn transact(&mut self, db: u32, commands: Vec<Words>) -> Result<Option<Reason>, String> {
        let bytes: usize = commands.iter().flatten().map(Bytes::len).sum();
        let transaction: Vec<Words> = [vec![words("MULTI")], commands, vec![words("EXEC")]].concat();
        let mut replies = self.client.attempt(db, &transaction).map_err(|error| error.to_string())?;
        let reply = replies.pop().unwrap_or(Reply::Null);
        // The cause is in the command's reply; EXEC reports only that one failed.
        let said = if let Reply::Array(all) = &reply { all } else { &replies };
        match said.iter().chain([&reply]).find(|reply| matches!(reply, Reply::Error(_))) {
            Some(cause) if is_retryable(cause) || is_retryable(&reply) => Err(error(cause)),
            Some(cause) => Ok(Some(Reason::Refused(error(cause)))),
            None if matches!(reply, Reply::Array(_)) => {
                self.written += bytes as u64;
                Ok(None)
            }
            // The key has changed meanwhile: by an earlier attempt, perhaps.
            None => Err("the key keeps changing".to_owned()),
        }
    }
}

/// The text of an error.
pub fn error(reply: &Reply) -> String {
    match reply {
        Reply::Error(text) => text.to_string(),
        _ => String::new(),
    }
}
