//! The consistency headers of `POST /data/redis`. They become the `POLDER` commands that a Redis client would send.

use super::invalid;
use api::{CONSISTENCY_HEADER, CONSISTENCY_TOKEN_HEADER, Error, INDEX_HEADER};
use axum::http::HeaderMap;
use bytes::Bytes;
use cluster::Consistency;
use command::{Args, Reply};

/// What a request's headers ask for.
pub struct Choice {
    level: Consistency,
    token: Option<Bytes>,
}

fn polder(subcommand: &'static str, argument: Option<Bytes>) -> Args {
    [Bytes::from("POLDER"), Bytes::from(subcommand)].into_iter().chain(argument).collect()
}

impl Choice {
    /// `None` if the request has neither header.
    pub fn parse(headers: &HeaderMap) -> Result<Option<Choice>, Error> {
        let (level, token) = (headers.get(CONSISTENCY_HEADER), headers.get(CONSISTENCY_TOKEN_HEADER));
        if level.is_none() && token.is_none() {
            return Ok(None);
        }
        let level = level.map(|level| level.to_str().unwrap_or_default().parse::<Consistency>()).transpose();
        let level = level.map_err(|why| invalid(format!("{CONSISTENCY_HEADER}: {why}")))?.unwrap_or_default();
        let token = token.filter(|token| !token.is_empty()).map(|token| Bytes::copy_from_slice(token.as_bytes()));
        Ok(Some(Choice { level, token }))
    }

    /// The commands to run before the request's own.
    pub fn setup(&self) -> impl Iterator<Item = Args> {
        let level = polder("CONSISTENCY", Some(self.level.to_string().into()));
        [level].into_iter().chain(self.token.clone().map(|token| polder("TOKEN", Some(token))))
    }

    /// The commands to run after them, whose replies [`Choice::report`] takes.
    pub fn queries() -> [Args; 2] {
        [polder("TOKEN", None), polder("LASTREAD", None)]
    }

    /// The response's headers. The node knows what served the last read only, so several reads report the level that all have met.
    pub fn report(&self, replies: &[Reply], commands: usize, has_read: bool) -> Vec<(&'static str, String)> {
        let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
        let [Reply::Bulk(token), last_read] = replies else { return Vec::new() };
        let mut headers = vec![(CONSISTENCY_TOKEN_HEADER, text(token))];
        if let Reply::Array(fields) = last_read
            && let [_, Reply::Bulk(level), _, _, _, Reply::Integer(index)] = &fields[..]
            && commands == 1
        {
            headers.extend([(CONSISTENCY_HEADER, text(level)), (INDEX_HEADER, index.to_string())]);
        } else {
            let level = if has_read { self.level } else { Consistency::Linearizable };
            headers.push((CONSISTENCY_HEADER, level.to_string()));
        }
        headers
    }
}
