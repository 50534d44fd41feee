//! A purge leaves no truncated entry in any file, and every live one.

use super::*;
use crate::Disk;

/// Whether a file holds data of an entry of this term.
fn holds_term(disk: &MemDisk, term: u64) -> bool {
    let text = format!(".{term}.");
    let holds = |bytes: Vec<u8>| bytes.windows(text.len()).any(|window| window == text.as_bytes());
    disk.list().unwrap().iter().filter_map(|name| disk.contents(name)).any(holds)
}

#[test]
fn truncated_entries_leave_live_recycled_and_current_segments() {
    const ERASED: u64 = 77_777;
    let disk = MemDisk::new();
    let (mut writer, ..) = open(&disk);
    for index in 1..=60 {
        write(&mut writer, vec![entries(1, ERASED, index, index, 1000)]).unwrap();
    }
    write(&mut writer, vec![start(1, 60, ERASED)]).unwrap();
    writer.reclaim().unwrap();
    assert!(disk.list().unwrap().iter().any(|name| name.ends_with(".free")), "some files wait to be recycled");
    // These segments are mostly alive, so only a purge frees them.
    for index in 1..=30 {
        write(&mut writer, vec![entries(2, 1, index, index, 1000), entries(1, ERASED, 60 + index, 60 + index, 30)])
            .unwrap();
    }
    write(&mut writer, vec![start(1, 90, ERASED)]).unwrap();
    writer.reclaim().unwrap();
    assert!(holds_term(&disk, ERASED));

    assert!(!writer.purge(1).unwrap());
    writer.reclaim().unwrap();
    assert!(writer.purge(1).unwrap());
    assert!(!holds_term(&disk, ERASED));
    assert!(!writer.purge(2).unwrap(), "another purge starts afresh");

    drop(writer);
    let (_, reader, recovered) = open(&disk);
    assert_eq!(recovered.damaged, []);
    let live: Vec<_> = (1..=30).map(|index| entry(1, index, 1000)).collect();
    assert_eq!(reader.entries(shard(2), 1, 31, u64::MAX).unwrap(), live);
    assert_eq!(reader.starts(), [(shard(2), 0)]);
}
