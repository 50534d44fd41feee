//! Decoding a run: the short, complete requests at the start of a receive buffer, in one pass and without a decoder's state.
//!
//! Invariant: it takes only requests that `Decoder::decode` would decode to the same words, and leaves all others to it.

use bytes::BytesMut;
use command::Args;

/// The most requests of a run, which is also the number of keys that are prefetched together.
const REQUESTS_MAX: usize = 64;
/// The most words of all its requests.
const WORDS_MAX: usize = 256;
/// The most bytes of a run.
pub const RUN_BYTES_MAX: usize = 32 * 1024;

/// The requests at the start of a buffer, as far as they are understood.
struct Layout {
    /// Where each word begins and ends.
    spans: [(u16, u16); WORDS_MAX],
    /// The number of words up to the end of each request.
    ends: [u16; REQUESTS_MAX],
    requests: usize,
    bytes: usize,
}

impl Layout {
    /// Adds the request at `self.bytes`, if it is complete, well-formed and fits.
    #[inline]
    fn add(&mut self, data: &[u8]) -> Option<()> {
        let first = self.requests.checked_sub(1).map_or(0, |last| usize::from(self.ends[last]));
        let (count, mut at) = header(data, self.bytes, b'*').filter(|(count, _)| *count > 0)?;
        for span in self.spans.get_mut(first..first + count)? {
            let (length, begin) = header(data, at, b'$')?;
            at = begin + length + 2;
            data.get(at - 2..at).filter(|line_end| line_end == b"\r\n")?;
            *span = (begin as u16, (at - 2) as u16);
        }
        *self.ends.get_mut(self.requests)? = (first + count) as u16;
        (self.requests, self.bytes) = (self.requests + 1, at);
        Some(())
    }
}

/// The number in a header line of up to four digits, and the position behind the line.
#[inline(always)]
fn header(data: &[u8], at: usize, prefix: u8) -> Option<(usize, usize)> {
    let digit = |byte: u8| usize::from(byte - b'0');
    // No complete request ends within six bytes of a header's start.
    let [_, line @ ..] = data.get(at..)?.first_chunk::<6>().filter(|line| line[0] == prefix)?;
    let (number, digits) = match *line {
        [a @ b'0'..=b'9', b'\r', b'\n', ..] => (digit(a), 1),
        [a @ b'1'..=b'9', b @ b'0'..=b'9', b'\r', b'\n', _] => (digit(a) * 10 + digit(b), 2),
        [a @ b'1'..=b'9', b @ b'0'..=b'9', c @ b'0'..=b'9', b'\r', b'\n'] => {
            (digit(a) * 100 + digit(b) * 10 + digit(c), 3)
        }
        [a @ b'1'..=b'9', b @ b'0'..=b'9', c @ b'0'..=b'9', d @ b'0'..=b'9', b'\r']
            if data.get(at + 6) == Some(&b'\n') =>
        {
            (digit(a) * 1000 + digit(b) * 100 + digit(c) * 10 + digit(d), 4)
        }
        _ => return None,
    };
    Some((number, at + digits + 3))
}

/// Takes a run out of `buffer`, which begins with a request. Its words are slices of one allocation.
#[inline]
pub(super) fn decode<T>(buffer: &mut BytesMut, out: &mut impl Extend<T>, convert: impl Fn(Args) -> T) {
    const _: () = assert!(RUN_BYTES_MAX <= u16::MAX as usize);
    let data = &buffer[..buffer.len().min(RUN_BYTES_MAX)];
    let mut layout = Layout { spans: [(0, 0); WORDS_MAX], ends: [0; REQUESTS_MAX], requests: 0, bytes: 0 };
    while layout.bytes < data.len() && layout.add(data).is_some() {}
    if layout.requests == 0 {
        return;
    }
    let (bytes, mut first) = (buffer.split_to(layout.bytes).freeze(), 0);
    out.extend(layout.ends[..layout.requests].iter().map(|end| {
        let spans = &layout.spans[std::mem::replace(&mut first, usize::from(*end))..usize::from(*end)];
        let word = |(begin, end): &(u16, u16)| bytes.slice(usize::from(*begin)..usize::from(*end));
        convert(match spans {
            [name, key] => [word(name), word(key)].into(),
            [name, key, value] => [word(name), word(key), word(value)].into(),
            _ => spans.iter().map(word).collect(),
        })
    }));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::{Decoder, ProtocolError, encode_request};
    use proptest::prelude::*;

    /// All requests of a stream that arrives in pieces, and the error that ends it.
    fn requests(stream: &[u8], piece: usize, uses_runs: bool) -> (Vec<Args>, Option<ProtocolError>) {
        let (mut decoder, mut buffer, mut all) = (Decoder::new(), BytesMut::new(), Vec::new());
        for piece in stream.chunks(piece) {
            buffer.extend_from_slice(piece);
            loop {
                if uses_runs {
                    decoder.decode_run(&mut buffer, &mut all, |args| args);
                }
                match decoder.decode(&mut buffer) {
                    Ok(Some(args)) => all.push(args),
                    Ok(None) => break,
                    Err(error) => return (all, Some(error)),
                }
            }
        }
        (all, None)
    }

    #[test]
    fn a_pipeline_is_taken_a_run_at_a_time() {
        let mut stream = Vec::new();
        (0..100).for_each(|n| encode_request(&["SET", "key", &n.to_string()], &mut stream));
        let (mut buffer, mut all) = (BytesMut::from(&stream[..stream.len() - 1]), Vec::new());
        for taken in [REQUESTS_MAX, 99, 99] {
            decode(&mut buffer, &mut all, |args| args);
            assert_eq!(all.len(), taken);
        }
        assert_eq!(all[98][2], "98");
    }

    proptest! {
        #[test]
        fn runs_change_no_request_and_no_error(
            lengths in prop::collection::vec(prop::collection::vec(prop_oneof![9 => 0..12usize, 1 => 0..12_000usize], 0..8), 1..90),
            damage in prop::collection::vec((any::<prop::sample::Index>(), prop::sample::select(b"0 9*$-\r\n".to_vec())), 0..2),
            piece in prop_oneof![1..200usize, Just(usize::MAX)],
        ) {
            let mut stream = Vec::new();
            for lengths in &lengths {
                encode_request(&Vec::from_iter(lengths.iter().map(|length| vec![b'7'; *length])), &mut stream);
            }
            for (at, byte) in damage {
                let at = at.index(stream.len().min(200));
                stream[at] = byte;
            }
            prop_assert_eq!(requests(&stream, piece, true), requests(&stream, piece, false));
        }
    }
}
