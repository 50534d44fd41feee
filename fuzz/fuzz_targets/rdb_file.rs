//! RDB files under hostile bytes. What arrives is what stands between the version and the end of the file.
//!
//! Held: nothing panics; reading ends; what is found is no larger than what the bytes allow.
#![no_main]

use import::file::{FileError, Reader};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|records: &[u8]| {
    let file = [b"REDIS0011", records, b"\xff\0\0\0\0\0\0\0\0"].concat();
    let Ok(mut reader) = Reader::open(&file[..]) else { return };
    let mut found = 0;
    let mut count = |_| {
        found += 1;
        Ok::<_, FileError>(())
    };
    while let Ok(true) = reader.record(&mut count) {}
    assert!(found <= records.len() + 2, "everything found takes a byte at least");
    assert!(reader.position().offset <= file.len() as u64);
});
