//! Bringing records into order with bounded memory: sorted runs go into a file, and are merged from there.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::io::{self, BufWriter, Read, Seek, SeekFrom, Write};

/// What stands before a record in a run: its order and its length.
const HEAD_BYTES: usize = 12;
/// What a record costs in memory besides its bytes.
const OVERHEAD_BYTES: usize = 48;
/// Bytes read at once of each run, at least.
const READ_BYTES_MIN: usize = 4096;

/// Takes records in any order.
pub struct Sorter<F> {
    file: F,
    memory_bytes: usize,
    held: Vec<(i64, Vec<u8>)>,
    held_bytes: usize,
    /// Where the runs end.
    ends: Vec<u64>,
}

/// Gives them back by their order; equals in the order in which they came.
pub struct Sorted<F> {
    file: F,
    runs: Vec<Run>,
    /// The first record of each run that has one left.
    heads: BinaryHeap<Reverse<(i64, usize)>>,
    /// Everything, when it fitted into memory.
    held: std::vec::IntoIter<(i64, Vec<u8>)>,
}

struct Run {
    at: u64,
    end: u64,
    buffer: Vec<u8>,
    taken: usize,
    /// Bytes of the record that the heads name.
    record_bytes: usize,
}

impl<F: Read + Write + Seek> Sorter<F> {
    /// One that holds about so many bytes in memory, and the rest in `file`, which is empty.
    pub fn new(file: F, memory_bytes: usize) -> Sorter<F> {
        Sorter { file, memory_bytes, held: Vec::new(), held_bytes: 0, ends: Vec::new() }
    }

    /// Takes a record.
    ///
    /// # Errors
    /// Those of the file.
    pub fn push(&mut self, order: i64, record: Vec<u8>) -> io::Result<()> {
        self.held_bytes += record.len() + OVERHEAD_BYTES;
        self.held.push((order, record));
        if self.held_bytes > self.memory_bytes { self.spill() } else { Ok(()) }
    }

    fn spill(&mut self) -> io::Result<()> {
        self.held.sort_by_key(|(order, _)| *order);
        let mut out = BufWriter::new(&mut self.file);
        for (order, record) in self.held.drain(..) {
            let len = u32::try_from(record.len()).map_err(|_| io::ErrorKind::InvalidInput)?;
            out.write_all(&order.to_le_bytes())?;
            out.write_all(&len.to_le_bytes())?;
            out.write_all(&record)?;
        }
        out.flush()?;
        drop(out);
        self.held_bytes = 0;
        self.ends.push(self.file.stream_position()?);
        Ok(())
    }

    /// Ends taking.
    ///
    /// # Errors
    /// Those of the file.
    pub fn sort(mut self) -> io::Result<Sorted<F>> {
        if self.ends.is_empty() {
            self.held.sort_by_key(|(order, _)| *order);
        } else {
            self.spill()?;
        }
        let starts = std::iter::once(0).chain(self.ends.iter().copied());
        let new = |(at, end)| Run { at, end, buffer: Vec::new(), taken: 0, record_bytes: 0 };
        let runs: Vec<Run> = starts.zip(self.ends.iter().copied()).map(new).collect();
        let mut sorted = Sorted { file: self.file, runs, heads: BinaryHeap::new(), held: self.held.into_iter() };
        let read_bytes = (self.memory_bytes / sorted.runs.len().max(1)).max(READ_BYTES_MIN);
        for run in 0..sorted.runs.len() {
            sorted.runs[run].buffer.reserve_exact(read_bytes);
            sorted.refill(run)?;
        }
        Ok(sorted)
    }
}

impl<F: Read + Seek> Sorted<F> {
    /// The next record with its order.
    ///
    /// # Errors
    /// Those of the file.
    pub fn pop(&mut self) -> io::Result<Option<(i64, Vec<u8>)>> {
        let Some(Reverse((order, run))) = self.heads.pop() else { return Ok(self.held.next()) };
        let mut record = vec![0; self.runs[run].record_bytes];
        self.runs[run].read(&mut self.file, &mut record)?;
        self.refill(run)?;
        Ok(Some((order, record)))
    }

    fn refill(&mut self, run: usize) -> io::Result<()> {
        if let Some(order) = self.runs[run].advance(&mut self.file)? {
            self.heads.push(Reverse((order, run)));
        }
        Ok(())
    }
}

impl Run {
    /// Reads what stands before the next record, and gives its order.
    fn advance(&mut self, file: &mut (impl Read + Seek)) -> io::Result<Option<i64>> {
        if self.at == self.end && self.taken == self.buffer.len() {
            return Ok(None);
        }
        let (mut head, mut order, mut len) = ([0; HEAD_BYTES], [0; 8], [0; 4]);
        self.read(file, &mut head)?;
        order.copy_from_slice(&head[..8]);
        len.copy_from_slice(&head[8..]);
        self.record_bytes = u32::from_le_bytes(len) as usize;
        Ok(Some(i64::from_le_bytes(order)))
    }

    /// Reads the next bytes. What the buffer does not hold yet goes past it: with many runs, buffers for their largest records would
    /// take more memory than there is.
    fn read(&mut self, file: &mut (impl Read + Seek), out: &mut [u8]) -> io::Result<()> {
        let held = out.len().min(self.buffer.len() - self.taken);
        let (first, rest) = out.split_at_mut(held);
        first.copy_from_slice(&self.buffer[self.taken..][..held]);
        self.taken += held;
        if rest.is_empty() {
            return Ok(());
        }
        file.seek(SeekFrom::Start(self.at))?;
        file.read_exact(rest)?;
        self.at += rest.len() as u64;
        let left = self.end.checked_sub(self.at).ok_or(io::ErrorKind::UnexpectedEof)?;
        let wanted = usize::try_from(left).unwrap_or(usize::MAX).min(self.buffer.capacity());
        self.buffer.resize(wanted, 0);
        self.taken = 0;
        file.read_exact(&mut self.buffer)?;
        self.at += self.buffer.len() as u64;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::Sorter;
    use std::io::Cursor;

    #[test]
    fn runs_of_large_records_are_merged_in_little_memory() {
        const RECORDS: u8 = 100;
        let mut sorter = Sorter::new(Cursor::new(Vec::new()), 10_000);
        for n in (0..RECORDS).rev() {
            sorter.push(i64::from(n), vec![n; 50_000]).unwrap();
        }
        let mut sorted = sorter.sort().unwrap();
        for n in 0..RECORDS {
            let held: usize = sorted.runs.iter().map(|run| run.buffer.capacity()).sum();
            assert!(held < 1_000_000, "{held}");
            assert!(sorted.pop().unwrap() == Some((i64::from(n), vec![n; 50_000])));
        }
        assert!(sorted.pop().unwrap().is_none());
    }
}
