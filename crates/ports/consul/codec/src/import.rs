//! `/polder/import`, by which `polder import` brings keys and sessions with their indexes. They have the form in which Consul lists them.

use crate::fields::Fields;
use crate::{Error, Response, definitions, kv};
use registry::kv::{Entry, Import, Omissions, Record};
use serde_json::json;

pub fn parse(mut fields: Fields, value_bytes_max: usize) -> Result<Import, Error> {
    let session = |mut fields: Fields| {
        let (id, index) = (fields.get("ID")?, fields.get("CreateIndex")?);
        Ok((registry::LockSession { id, ..definitions::session(fields, String::new())? }, index))
    };
    let entry = |mut fields: Fields| {
        let key: String = fields.get("Key")?;
        let record = Record {
            value: kv::value(&mut fields, &key, value_bytes_max)?,
            flags: fields.get("Flags")?,
            lock_index: fields.get("LockIndex")?,
            session: fields.get("Session")?,
        };
        Ok(Entry { key, record, create_index: fields.get("CreateIndex")?, modify_index: fields.get("ModifyIndex")? })
    };
    Ok(Import {
        index: fields.get("Index")?,
        seen: fields.get("Seen")?,
        replaces: fields.get("Replace")?,
        sessions: fields.objects("Sessions")?.into_iter().map(session).collect::<Result<_, Error>>()?,
        entries: fields.objects("Entries")?.into_iter().map(entry).collect::<Result<_, Error>>()?,
    })
}

pub fn response(Omissions { keys, sessions, released }: &Omissions) -> Response {
    Response::json(&json!({ "Keys": keys, "Sessions": sessions, "Released": released }), false)
}
