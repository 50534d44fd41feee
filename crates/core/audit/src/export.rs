//! Records as JSON Lines and CSV. Names are escaped with `stdx::escape`, so binary keys stay text and can be restored.

use crate::chain::{Hash, Position, Record};
use crate::event::{Actor, Category, Event, Method, Outcome, Port};
use crate::text::{Time, unescape};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use stdx::{NodeId, escape};

/// The first row of a CSV export.
pub const CSV_HEADER: &str =
    "seq,time,node,port,source,user,method,credential,category,action,namespace,db,keys,detail,outcome,count,hash\r\n";

/// A record of the audit log. In its strings, `\xNN` stands for one byte.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "AuditRecord")]
pub struct RecordLine {
    #[serde(rename = "type")]
    tag: Tag,
    /// Its place in the log, from 1.
    pub seq: u64,
    /// When the request arrived, by the node's clock.
    pub time: Time,
    /// The node that received it.
    pub node: u64,
    /// The port that it came through.
    pub port: Port,
    /// The client's address.
    pub source: String,
    /// The user; empty if there is none.
    pub user: String,
    /// How the user logged in.
    pub method: Method,
    /// A certificate's serial number or a token's ID.
    pub credential: String,
    /// The kind of the request.
    pub category: Category,
    /// What was asked.
    pub action: String,
    /// The namespace; empty if the request is about none.
    pub namespace: String,
    /// The Redis database.
    pub db: u16,
    /// The keys, or the objects of an admin command.
    pub keys: Vec<String>,
    /// The parameters of an admin command, or the reason for a refusal.
    pub detail: String,
    /// How it ended.
    pub outcome: Outcome,
    /// How many occurrences it stands for.
    pub count: u64,
    /// The hash of the chain up to this record.
    pub hash: Hash,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
enum Tag {
    Record,
}

impl From<&Record> for RecordLine {
    fn from(Record { position, event }: &Record) -> RecordLine {
        let text = |name: &[u8]| escape(name).to_string();
        RecordLine {
            tag: Tag::Record,
            seq: position.seq,
            time: Time(event.time),
            node: event.node.0,
            port: event.actor.port,
            source: text(&event.actor.source),
            user: text(&event.actor.user),
            method: event.actor.method,
            credential: text(&event.actor.credential),
            category: event.category,
            action: text(&event.action),
            namespace: text(&event.namespace),
            db: event.db,
            keys: event.keys.iter().map(|key| text(key)).collect(),
            detail: text(&event.detail),
            outcome: event.outcome,
            count: event.count,
            hash: position.hash,
        }
    }
}

impl From<&RecordLine> for Record {
    fn from(line: &RecordLine) -> Record {
        let RecordLine { port, method, category, db, outcome, count, .. } = *line;
        let [user, credential, source, action, namespace, detail] =
            [&line.user, &line.credential, &line.source, &line.action, &line.namespace, &line.detail]
                .map(|text| unescape(text));
        let actor = Actor { user, method, credential, source, port };
        let (time, node, keys) = (line.time.0, NodeId(line.node), line.keys.iter().map(|key| unescape(key)).collect());
        let event = Event { time, node, actor, category, action, namespace, db, keys, detail, outcome, count };
        Record { position: Position { seq: line.seq, hash: line.hash }, event }
    }
}

impl RecordLine {
    /// One line of JSON, without its line break.
    #[must_use]
    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("numbers and strings always have a JSON form")
    }

    /// The keys, separated by spaces. A space within a key is escaped.
    #[must_use]
    pub fn joined_keys(&self) -> String {
        self.keys.iter().map(|key| key.replace(' ', r"\x20")).collect::<Vec<_>>().join(" ")
    }

    /// One row of CSV (RFC 4180), with its line break.
    #[must_use]
    pub fn to_csv(&self) -> Vec<u8> {
        let cells: [&str; 17] = [
            &self.seq.to_string(),
            &self.time.to_string(),
            &self.node.to_string(),
            self.port.name(),
            &self.source,
            &self.user,
            self.method.name(),
            &self.credential,
            self.category.name(),
            &self.action,
            &self.namespace,
            &self.db.to_string(),
            &self.joined_keys(),
            &self.detail,
            self.outcome.name(),
            &self.count.to_string(),
            &self.hash.to_string(),
        ];
        csv_row(cells)
    }
}

/// One line of CSV in which no cell starts a formula. Names in the cells must have passed [`escape()`].
#[must_use]
pub fn csv_row<'a>(cells: impl IntoIterator<Item = &'a str>) -> Vec<u8> {
    let mut writer =
        csv::WriterBuilder::new().buffer_capacity(512).terminator(csv::Terminator::CRLF).from_writer(Vec::new());
    writer.write_record(cells.into_iter().map(without_formula)).expect("writing to memory cannot fail");
    writer.into_inner().expect("writing to memory cannot fail")
}

/// Escapes a character with which a spreadsheet would start a formula: at the start of the cell, and after a semicolon, which
/// separates cells in some locales. Tabs and line breaks are escaped already.
fn without_formula(cell: &str) -> String {
    let (mut safe, mut starts_cell) = (String::with_capacity(cell.len()), true);
    for c in cell.chars() {
        if starts_cell && matches!(c, '=' | '+' | '-' | '@' | '＝' | '＋' | '－' | '＠') {
            safe.push_str(&escape(c.encode_utf8(&mut [0; 4])).with_separators(&[c]).to_string());
        } else {
            safe.push(c);
        }
        starts_cell = c == ';' || (starts_cell && (c.is_whitespace() || c == '"'));
    }
    safe
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::event::tests::write;

    fn line(key: &[u8]) -> RecordLine {
        RecordLine::from(&Record { position: Position::default(), event: write(key, 7).with_detail(key) })
    }

    #[test]
    fn any_key_survives_json() {
        let key: Vec<u8> = (0..=255).chain(*br"\x41 \\x").collect();
        let parsed: RecordLine = serde_json::from_str(&line(&key).to_json()).unwrap();
        assert_eq!(Record::from(&parsed).event.keys, [key]);
    }

    #[test]
    fn no_csv_cell_starts_a_formula_and_all_can_be_restored() {
        for (key, cell) in [
            (&b"=1+1"[..], r"\x3d1+1"),
            (b" @x", r" \x40x"),
            (b"a;-1", r"a;\x2d1"),
            (b"\t+1\r\n\xff", r"\x09+1\x0d\x0a\xff"),
            (b"a,\"b\"-c", "a,\"b\"-c"),
        ] {
            let text = [CSV_HEADER.as_bytes(), &line(key).to_csv()].concat();
            let row = csv::Reader::from_reader(&text[..]).records().next().unwrap().unwrap();
            assert_eq!(&row[13], cell);
            assert_eq!((unescape(&row[12]), unescape(&row[13])), (key.to_vec().into(), key.to_vec().into()));
        }
    }
}
