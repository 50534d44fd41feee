//! DUMP payloads under hostile bytes. What arrives is a body; the footer is made right, so that the checksum protects
//! nothing.
//!
//! Held: nothing panics; what was read is written and reads back as the same value.
#![no_main]

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use state::rdb::{Value, decode, encode, seal};

fuzz_target!(|body: &[u8]| {
    let Ok(mut value) = decode(&seal(body.to_vec()).into()) else { return };
    if let Value::Stream(stream) = &mut value {
        // This flag describes the input for the importer, and is not stored.
        stream.had_producers = false;
    }
    assert_eq!(decode(&Bytes::from(encode(&value))), Ok(value), "values round trip");
});
