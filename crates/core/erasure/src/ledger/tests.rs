use super::*;
use audit::log::Visitor;
use std::collections::BTreeMap;

#[derive(Default)]
struct Records(BTreeMap<Vec<u8>, Bytes>);

impl Store for Records {
    type Error = DecodeError;

    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, DecodeError> {
        Ok(self.0.get(key).cloned())
    }

    fn scan(&self, start: &[u8], end: &[u8], visit: &mut Visitor<'_>) -> Result<(), DecodeError> {
        let _ = self.0.range(start.to_vec()..end.to_vec()).try_for_each(|(key, value)| visit(key, value));
        Ok(())
    }

    fn set(&mut self, key: &[u8], value: Option<Bytes>) {
        match value {
            Some(value) => self.0.insert(key.to_vec(), value),
            None => self.0.remove(key),
        };
    }
}

impl Records {
    fn run<T: DeserializeOwned>(&mut self, command: Command) -> T {
        serde_json::from_slice(&handle(self, command, WallMs(1_000)).unwrap().unwrap()).unwrap()
    }

    fn request(&mut self, pseudonym: &str) -> u64 {
        self.run::<Vec<Erasure>>(Command::Request(vec![subject(pseudonym)]))[0].id
    }

    fn stage(&mut self, id: u64) -> Stage {
        self.run::<Vec<Erasure>>(Command::List { pseudonym: None, after: id - 1, limit: 1 })[0].stage
    }

    fn delete(&mut self, id: u64, last_restored: Option<u32>) {
        self.run(Command::Deleted { id, count: 2, found_in: [].into(), coverage: Coverage::default(), last_restored })
    }

    fn shred(&mut self, id: u64, last_restored: Option<u32>) {
        self.run(Command::Shredded { ids: vec![id], coverage: Coverage::default(), last_restored })
    }

    fn offer(&mut self, number: u64, ids: Vec<u64>) -> u64 {
        let pass = Pass { number, ids, map_version: 1, marks: BTreeMap::new() };
        self.run::<Pass>(Command::Pass(Some(pass))).number
    }

    fn certify(&mut self, pass: u64) -> Vec<Erasure> {
        self.run(Command::Certify { pass, nodes: vec![1], signer: ([1; 32], "c".into()) })
    }

    fn list(&mut self, pseudonym: Option<&str>, after: u64) -> Vec<u64> {
        let list = Command::List { pseudonym: pseudonym.map(str::to_owned), after, limit: 2 };
        self.run::<Vec<Erasure>>(list).iter().map(|erasure| erasure.id).collect()
    }

    fn holds_name(&self) -> bool {
        self.0.values().any(|value| String::from_utf8_lossy(value).contains("ada"))
    }
}

fn subject(pseudonym: &str) -> Subject {
    Subject { name: "ada".into(), pseudonym: pseudonym.into(), namespace: None }
}

#[test]
fn golden_records() {
    let mut records = Records::default();
    records.request("p");
    let stored: Vec<(&[u8], &[u8])> = records.0.iter().map(|(key, value)| (&key[..], &value[..])).collect();
    let record = concat!(
        r#"{"erasure":{"id":1,"pseudonym":"p","requested":"1970-01-01T00:00:01.000Z","stage":"deleting","deleted":0,"#,
        r#""waiting_for":[],"certificate":null},"coverage":{"covered":[],"not_covered":[]},"last_restored":null}"#,
    );
    let expected: [(&[u8], &[u8]); 4] = [
        (&[16], br#"{"last_id":1,"open":1}"#),
        (&[17, 0, 0, 0, 0, 0, 0, 0, 1], record.as_bytes()),
        (&[18, 1, 0, 0, 0, 0, 0, 0, 0, 1], br#"{"id":1,"subject":{"name":"ada","pseudonym":"p"}}"#),
        (&[19, b'p', 0, 0, 0, 0, 0, 0, 0, 0, 1], b""),
    ];
    assert_eq!(stored, expected);
}

#[test]
fn stages_come_in_order_and_the_name_goes_before_the_purge() {
    let mut records = Records::default();
    let id = records.request("p");
    records.shred(id, None);
    records.offer(5, vec![id]);
    assert_eq!((records.certify(5), records.stage(id)), (Vec::new(), Stage::Deleting));

    records.delete(id, None);
    records.delete(id, None);
    assert!(records.holds_name());
    records.shred(id, None);
    assert!(!records.holds_name());

    assert_eq!((records.offer(6, vec![id]), records.offer(7, vec![id])), (6, 6));
    assert_eq!(records.certify(7), []);
    let certificate = records.certify(6).remove(0).certificate.unwrap();
    let key = Signer::new(&Seed([1; 32]), "c").key;
    assert_eq!(Certificate::verify(&encode(&certificate), &key).unwrap().statement.deleted, 2);
    assert_eq!((records.certify(6), records.stage(id)), (Vec::new(), Stage::Certified));
}

#[test]
fn a_restore_between_deleting_and_shredding_repeats_the_deletion() {
    let mut records = Records::default();
    let id = records.request("p");
    records.delete(id, None);
    records.shred(id, Some(30));
    assert!(records.stage(id) == Stage::Deleting && records.holds_name());
    records.delete(id, Some(30));
    records.shred(id, Some(30));
    assert_eq!(records.stage(id), Stage::Purging);
}

#[test]
fn lists_are_paged_and_tell_subjects_apart() {
    let mut records = Records::default();
    assert_eq!(["1", "12", "1"].map(|pseudonym| records.request(pseudonym)), [1, 2, 3]);
    assert_eq!([records.list(None, 0), records.list(None, 2)], [vec![1, 2], vec![3]]);
    assert_eq!([records.list(Some("1"), 0), records.list(Some("12"), 0)], [vec![1, 3], vec![2]]);
    assert_eq!(records.list(None, u64::MAX), [0; 0]);
}

#[test]
fn open_and_kept_erasures_are_bounded() {
    let mut records = Records::default();
    let finish = |records: &mut Records, id| {
        records.delete(id, None);
        records.shred(id, None);
        records.offer(id, vec![id]);
        assert_eq!(records.certify(id).len(), 1);
    };
    let (open, old) = (records.request("open"), records.request("old"));
    finish(&mut records, old);
    records.set(&[HEAD], Some(encode(&Head { last_id: KEPT + 1, open: OPEN_MAX - 1 })));
    let new = records.request("new");
    assert!(handle(&mut records, Command::Request(vec![subject("more")]), WallMs(0)).unwrap().is_err());
    finish(&mut records, new);
    assert_eq!((records.list(None, 0), records.list(Some("old"), 0)), (vec![open, new], vec![]));
}
