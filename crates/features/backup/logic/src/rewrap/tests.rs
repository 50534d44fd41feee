use super::*;
use crate::envelope::SealingKey;
use crate::{KeyUse, MemStore, Summary};
use bytes::Bytes;
use encryption::Salt;
use serde_json::json;

/// Wraps by prefixing its byte.
#[derive(Debug)]
struct Master(u8);

impl MasterKey for Master {
    fn name(&self) -> String {
        format!("k{}", self.0)
    }

    fn wrap(&self, secret: &[u8; SECRET_BYTES]) -> Result<Vec<u8>, KeyError> {
        Ok([&[self.0][..], secret].concat())
    }

    fn unwrap(&self, wrapped: &[u8]) -> Result<[u8; SECRET_BYTES], KeyError> {
        wrapped.strip_prefix(&[self.0]).and_then(|secret| secret.try_into().ok()).ok_or(KeyError::Wrong("no".into()))
    }
}

fn master(number: u8) -> Arc<dyn MasterKey> {
    Arc::new(Master(number))
}

/// A timeline in which every round has its own data key.
#[derive(Default)]
struct Schedule {
    store: Arc<MemStore>,
    labels: BTreeSet<String>,
    used: KeyUse,
}

impl Schedule {
    fn name(round: u8) -> String {
        layout::round("job-000001-001", round.into())
    }

    fn archive(&self) -> Archive {
        Archive::new(self.store.clone(), Vec::new())
    }

    fn write(&mut self, round: u8, key: u8) {
        let key = SealingKey::new(&Master(key), [round; SECRET_BYTES]).unwrap();
        self.labels.insert(key.master_key.clone());
        let full = json!({
            "first_round": 0, "oldest_object": 0, "started_ms": 0, "raw_bytes": 0, "stored_bytes": 0, "keys": self.labels,
        });
        let mut summary = Summary { fulls: vec![serde_json::from_value(full).unwrap()], ..Summary::default() };
        self.used.note(Some(key.master_key.clone()), round.into(), &summary.fulls);
        summary.key_use = self.used.clone();
        let (name, key) = (Schedule::name(round), Some((&key, Salt([round; 16]))));
        self.store.put(&name, envelope::seal(UNSEALED_FORMAT, &name, b"body", Some(summary), false, key)).unwrap();
    }

    fn read(&self, round: u8, key: u8) -> Result<Bytes, Error> {
        let (name, ring) = (Schedule::name(round), KeyRing::new(vec![master(key)]).with_rewraps(self.store.clone()));
        Framed::check(&name, self.store.get(&name)?)?.open(&ring)
    }

    fn rewrap(&self, old: u8, new: u8) -> Vec<String> {
        self.archive().rewrap(&master(new), &[master(old)], &mut |_| {}).unwrap().problems
    }

    fn needed(&self) -> Vec<String> {
        let timeline = self.archive().timelines().unwrap().remove(0).unwrap();
        self.archive().rewraps().unwrap().needed_keys(&timeline)
    }
}

#[test]
fn each_rewrap_needs_only_the_key_of_the_one_before() {
    let mut schedule = Schedule::default();
    schedule.write(0, 1);
    schedule.write(1, 2);
    assert_eq!(schedule.needed(), ["k1", "k2"]);
    for new in [2, 3] {
        assert!(schedule.read(0, new).is_err());
        assert!(schedule.rewrap(new - 1, new).is_empty());
        assert_eq!([schedule.read(0, new), schedule.read(1, new)], [Ok("body".into()), Ok("body".into())]);
        assert_eq!(schedule.needed(), [format!("k{new}")]);
    }
}

#[test]
fn a_key_that_is_used_after_a_rewrap_is_needed_again() {
    let mut schedule = Schedule::default();
    schedule.write(0, 1);
    schedule.rewrap(1, 2);
    schedule.write(1, 2);
    assert_eq!(schedule.needed(), ["k2"]);
    schedule.write(2, 1);
    assert_eq!(schedule.needed(), ["k2", "k1"]);
}

#[test]
fn an_incomplete_or_damaged_rewrap_retires_no_key() {
    let mut schedule = Schedule::default();
    schedule.write(0, 1);
    schedule.write(1, 2);
    assert!(schedule.rewrap(2, 3)[0].contains("master key k1"));
    assert_eq!(schedule.needed(), ["k1", "k2"]);
    assert!(schedule.rewrap(1, 3).is_empty());
    schedule.store.put(&record_name(2), "damaged".into()).unwrap();
    assert_eq!(schedule.needed(), ["k1", "k2"]);
    assert_eq!(schedule.archive().rewraps().unwrap().damage.len(), 1);
}
