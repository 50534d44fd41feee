//! Replies and, for our own clients, requests as bytes.

use command::{Reply, double};
use memchr::memchr2;

/// The version of the protocol a connection speaks; 2 until HELLO says otherwise.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Hash)]
pub enum Version {
    /// RESP2.
    #[default]
    V2,
    /// RESP3.
    V3,
}

/// Appends `reply` to `out`. Types that RESP2 lacks become those by which Redis replaces them.
#[inline]
pub fn encode(reply: &Reply, version: Version, out: &mut Vec<u8>) {
    match reply {
        Reply::Simple(text) if text == "OK" => out.extend_from_slice(b"+OK\r\n"),
        _ => encode_any(reply, version, out),
    }
}

fn encode_any(reply: &Reply, version: Version, out: &mut Vec<u8>) {
    match reply {
        Reply::Simple(text) => line(out, b'+', text.as_bytes()),
        Reply::Error(text) => line(out, b'-', text.as_bytes()),
        Reply::Integer(v) if *v >= 0 => header(out, b':', v.unsigned_abs()),
        Reply::Integer(v) => {
            out.push(b':');
            header(out, b'-', v.unsigned_abs());
        }
        Reply::Bulk(bytes) => bulk(out, b'$', bytes),
        Reply::Array(items) => aggregate(out, b'*', items, version),
        Reply::Null if version == Version::V2 => out.extend_from_slice(b"$-1\r\n"),
        Reply::NullArray if version == Version::V2 => out.extend_from_slice(b"*-1\r\n"),
        Reply::Null | Reply::NullArray => out.extend_from_slice(b"_\r\n"),
        Reply::Map(pairs) => {
            match version {
                Version::V2 => header(out, b'*', (pairs.len() * 2) as u64),
                Version::V3 => header(out, b'%', pairs.len() as u64),
            }
            for (key, value) in pairs {
                encode(key, version, out);
                encode(value, version, out);
            }
        }
        Reply::Set(items) => aggregate(out, if version == Version::V2 { b'*' } else { b'~' }, items, version),
        Reply::Push(items) => aggregate(out, if version == Version::V2 { b'*' } else { b'>' }, items, version),
        Reply::Double(v) => match version {
            Version::V2 => bulk(out, b'$', &double::to_text(*v)),
            Version::V3 => line(out, b',', &double::to_text(*v)),
        },
        Reply::Boolean(v) => out.extend_from_slice(match (version, v) {
            (Version::V2, true) => b":1\r\n",
            (Version::V2, false) => b":0\r\n",
            (Version::V3, true) => b"#t\r\n",
            (Version::V3, false) => b"#f\r\n",
        }),
        Reply::Verbatim(_, text) if version == Version::V2 => bulk(out, b'$', text),
        Reply::Verbatim(format, text) => {
            header(out, b'=', (text.len() + format.len() + 1) as u64);
            out.extend_from_slice(format);
            out.push(b':');
            out.extend_from_slice(text);
            end(out);
        }
    }
}

/// Appends the request of `words` to `out`.
pub fn encode_request<W: AsRef<[u8]>>(words: &[W], out: &mut Vec<u8>) {
    header(out, b'*', words.len() as u64);
    for word in words {
        bulk(out, b'$', word.as_ref());
    }
}

fn aggregate(out: &mut Vec<u8>, kind: u8, items: &[Reply], version: Version) {
    header(out, kind, items.len() as u64);
    for item in items {
        encode(item, version, out);
    }
}

fn bulk(out: &mut Vec<u8>, kind: u8, bytes: &[u8]) {
    header(out, kind, bytes.len() as u64);
    out.extend_from_slice(bytes);
    end(out);
}

/// A line of text. Line ends within it would break the stream, so they become blanks, as in Redis.
fn line(out: &mut Vec<u8>, kind: u8, text: &[u8]) {
    out.push(kind);
    if memchr2(b'\r', b'\n', text).is_none() {
        out.extend_from_slice(text);
    } else {
        out.extend(text.iter().map(|b| if matches!(b, b'\r' | b'\n') { b' ' } else { *b }));
    }
    end(out);
}

/// A line with a number. Each short form is one store of a fixed size.
#[inline]
fn header(out: &mut Vec<u8>, kind: u8, number: u64) {
    let digit = |place: u64| b'0' + (number / place % 10) as u8;
    match number {
        0..10 => out.extend_from_slice(&[kind, digit(1), b'\r', b'\n']),
        10..100 => out.extend_from_slice(&[kind, digit(10), digit(1), b'\r', b'\n']),
        100..1000 => out.extend_from_slice(&[kind, digit(100), digit(10), digit(1), b'\r', b'\n']),
        _ => long_header(out, kind, number),
    }
}

fn long_header(out: &mut Vec<u8>, kind: u8, mut number: u64) {
    /// The longest decimal form of a 64-bit number.
    const DIGITS_MAX: usize = 20;
    let mut line = [0; 1 + DIGITS_MAX + 2];
    let mut at = 1 + DIGITS_MAX;
    line[at..].copy_from_slice(b"\r\n");
    while number > 0 {
        at -= 1;
        line[at] = b'0' + (number % 10) as u8;
        number /= 10;
    }
    line[at - 1] = kind;
    out.extend_from_slice(&line[at - 1..]);
}

fn end(out: &mut Vec<u8>) {
    out.extend_from_slice(b"\r\n");
}
