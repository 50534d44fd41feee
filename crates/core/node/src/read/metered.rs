//! Bounds the time of a read by the bytes that it visits.

use super::{BRIEF_BYTES, RECORD_BYTES};
use bytes::Bytes;
use std::cell::Cell;
use std::ops::ControlFlow;
use storage::{EngineError, View, Visit};

/// A view that counts the bytes read, and fails the read when a piece is used up and `should_continue` refuses another.
pub(super) struct Metered<'a, V> {
    view: &'a V,
    piece_bytes: usize,
    should_continue: &'a dyn Fn() -> bool,
    /// Read in the current piece.
    pub bytes: Cell<usize>,
    /// Read in the pieces before.
    earlier_bytes: Cell<usize>,
    pub is_stopped: Cell<bool>,
}

impl<'a, V: View> Metered<'a, V> {
    pub fn new(view: &'a V, piece_bytes: usize, should_continue: &'a dyn Fn() -> bool) -> Metered<'a, V> {
        Metered {
            view,
            piece_bytes,
            should_continue,
            bytes: Cell::new(0),
            earlier_bytes: Cell::new(0),
            is_stopped: Cell::new(false),
        }
    }

    /// Asked before a record is used, so that one large value at the end of a read does not stop it.
    fn may_read(&self) -> bool {
        if self.bytes.get() >= self.piece_bytes && !self.is_stopped.get() {
            self.earlier_bytes.set(self.earlier_bytes.get() + self.bytes.replace(0));
            self.is_stopped.set(!(self.should_continue)());
        }
        !self.is_stopped.get()
    }

    pub fn is_long(&self) -> bool {
        self.earlier_bytes.get() + self.bytes.get() >= BRIEF_BYTES
    }

    fn count(&self, bytes: usize) {
        self.bytes.set(self.bytes.get() + RECORD_BYTES + bytes);
    }

    fn show(&self, key: &[u8], value: &Bytes, visit: Visit<'_>) -> ControlFlow<()> {
        if !self.may_read() {
            return ControlFlow::Break(());
        }
        self.count(key.len() + value.len());
        visit(key, value)
    }

    fn outcome(&self) -> Result<(), EngineError> {
        if self.is_stopped.get() { Err(EngineError::Io("the read was stopped".to_owned())) } else { Ok(()) }
    }
}

impl<V: View> View for Metered<'_, V> {
    fn charge(&self, bytes: usize) -> Result<(), EngineError> {
        self.count(bytes);
        self.may_read();
        self.outcome()
    }

    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        if !self.may_read() {
            self.outcome()?;
        }
        let value = self.view.get(key);
        if let Ok(found) = &value {
            self.count(found.as_ref().map_or(0, Bytes::len));
        }
        value
    }

    fn scan(&self, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), EngineError> {
        self.view.scan(start, end, &mut |key, value| self.show(key, value, visit))?;
        self.outcome()
    }

    fn scan_reverse(&self, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), EngineError> {
        self.view.scan_reverse(start, end, &mut |key, value| self.show(key, value, visit))?;
        self.outcome()
    }
}
