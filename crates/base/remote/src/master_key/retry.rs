//! What the key services have in common: bounded retries, and the decoding of answers.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use encryption::{KeyError, SECRET_BYTES};
use serde_json::Value;
use std::time::{Duration, Instant};
use stdx::Backoff;

/// Bounds one request.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// No attempt starts later than this after the first.
const RETRY_FOR: Duration = Duration::from_secs(10);
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// How much of a service's error text is repeated.
const MESSAGE_CHARS_MAX: usize = 300;

/// Why one attempt failed.
pub(super) enum Failure {
    /// The service is away or busy.
    Transient(String),
    /// Another attempt would end the same way.
    Final(KeyError),
}

/// Repeats `attempt` while it fails transiently.
pub(super) fn retry<T>(mut attempt: impl FnMut() -> Result<T, Failure>) -> Result<T, KeyError> {
    let (started, mut backoff) = (Instant::now(), Backoff::new(FIRST_PAUSE, PAUSE_MAX));
    loop {
        let pause = backoff.next_pause();
        match attempt() {
            Ok(value) => return Ok(value),
            Err(Failure::Final(error)) => return Err(error),
            Err(Failure::Transient(why)) if started.elapsed() + pause > RETRY_FOR => {
                return Err(KeyError::Unavailable(format!("{why} (tried for {} s)", started.elapsed().as_secs())));
            }
            Err(Failure::Transient(_)) => std::thread::sleep(pause),
        }
    }
}

/// A service's text, shortened and escaped for one line.
pub(super) fn quote(text: &str) -> String {
    let line = text.split_whitespace().collect::<Vec<_>>().join(" ");
    stdx::escape(&line.chars().take(MESSAGE_CHARS_MAX).collect::<String>()).to_string()
}

/// The data key in a field of the answer of the key `name`.
pub(super) fn secret(field: &Value, name: &str) -> Result<[u8; SECRET_BYTES], KeyError> {
    let secret = field.as_str().and_then(|text| STANDARD.decode(text).ok()?.try_into().ok());
    secret.ok_or_else(|| KeyError::Unavailable(format!("{name}: the answer holds no data key")))
}
