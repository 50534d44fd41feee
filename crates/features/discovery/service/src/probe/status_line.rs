//! Accepts several blanks between the parts of a status line, as Consul's checks do. The HTTP library has no option for that.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, ReadBuf};

/// Drops each blank that follows another in the first line.
pub(super) struct SingleSpaced<R> {
    inner: R,
    /// The last byte of the first line so far.
    last: u8,
}

impl<R> SingleSpaced<R> {
    pub fn new(inner: R) -> SingleSpaced<R> {
        SingleSpaced { inner, last: 0 }
    }
}

impl<R: AsyncRead + Unpin> AsyncRead for SingleSpaced<R> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let start = buf.filled().len();
        loop {
            ready!(Pin::new(&mut self.inner).poll_read(cx, buf))?;
            let (bytes, mut kept) = (buf.filled_mut(), start);
            let end = bytes.len();
            for at in start..end {
                let is_dropped = (self.last, bytes[at]) == (b' ', b' ');
                self.last = if self.last == b'\n' { b'\n' } else { bytes[at] };
                bytes[kept] = bytes[at];
                kept += usize::from(!is_dropped);
            }
            buf.set_filled(kept);
            // An empty result would mean the end of the stream.
            if kept > start || end == start {
                return Poll::Ready(Ok(()));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::AsyncReadExt as _;

    #[tokio::test]
    async fn only_the_first_line_loses_blanks() {
        let (parts, mut text) = (b"HTTP/1.1 ".chain(&b" "[..]).chain(&b" 200  OK\r\n\r\na  b"[..]), String::new());
        SingleSpaced::new(parts).read_to_string(&mut text).await.unwrap();
        assert_eq!(text, "HTTP/1.1 200 OK\r\n\r\na  b");
    }
}
