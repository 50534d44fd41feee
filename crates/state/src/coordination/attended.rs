//! Reads that may be given up: how much a range passes is not known before it is read.

use super::read;
use bytes::Bytes;
use command::{Coordinate, Reply};
use std::cell::Cell;
use std::ops::ControlFlow;
use storage::{EngineError, View};

type Visit<'v> = &'v mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>;

/// As [`read`], for as long as `goes_on` says so, which is told the bytes of each record that is read. `None` once it does not.
///
/// # Errors
/// When the engine cannot read.
pub fn read_while(
    view: &dyn View,
    work: &Coordinate,
    goes_on: &dyn Fn(usize) -> bool,
) -> Result<Option<Reply>, EngineError> {
    let view = Attended { view, goes_on, given_up: Cell::new(false) };
    Ok(read(&view, work)?.filter(|_| !view.given_up.get()))
}

/// A view whose scans find nothing more once the read is given up. What is made of it then is thrown away.
struct Attended<'a> {
    view: &'a dyn View,
    goes_on: &'a dyn Fn(usize) -> bool,
    given_up: Cell<bool>,
}

impl Attended<'_> {
    fn passes(&self, bytes: usize) -> bool {
        self.given_up.set(self.given_up.get() || !(self.goes_on)(bytes));
        !self.given_up.get()
    }

    fn show(&self, key: &[u8], value: &Bytes, visit: Visit<'_>) -> ControlFlow<()> {
        if self.passes(key.len() + value.len()) { visit(key, value) } else { ControlFlow::Break(()) }
    }
}

impl View for Attended<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        // A record that is missing would be taken for damage: the next scan ends the read.
        let value = self.view.get(key)?;
        self.passes(key.len() + value.as_ref().map_or(0, Bytes::len));
        Ok(value)
    }

    fn scan(&self, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), EngineError> {
        self.view.scan(start, end, &mut |key, value| self.show(key, value, visit))
    }

    fn scan_reverse(&self, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), EngineError> {
        self.view.scan_reverse(start, end, &mut |key, value| self.show(key, value, visit))
    }
}
