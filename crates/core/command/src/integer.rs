//! Integers as Redis reads them.

/// A 64-bit integer in its one canonical form: no spaces, no plus sign, no leading zeros, no `-0`.
#[inline]
#[must_use]
pub fn integer(word: &[u8]) -> Option<i64> {
    let (negative, digits) = match word {
        [b'-', rest @ ..] => (true, rest),
        _ => (false, word),
    };
    match digits {
        [b'0'] if !negative => return Some(0),
        [b'1'..=b'9', ..] if digits.len() <= 19 => {}
        _ => return None,
    }
    let mut value = 0i128;
    for d in digits {
        if !d.is_ascii_digit() {
            return None;
        }
        value = value * 10 + i128::from(d - b'0');
    }
    i64::try_from(if negative { -value } else { value }).ok()
}
