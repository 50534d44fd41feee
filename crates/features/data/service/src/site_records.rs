//! Idempotency records in a site of an available namespace, for requests that must not wait for another region.
//!
//! A record is an ordinary hash with a TTL, so it merges into the other sites like the request's own writes. Each call that claims the
//! key adds a field of its own, and reads all fields in the same transaction.
//!
//! Invariant: a call runs the work only if its field was the only one. It removes no other field, and its own only if the work had no
//! effect. So the work runs at most once in a site.

use crate::idempotency::to_error;
use api::{Error, ErrorCode};
use bytes::Bytes;
use command::{Args, Reply};
use host::clock;
use layer::idempotency::{ABANDONED_AFTER, Attempt, Outcome, PAUSE, REPEAT_WAIT, RETENTION, Refusal, Request};
use prost::Message;

/// The names of the records begin with this.
const PREFIX: &str = "polder:idempotency:";

/// Runs commands in one site, as the request's user.
pub trait Site {
    /// The replies, none of which is an error.
    fn call(&self, commands: Vec<Args>) -> impl Future<Output = Result<Vec<Reply>, Error>> + Send;
}

/// The value of a field.
#[derive(Clone, PartialEq, Message)]
struct Claim {
    #[prost(bytes = "vec", tag = "1")]
    fingerprint: Vec<u8>,
    #[prost(uint64, tag = "2")]
    claimed_ms: u64,
    #[prost(bool, tag = "3")]
    is_finished: bool,
    #[prost(bytes = "bytes", optional, tag = "4")]
    response: Option<Bytes>,
}

/// One call's access to a record.
struct Record<'a, S> {
    site: &'a S,
    key: Bytes,
    field: Bytes,
}

/// Runs `work` unless the site has a record of the request. A response is stored if `may_store` accepts it.
pub async fn run_once<E>(
    site: &impl Site,
    request: &Request,
    work: impl Future<Output = Attempt<E>>,
    may_store: impl FnOnce(&Bytes) -> bool,
) -> Result<Outcome<E>, Error> {
    let random = host::keys::random::<16>().map_err(|error| Error::new(ErrorCode::Unavailable, error.to_string()))?;
    let record = Record { site, key: format!("{PREFIX}{}", request.id()).into(), field: random.to_vec().into() };
    let began = clock::now();
    let claim = loop {
        let claim =
            Claim { fingerprint: request.fingerprint().into(), claimed_ms: clock::wall().0, ..Claim::default() };
        let mut others = record.read().await?;
        if others.is_empty() {
            others = record.claim(&claim).await?;
        }
        if others.is_empty() {
            break claim;
        }
        match response_among(others, &claim) {
            Err(Refusal::InProgress) if clock::now().since(began) < REPEAT_WAIT => tokio::time::sleep(PAUSE).await,
            found => return found.map(Outcome::Replayed).map_err(to_error),
        }
    };
    let attempt = work.await;
    // This caller gets the true result in any case. If the write fails, repeats are told that the outcome is unknown.
    let _ = match &attempt {
        Attempt::Ran(response) => {
            let response = Some(response.clone()).filter(may_store);
            record.write(&Claim { is_finished: true, response, ..claim }).await.map(drop)
        }
        Attempt::NotRun(_) => record.release().await,
    };
    Ok(Outcome::Fresh(attempt))
}

/// What the claims of other calls mean for a new one.
fn response_among(others: Vec<Claim>, new: &Claim) -> Result<Bytes, Refusal> {
    let repeats = others.into_iter().filter(|other| other.fingerprint == new.fingerprint);
    match repeats.max_by_key(|other| (other.is_finished, other.claimed_ms)).ok_or(Refusal::KeyReused)? {
        Claim { is_finished: true, response, .. } => response.ok_or(Refusal::ResponseNotStored),
        other if u128::from(new.claimed_ms.saturating_sub(other.claimed_ms)) > ABANDONED_AFTER.as_millis() => {
            Err(Refusal::OutcomeUnknown)
        }
        _ => Err(Refusal::InProgress),
    }
}

impl<S: Site> Record<'_, S> {
    async fn read(&self) -> Result<Vec<Claim>, Error> {
        self.claims_of_others(self.site.call(vec![self.command("HGETALL", [])]).await?.last())
    }

    /// Adds this call's field, and takes it back if there are others or its fate is unknown. Returns those others.
    async fn claim(&self, claim: &Claim) -> Result<Vec<Claim>, Error> {
        let others = self.write(claim).await;
        if !others.as_ref().is_ok_and(Vec::is_empty) {
            // If this fails, a finished claim still outranks the field.
            let _ = self.release().await;
        }
        others
    }

    /// Writes this call's field, and returns the others.
    async fn write(&self, claim: &Claim) -> Result<Vec<Claim>, Error> {
        let word = |word: &'static str| Args::from_iter([Bytes::from(word)]);
        let commands = vec![
            word("MULTI"),
            self.command("HSET", [self.field.clone(), claim.encode_to_vec().into()]),
            self.command("EXPIRE", [RETENTION.as_secs().to_string().into()]),
            self.command("HGETALL", []),
            word("EXEC"),
        ];
        match self.site.call(commands).await?.last() {
            Some(Reply::Array(replies)) if !replies.iter().any(Reply::is_error) => {
                self.claims_of_others(replies.last())
            }
            _ => Err(self.malformed()),
        }
    }

    async fn release(&self) -> Result<(), Error> {
        self.site.call(vec![self.command("HDEL", [self.field.clone()])]).await.map(drop)
    }

    fn command<const N: usize>(&self, name: &'static str, arguments: [Bytes; N]) -> Args {
        [Bytes::from(name), self.key.clone()].into_iter().chain(arguments).collect()
    }

    fn claims_of_others(&self, fields: Option<&Reply>) -> Result<Vec<Claim>, Error> {
        let Some(Reply::Array(fields)) = fields else { return Err(self.malformed()) };
        let claims = fields.chunks(2).filter_map(|pair| match pair {
            [Reply::Bulk(field), _] if *field == self.field => None,
            [_, Reply::Bulk(value)] => Some(Claim::decode(value.clone()).ok()),
            _ => Some(None),
        });
        claims.collect::<Option<_>>().ok_or_else(|| self.malformed())
    }

    fn malformed(&self) -> Error {
        let key = String::from_utf8_lossy(&self.key);
        Error::new(ErrorCode::Internal, format!("the key {key} is not an idempotency record; the request was not run"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_finished_claim_outranks_those_that_lost_the_race() {
        let claim = |claimed_ms| Claim { fingerprint: vec![1], claimed_ms, ..Claim::default() };
        let finished = Claim { is_finished: true, response: Some("1".into()), ..claim(0) };
        let other_request = Claim { fingerprint: vec![2], ..finished.clone() };
        let new = claim(20_000);
        assert_eq!(response_among(vec![finished.clone(), claim(19_000)], &new), Ok("1".into()));
        assert_eq!(response_among(vec![Claim { response: None, ..finished }], &new), Err(Refusal::ResponseNotStored));
        assert_eq!(response_among(vec![claim(0), claim(19_000)], &new), Err(Refusal::InProgress));
        assert_eq!(response_among(vec![claim(0)], &new), Err(Refusal::OutcomeUnknown));
        assert_eq!(response_among(vec![other_request], &new), Err(Refusal::KeyReused));
    }
}
