//! A look at the requests in a receive buffer, ahead of decoding them. Its results are hints: nothing is consumed or validated.

/// Requests with more words end the look.
const WORDS_MAX: usize = 8;
/// So do words whose length has more digits.
const DIGITS_MAX: usize = 3;

/// The name and the first argument of each request at the start of `buffer`, while the requests are complete, short and have an argument.
pub fn peek_requests(mut buffer: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    std::iter::from_fn(move || {
        let count = length(&mut buffer, b'*').filter(|count| (2..=WORDS_MAX).contains(count))?;
        let first = (word(&mut buffer)?, word(&mut buffer)?);
        (2..count).try_for_each(|_| word(&mut buffer).map(drop))?;
        Some(first)
    })
    .fuse()
}

fn length(buffer: &mut &[u8], prefix: u8) -> Option<usize> {
    let line = buffer.strip_prefix(&[prefix])?;
    let digits = line.iter().take(DIGITS_MAX).take_while(|byte| byte.is_ascii_digit()).count();
    *buffer = line[digits..].strip_prefix(b"\r\n")?;
    Some(line[..digits].iter().fold(0, |number, digit| number * 10 + usize::from(digit - b'0')))
}

fn word<'a>(buffer: &mut &'a [u8]) -> Option<&'a [u8]> {
    let len = length(buffer, b'$')?;
    buffer.split_off(..len + 2).map(|word| &word[..len])
}

#[cfg(test)]
mod tests {
    use super::*;

    const PIPELINE: &[u8] = b"*2\r\n$3\r\nGET\r\n$1\r\na\r\n*3\r\n$4\r\nHGET\r\n$2\r\n\r\n\r\n$1\r\nf\r\n";

    #[test]
    fn only_complete_requests_are_seen() {
        let all: [(&[u8], &[u8]); 2] = [(b"GET", b"a"), (b"HGET", b"\r\n")];
        for cut in 0..=PIPELINE.len() {
            let complete = usize::from(cut >= 20) + usize::from(cut == PIPELINE.len());
            assert_eq!(Vec::from_iter(peek_requests(&PIPELINE[..cut])), all[..complete], "{cut}");
        }
    }

    #[test]
    fn other_input_ends_the_look() {
        let inputs: [&[u8]; 5] =
            [b"GET a\r\n", b"*1\r\n$4\r\nPING\r\n", b"*2\r\n$-1\r\n", b"*2\r\n$99999999999999999999999\r\n", b"*\r\n"];
        for input in inputs {
            assert_eq!(peek_requests(&[input, PIPELINE].concat()).count(), 0, "{}", input.escape_ascii());
        }
    }
}
