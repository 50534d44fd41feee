//! Trace and span IDs, and the `traceparent` of W3C Trace Context.

use axum::http::{HeaderMap, HeaderName};
use std::cell::RefCell;
use std::hash::{BuildHasher, RandomState};
use stdx::Rng;

static TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");

thread_local! {
    static RNG: RefCell<Rng> = RefCell::new(Rng::new(RandomState::new().hash_one(())));
}

/// Draws from this thread's generator, which is not fit for secrets.
pub(super) fn random<T>(draw: impl FnOnce(&mut Rng) -> T) -> T {
    RNG.with_borrow_mut(draw)
}

/// The ID of a new trace. It is never zero.
pub(super) fn new_trace_id() -> u128 {
    random(|rng| (u128::from(rng.next_u64()) << 64 | u128::from(rng.next_u64())).max(1))
}

/// The caller's span.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TraceContext {
    /// Big-endian. A `u128` would raise the alignment of every call that holds it.
    pub trace_id: [u8; 16],
    /// The caller's span.
    pub span_id: [u8; 8],
    /// The caller records its own span.
    pub is_sampled: bool,
}

impl TraceContext {
    /// Parses `VERSION-TRACE-SPAN-FLAGS`. `None` if it is malformed.
    pub fn parse(text: &[u8]) -> Option<TraceContext> {
        let mut fields = text.trim_ascii().split(|byte| *byte == b'-');
        let [version] = hex(fields.next()?)?;
        let (trace_id, span_id) = (hex(fields.next()?)?, hex(fields.next()?)?);
        let [flags] = hex(fields.next()?)?;
        // Later versions may append fields. 0xff is reserved as invalid.
        let is_known = version != 0xff && (version > 0 || fields.next().is_none());
        let is_valid = is_known && trace_id != [0; 16] && span_id != [0; 8];
        is_valid.then_some(TraceContext { trace_id, span_id, is_sampled: flags & 1 == 1 })
    }

    /// The context in a request's headers or gRPC metadata. Two `traceparent` headers count as none.
    pub fn from_headers(headers: &HeaderMap) -> Option<TraceContext> {
        let mut values = headers.get_all(&TRACEPARENT).into_iter();
        let only = values.next().filter(|_| values.next().is_none())?;
        TraceContext::parse(only.as_bytes())
    }
}

/// Exactly `2 * N` lower-case hexadecimal digits.
fn hex<const N: usize>(text: &[u8]) -> Option<[u8; N]> {
    let digit = |c: u8| match c {
        b'0'..=b'9' => Some(c - b'0'),
        b'a'..=b'f' => Some(c - b'a' + 10),
        _ => None,
    };
    if text.len() != 2 * N {
        return None;
    }
    let mut bytes = [0; N];
    for (byte, [high, low]) in bytes.iter_mut().zip(text.as_chunks::<2>().0) {
        *byte = digit(*high)? << 4 | digit(*low)?;
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TRACE: &str = "0123456789abcdef0123456789abcdef";
    const SPAN: &str = "00000000000000a1";

    fn sampled(text: String) -> Option<bool> {
        TraceContext::parse(text.as_bytes()).map(|context| context.is_sampled)
    }

    #[test]
    fn a_traceparent_is_parsed() {
        let context = TraceContext::parse(format!("00-{TRACE}-{SPAN}-01").as_bytes()).unwrap();
        assert_eq!(format!("{:032x}", u128::from_be_bytes(context.trace_id)), TRACE);
        assert_eq!((u64::from_be_bytes(context.span_id), context.is_sampled), (0xa1, true));
        assert_eq!(sampled(format!("00-{TRACE}-{SPAN}-02")), Some(false));
        assert_eq!(sampled(format!(" 00-{TRACE}-{SPAN}-03\r\n")), Some(true));
        assert_eq!(sampled(format!("07-{TRACE}-{SPAN}-01-more")), Some(true));
    }

    #[test]
    fn a_malformed_traceparent_is_ignored() {
        for text in [
            String::new(),
            format!("00-{TRACE}-{SPAN}"),
            format!("00-{TRACE}-{SPAN}-01-more"),
            format!("ff-{TRACE}-{SPAN}-01"),
            format!("00-{}-{SPAN}-01", TRACE.to_uppercase()),
            format!("00-{}-{SPAN}-01", "0".repeat(32)),
            format!("00-{TRACE}-{}-01", "0".repeat(16)),
            format!("00-{TRACE}0-{SPAN}-01"),
            format!("00-{TRACE}-{SPAN}-é"),
        ] {
            assert_eq!(sampled(text.clone()), None, "{text}");
        }
    }
}
