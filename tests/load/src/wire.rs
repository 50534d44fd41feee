//! As much of protobuf and of gRPC's frames as the generator needs: a request is a few fields, and a generated client would cost more than
//! the request.

use bytes::{Buf as _, Bytes, BytesMut};

/// Appends a number as a varint.
fn varint(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

/// Appends a length-delimited field.
pub fn bytes(out: &mut Vec<u8>, field: u8, value: &[u8]) {
    out.push(field << 3 | 2);
    varint(out, value.len() as u64);
    out.extend_from_slice(value);
}

/// Appends a field that is a number; a negative one as two's complement.
pub fn number(out: &mut Vec<u8>, field: u8, value: i64) {
    out.push(field << 3);
    varint(out, value as u64);
}

/// A message with its head: not compressed, and its length.
pub fn frame(message: &[u8]) -> Vec<u8> {
    let mut frame = Vec::with_capacity(message.len() + 5);
    frame.push(0);
    frame.extend_from_slice(&(message.len() as u32).to_be_bytes());
    frame.extend_from_slice(message);
    frame
}

/// Takes the first whole message from what was received.
pub fn take_frame(received: &mut BytesMut) -> Option<Bytes> {
    let length = u32::from_be_bytes(received.get(1..5)?.try_into().ok()?) as usize;
    if received.len() < 5 + length {
        return None;
    }
    received.advance(5);
    Some(received.split_to(length).freeze())
}

/// The number in a field; 0 when it is left out, or the message malformed.
pub fn number_of(mut message: &[u8], field: u8) -> u64 {
    let mut numbers = std::iter::from_fn(|| {
        loop {
            let (tag, number) = (take_varint(&mut message)?, take_varint(&mut message)?);
            match tag & 7 {
                0 => return Some((tag >> 3, number)),
                2 => message = message.get(usize::try_from(number).ok()?..)?,
                _ => return None,
            }
        }
    });
    numbers.find(|(found, _)| *found == u64::from(field)).map_or(0, |(_, number)| number)
}

/// The contents of all length-delimited fields with this number; nothing more once the message is malformed.
pub fn all(mut message: &[u8], field: u8) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        loop {
            let tag = take_varint(&mut message)?;
            let value = match tag & 7 {
                0 => {
                    take_varint(&mut message)?;
                    continue;
                }
                2 => {
                    let length = usize::try_from(take_varint(&mut message)?).ok()?;
                    let (value, rest) = message.split_at_checked(length)?;
                    message = rest;
                    value
                }
                _ => return None,
            };
            if tag >> 3 == u64::from(field) {
                return Some(value);
            }
        }
    })
}

fn take_varint(message: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for shift in (0..64).step_by(7) {
        let (byte, rest) = message.split_first()?;
        *message = rest;
        number |= u64::from(byte & 0x7F) << shift;
        if byte & 0x80 == 0 {
            return Some(number);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_is_read() {
        let mut message = Vec::new();
        number(&mut message, 4, -1);
        bytes(&mut message, 11, &[7; 300]);
        bytes(&mut message, 2, b"other");
        bytes(&mut message, 11, b"again");
        assert_eq!(all(&message, 11).collect::<Vec<_>>(), [&[7; 300][..], b"again"]);
        assert_eq!(all(&message[..20], 11).count(), 0, "a message that was cut");
        number(&mut message, 3, 300);
        assert_eq!([3, 4, 5, 11].map(|field| number_of(&message, field)), [300, u64::MAX, 0, 0]);
    }

    #[test]
    fn frames_come_in_pieces() {
        let sent = [frame(b"one"), frame(b"")].concat();
        let mut received = BytesMut::from(&sent[..6]);
        assert_eq!(take_frame(&mut received), None);
        received.extend_from_slice(&sent[6..]);
        assert_eq!(take_frame(&mut received).as_deref(), Some(&b"one"[..]));
        assert_eq!(take_frame(&mut received).as_deref(), Some(&b""[..]));
        assert!(take_frame(&mut received).is_none());
    }
}
