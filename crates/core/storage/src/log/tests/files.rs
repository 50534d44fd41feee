//! Every file of a log in turn is lost, or cut at any length: the log is complete, or its damage names the file.

use super::{Model, Record, SEGMENT, entries, hard_state, open, shard, start, write};
use crate::disk::Disk;
use crate::log::Recovered;
use crate::memdisk::MemDisk;

/// A log of two shards over so many segments, as a process leaves it that is killed after its last sync.
fn log_of(segments: u32) -> (MemDisk, Model) {
    let disk = MemDisk::new();
    let (mut writer, _, _) = open(&disk);
    let mut model = Model::default();
    let mut index = 0;
    while writer.current.sequence < segments || writer.current.tail < SEGMENT / 2 {
        index += 1;
        let round = vec![entries(1, 1, index, index, 1_500), hard_state(2, index, 1, 0)];
        round.iter().for_each(|record| model.apply(record));
        write(&mut writer, round).unwrap();
    }
    assert!(writer.preparer().prepare().unwrap());
    (disk, model)
}

/// A copy in which one file is cut to a length, or is missing.
fn damaged_copy(disk: &MemDisk, victim: &str, length: Option<usize>) -> MemDisk {
    let copy = MemDisk::new();
    for name in disk.list().unwrap() {
        let bytes = disk.contents(&name).unwrap();
        match length {
            _ if name != victim => copy.set_contents(&name, bytes),
            Some(length) => copy.set_contents(&name, bytes[..length].to_vec()),
            None => {}
        }
    }
    copy
}

fn names(recovered: &Recovered, file: &str) -> bool {
    recovered.groups.is_empty() && recovered.damaged.iter().any(|d| d.shard.is_none() && d.file_name() == file)
}

#[test]
fn any_lost_file_is_harmless_or_named() {
    let (mut harmless, mut named) = (0, 0);
    for segments in [1, 3] {
        let (original, model) = log_of(segments);
        for name in original.list().unwrap() {
            let bytes = original.contents(&name).unwrap();
            // Records begin at multiples of 8: these lengths include the end of every round.
            let cuts = (0..bytes.len()).filter(|at| *at == 0 || (*at >= 4_088 && at % 8 == 0) || at + 3 == bytes.len());
            for length in cuts.map(Some).chain([None]) {
                let case = format!("{name} of {segments} segments cut to {length:?}");
                let disk = damaged_copy(&original, &name, length);
                let (mut writer, reader, recovered) = open(&disk);
                if recovered.damaged.is_empty() {
                    assert!(model.matches(&recovered, &reader), "{case}");
                    let (mut model, more) = (model.clone(), entries(3, 1, 1, 2, 100));
                    model.apply(&more);
                    write(&mut writer, vec![more]).unwrap();
                    let (_, reader, recovered) = open(&disk);
                    assert!(
                        recovered.damaged.is_empty() && model.matches(&recovered, &reader),
                        "{case}, and written to"
                    );
                    harmless += 1;
                } else {
                    assert!(names(&recovered, &name), "{case}: {:?}", recovered.damaged);
                    disk.set_contents(&name, bytes.clone());
                    let (_, reader, recovered) = open(&disk);
                    assert!(recovered.damaged.is_empty() && model.matches(&recovered, &reader), "{case}, and restored");
                    named += 1;
                }
            }
        }
    }
    assert!(harmless > 1_000 && named > 1_000, "{harmless} {named}");
}

#[test]
fn a_lost_end_fences_each_group_until_it_is_removed() {
    for (segments, length) in [(1, None), (3, None), (3, Some(0)), (3, Some(7_000))] {
        let newest = format!("{segments:08}.log");
        let disk = damaged_copy(&log_of(segments).0, &newest, length);
        drop(open(&disk));
        let (mut writer, _, recovered) = open(&disk);
        assert!(names(&recovered, &newest), "also at the second opening");
        write(&mut writer, vec![Record::Remove { shard: shard(1) }, start(1, 70, 4)]).unwrap();
        let (mut writer, _, recovered) = open(&disk);
        assert_eq!(recovered.groups.keys().copied().collect::<Vec<_>>(), [shard(1)]);
        write(&mut writer, vec![Record::Remove { shard: shard(2) }]).unwrap();
        while writer.reclaim().unwrap().more {}
        assert_eq!(open(&disk).2.damaged, [], "the damaged segment is freed");
    }
}
