//! The commands that repeat a change of a hash on a [replica](crate::replication).

use super::InlinePairs;
use super::stored::Stored;
use crate::members::ChangedNames;
use crate::replication::{Change, Commands, Discontinuity, Translated};

/// Redis' `HPEXPIREAT` refuses a later time.
const FIELD_EXPIRY_MS_MAX: u64 = (1 << 46) - 1;

pub(crate) fn replicate(change: Change<'_>, out: &mut Commands) -> Translated {
    let key = change.name.user();
    let Some(ChangedNames { written, removed }) = ChangedNames::of(change)? else {
        let pairs = InlinePairs::of(change.new.body.clone())?;
        out.push_each(&[b"HSET", key], &Vec::from_iter(pairs.items()?.iter().flat_map(|pair| [pair.name, pair.value])));
        return Ok(());
    };
    let decoded = written.into_iter().map(|(field, record)| Stored::decode(record).map(|stored| (field, stored)));
    let mut fields = decoded.collect::<Result<Vec<_>, _>>()?;
    fields.sort_by_key(|(_, stored)| stored.ordinal);
    out.push_each(
        &[b"HSET", key],
        &Vec::from_iter(fields.iter().flat_map(|(field, stored)| [*field, &stored.value[..]])),
    );
    for (field, stored) in &fields {
        let Some(at) = stored.expire_ms.filter(|_| !out.options.drop_field_expiry) else { continue };
        if !out.options.target.format.has_field_expiry() {
            return Err(Discontinuity::Unsupported("hash fields that expire"));
        }
        out.push(&[b"HPEXPIREAT", key, at.min(FIELD_EXPIRY_MS_MAX).to_string().as_bytes(), b"FIELDS", b"1", field]);
    }
    out.push_each(&[b"HDEL", key], &removed);
    Ok(())
}
