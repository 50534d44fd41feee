//! Commands that Redis logs, but that Polder does not take in that form.

use super::log::Entry;
use crate::connection::{Words, on_key, word, words};
use crate::file::FileError;
use crate::int;
use bytes::Bytes;
use command::Reply;

fn is(word: &[u8], name: &str) -> bool {
    word.eq_ignore_ascii_case(name.as_bytes())
}

/// The command as a client of Polder would send it, and whether an idempotency option was left out.
pub fn as_client_sends(entry: &Entry) -> (Words, bool) {
    let (mut words, mut is_idempotent) = (entry.words.clone(), false);
    if entry.is("restore-asking") {
        words[0] = word("RESTORE");
    } else if entry.is("xadd") || entry.is("xtrim") {
        let mut at = 2;
        while let Some([option, next]) = words.get(at..at + 2) {
            match &option.to_ascii_lowercase()[..] {
                b"nomkstream" | b"keepref" | b"delref" | b"acked" => at += 1,
                b"maxlen" | b"minid" => at += if next == "=" || next == "~" { 3 } else { 2 },
                // `MAXLEN ~ 10 LIMIT 5` is logged as `MAXLEN = <the resulting length> LIMIT 5`, and loaded without a limit.
                b"limit" => drop(words.drain(at..at + 2)),
                // Duplicates are not logged, so the entry is added in any case.
                option @ (b"idmp" | b"idmpauto") => {
                    let end = at + if option == b"idmp" { 3 } else { 2 };
                    words.drain(at..end.min(words.len()));
                    is_idempotent = true;
                }
                _ => break,
            }
        }
    }
    (words, is_idempotent)
}

/// `XNACK key group SILENT|FAIL|FATAL IDS count id... [RETRYCOUNT count] [FORCE]` of Redis 8.8.
pub struct Release<'w> {
    key: &'w Bytes,
    group: &'w Bytes,
    mode: &'w Bytes,
    ids: &'w [Bytes],
    deliveries: Option<u64>,
    force: bool,
}

impl<'w> Release<'w> {
    /// `None` if the words are malformed.
    pub fn parse(words: &'w [Bytes]) -> Option<Release<'w>> {
        let number = |word: &Bytes| std::str::from_utf8(word).ok()?.parse::<u64>().ok();
        let [_, key, group, mode, options @ ..] = words else { return None };
        let (mut release, mut rest) = (Release { key, group, mode, ids: &[], deliveries: None, force: false }, options);
        loop {
            match rest {
                [] => return Some(release),
                [option, count, more @ ..] if is(option, "ids") => {
                    (release.ids, rest) = more.split_at_checked(usize::try_from(number(count)?).ok()?)?;
                }
                [option, count, more @ ..] if is(option, "retrycount") => {
                    (release.deliveries, rest) = (Some(number(count)?), more)
                }
                [option, more @ ..] if is(option, "force") => (release.force, rest) = (true, more),
                _ => return None,
            }
        }
    }

    /// Gives the entries to the consumer with the empty name, as delivered long ago. Returns the first error reply.
    ///
    /// # Errors
    /// Those of `run`.
    pub fn apply(&self, mut run: impl FnMut(Words) -> Result<Reply, FileError>) -> Result<Reply, FileError> {
        for id in self.ids {
            let question = [on_key("XPENDING", self.key), vec![self.group.clone(), id.clone(), id.clone(), word("1")]];
            let before = match run(question.concat())? {
                Reply::Array(found) => match found.first() {
                    Some(Reply::Array(entry)) => entry.last().map_or(0, int),
                    _ if self.force => 0,
                    _ => continue,
                },
                error => return Ok(error),
            };
            let deliveries = self.deliveries.unwrap_or(match self.mode {
                mode if is(mode, "silent") => before.saturating_sub(1),
                mode if is(mode, "fatal") => i64::MAX as u64,
                _ => before,
            });
            let claim = vec![self.group.clone(), Bytes::new(), word("0"), id.clone()];
            let options = words(&format!("TIME 0 RETRYCOUNT {deliveries} FORCE JUSTID"));
            if let error @ Reply::Error(_) = run([on_key("XCLAIM", self.key), claim, options].concat())? {
                return Ok(error);
            }
        }
        Ok(Reply::OK)
    }
}
