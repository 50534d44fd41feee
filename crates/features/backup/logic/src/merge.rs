//! Merges rounds and their small data objects into packs. A merge can be interrupted and repeated at any point.

use crate::catalog::Round;
use crate::envelope::Framed;
use crate::packs::{MAGIC, MEMBER_BYTES_MAX};
use crate::{Archive, Error, StoreError, Timeline, layout};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::ops::Range;
use stdx::codec::Put;
use xxhash_rust::xxh3::xxh3_64;

/// A pack is closed at this size.
const PACK_BYTES: usize = 8 << 20;
const FETCH_OBJECTS: usize = 16;

impl Archive {
    /// Merges these rounds and the data objects that they list. Missing and damaged objects are left for a proof to report.
    pub(crate) fn merge(&self, timeline: &Timeline, rounds: Range<u64>) -> Result<(), Error> {
        let mut data = BTreeSet::new();
        let names = rounds.map(|round| layout::round(&timeline.name, round)).collect();
        self.pack_all(names, |name, bytes| {
            let round = match self.open(timeline, name, Ok(bytes.clone())) {
                Err(error) if error.is_transient() => return Err(error),
                // The data of a round under a retired master key stays loose.
                body => body.ok().and_then(|body| serde_json::from_slice::<Round>(&body).ok()).unwrap_or_default(),
            };
            let objects =
                round.chunks.iter().map(|chunk| &chunk.object).chain(round.logs.iter().map(|log| &log.object));
            let small = objects.filter(|object| object.stored_bytes <= MEMBER_BYTES_MAX);
            data.extend(small.map(|object| object.name(&timeline.name)));
            Ok(())
        })?;
        self.pack_all(data.into_iter().collect(), |_, _| Ok(()))?;
        self.packs.clear_cache();
        Ok(())
    }

    /// `names` are in order. `visit` sees each intact object.
    fn pack_all(
        &self,
        names: Vec<String>,
        mut visit: impl FnMut(&str, &Bytes) -> Result<(), Error>,
    ) -> Result<(), Error> {
        for folder in names.chunk_by(|a, b| layout::split(a).0 == layout::split(b).0) {
            let (mut members, mut pack) = (Vec::new(), MAGIC.to_vec());
            let fetched = folder.chunks(FETCH_OBJECTS).flat_map(|names| self.packs.packed_or_loose(names));
            for (name, bytes) in folder.iter().zip(fetched) {
                let bytes = match bytes {
                    Ok(bytes) if Framed::check(name, bytes.clone()).is_ok() => bytes,
                    Ok(_) | Err(StoreError::NotFound(_)) => continue,
                    Err(error) => return Err(error.into()),
                };
                visit(name, &bytes)?;
                pack.put_bytes(name.as_bytes());
                pack.put_bytes(&bytes);
                members.push(name.clone());
                if pack.len() >= PACK_BYTES {
                    self.replace_by_pack(&std::mem::take(&mut members), std::mem::replace(&mut pack, MAGIC.to_vec()))?;
                }
            }
            self.replace_by_pack(&members, pack)?;
        }
        Ok(())
    }

    fn replace_by_pack(&self, members: &[String], pack: Vec<u8>) -> Result<(), StoreError> {
        let Some((first, last)) = members.first().zip(members.last()) else { return Ok(()) };
        let round = |name: &str| layout::number(layout::split(name).1).expect("an object is named after a round");
        let rounds = round(first)..=round(last);
        assert!(members.iter().all(|name| rounds.contains(&round(name))), "a pack's name spans all its objects");
        // The name has the hash of the contents, so a repeated merge changes nothing.
        self.store.put(&layout::pack(layout::split(first).0, &rounds, xxh3_64(&pack)), pack.into())?;
        self.store.delete(members)
    }
}
