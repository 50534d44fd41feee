//! Writes the commands of one log entry in RESP.

use command::export::ExportOptions;

/// The repeated arguments of one command. It is even, so that pairs stay together.
const WORDS_MAX: usize = 1_024;

/// The commands of the current entry, and the state of the stream that they continue.
pub(crate) struct Commands {
    pub(crate) options: ExportOptions,
    marker: String,
    selected: Option<u16>,
    bytes: Vec<u8>,
    /// The commands in `bytes`, besides `SELECT`.
    count: usize,
}

impl Commands {
    pub(super) fn new(options: ExportOptions, marker: String) -> Commands {
        Commands { options, marker, selected: None, bytes: Vec::new(), count: 0 }
    }

    /// A name or an element that the data does not have. It must be gone by the end of the entry.
    pub(crate) fn marker(&self, number: usize) -> Vec<u8> {
        format!("{}-{number}", self.marker).into_bytes()
    }

    pub(super) fn select(&mut self, db: u16) {
        if self.selected.replace(db) != Some(db) {
            encode(&[b"SELECT", db.to_string().as_bytes()], &[] as &[&[u8]], &mut self.bytes);
        }
    }

    pub(crate) fn push(&mut self, words: &[&[u8]]) {
        self.push_with(words, &[] as &[&[u8]]);
    }

    /// One command of `head` and all of `rest`.
    pub(crate) fn push_with(&mut self, head: &[&[u8]], rest: &[impl AsRef<[u8]>]) {
        encode(head, rest, &mut self.bytes);
        self.count += 1;
    }

    /// As many commands that begin with `head` as `items` need, so none for no items.
    pub(crate) fn push_each(&mut self, head: &[&[u8]], items: &[impl AsRef<[u8]>]) {
        items.chunks(WORDS_MAX).for_each(|chunk| self.push_with(head, chunk));
    }

    /// Moves the entry's commands to `stream`, as one transaction.
    pub(super) fn finish_entry(&mut self, stream: &mut Vec<u8>) {
        let bytes = std::mem::take(&mut self.bytes);
        if std::mem::take(&mut self.count) > 1 {
            [b"*1\r\n$5\r\nMULTI\r\n", &bytes[..], b"*1\r\n$4\r\nEXEC\r\n"]
                .iter()
                .for_each(|part| stream.extend_from_slice(part));
        } else {
            stream.extend_from_slice(&bytes);
        }
    }
}

fn encode(head: &[&[u8]], rest: &[impl AsRef<[u8]>], out: &mut Vec<u8>) {
    put_length(b'*', head.len() + rest.len(), out);
    for word in head.iter().copied().chain(rest.iter().map(AsRef::as_ref)) {
        put_length(b'$', word.len(), out);
        out.extend_from_slice(word);
        out.extend_from_slice(b"\r\n");
    }
}

fn put_length(kind: u8, length: usize, out: &mut Vec<u8>) {
    out.push(kind);
    let first = out.len();
    let rests = std::iter::successors(Some(length), |rest| (*rest >= 10).then_some(rest / 10));
    out.extend(rests.map(|rest| b'0' + (rest % 10) as u8));
    out[first..].reverse();
    out.extend_from_slice(b"\r\n");
}
