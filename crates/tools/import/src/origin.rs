//! A live source: its servers, and what its keys hold.

use crate::client::Client;
use crate::connection::{ConnectionError, Words, on_key, words};
use crate::item::{Content, Item, PART_BYTES, WHOLE_BYTES_MAX, elements};
use crate::load::DATABASES;
use crate::pages::{Page, Pages, strings};
use crate::report::Reason;
use crate::target::error;
use crate::{Address, Control, Error, int, now_ms};
use bytes::Bytes;
use command::{MAX_KEY_BYTES, MAX_VALUE_BYTES, Reply};
use state::rdb::{self, Value};
use std::collections::BTreeSet;

/// The first Redis version with PEXPIRETIME.
const VERSION_EXPIRETIME: u32 = 7;

/// Elements asked for at once, at most.
const PAGE_ELEMENTS_MAX: u64 = 10_000;

/// Keys asked for with one SCAN.
const SCAN_KEYS: usize = 1000;

/// A server of the source: the only one, or a master of its cluster.
#[derive(Clone, Debug)]
pub struct Node {
    /// Where it is.
    pub address: Address,
    /// Its run ID, which changes with each start.
    pub run_id: String,
    /// Databases with how many keys they held when it was asked first.
    pub databases: Vec<(u32, u64)>,
    /// Whether it is Redis 7.0 or later: it says when a key expires, and has functions.
    pub is_exact: bool,
}

/// A field of INFO.
fn field<'a>(info: &'a str, name: &str) -> &'a str {
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).unwrap_or_default().trim()
}

fn text(reply: &Reply) -> String {
    match reply {
        Reply::Bulk(bytes) | Reply::Verbatim(_, bytes) => String::from_utf8_lossy(bytes).into_owned(),
        Reply::Simple(text) => text.to_string(),
        _ => String::new(),
    }
}

/// The run ID in a reply to INFO.
pub fn run_id(info: &Reply) -> String {
    field(&text(info), "run_id").to_owned()
}

/// Databases that hold something, with how many keys; only one, when the address names it.
fn databases(info: &str, address: &Address) -> Vec<(u32, u64)> {
    let all = info.lines().filter_map(|line| {
        let (db, rest) = line.strip_prefix("db")?.split_once(":keys=")?;
        Some((db.parse().ok()?, rest.split(',').next()?.parse().ok()?))
    });
    all.filter(|(db, _)| address.db.is_none_or(|only| only == *db)).collect()
}

/// The masters that serve slots, from the answer of the server at `asked` to CLUSTER NODES.
pub fn masters(table: &str, asked: &Address) -> Vec<Address> {
    let master = |line: &str| {
        let fields: Vec<&str> = line.split(' ').collect();
        let is_master = fields.get(2)?.split(',').any(|flag| flag == "master") && fields.len() > 8;
        let (endpoint, bus) = fields.get(1)?.split_once('@').unwrap_or((fields.get(1)?, ""));
        let address = asked.at(endpoint).filter(|_| is_master)?;
        // `ip:port@bus,hostname`: a certificate is more likely to hold the name.
        let name = bus.split(',').nth(1).filter(|name| !name.is_empty() && asked.tls.is_some());
        Some(Address { host: name.map_or(address.host.clone(), str::to_owned), ..address })
    };
    table.lines().filter_map(master).collect()
}

/// One page of a database's keys, and the cursor of the next; 0 behind the last.
pub fn scan_page(client: &mut Client<'_>, db: u32, cursor: u64) -> Result<(u64, Vec<Bytes>), Error> {
    let reply = client.ask(db, words(&format!("SCAN {cursor} COUNT {SCAN_KEYS}")))?;
    let foreign = || client.failed(&"unexpected reply to SCAN");
    let Reply::Array(pair) = reply else { return Err(foreign()) };
    let [Reply::Bulk(cursor), Reply::Array(keys)] = &pair[..] else { return Err(foreign()) };
    let cursor = std::str::from_utf8(cursor).ok().and_then(|text| text.parse().ok()).ok_or_else(foreign)?;
    Ok((cursor, strings(keys.clone())))
}

/// Passes each page of a database's keys to `take`, until the last one or until the import is interrupted.
pub fn scan_all(
    client: &mut Client<'_>,
    db: u32,
    mut take: impl FnMut(Vec<Bytes>) -> Result<(), Error>,
) -> Result<(), Error> {
    let mut cursor = 0;
    loop {
        let keys;
        (cursor, keys) = scan_page(client, db, cursor)?;
        take(keys)?;
        client.control().check_stopped()?;
        if cursor == 0 {
            return Ok(());
        }
    }
}

impl Node {
    /// A client of this server, which fails once it has restarted.
    pub fn client<'a>(&self, control: &'a Control) -> Client<'a> {
        Client::of_run(&self.address, &self.run_id, control)
    }

    /// The databases that hold something at this moment; and always the default one, since proxies list none.
    pub fn filled(&self, client: &mut Client<'_>) -> Result<BTreeSet<u32>, Error> {
        let info = text(&client.ask(0, words("INFO keyspace"))?);
        let listed = databases(&info, &self.address).into_iter().map(|(db, _)| db);
        Ok(listed.chain([self.address.db.unwrap_or(0)]).collect())
    }

    /// The servers behind an address: all masters, when it belongs to a cluster.
    pub fn discover(address: &Address, control: &Control) -> Result<Vec<Node>, Error> {
        let mut client = Client::new(std::slice::from_ref(address), 0, control);
        let (node, is_cluster) = Node::ask(&mut client, address)?;
        if !is_cluster {
            return Ok(vec![node]);
        }
        let masters = masters(&text(&client.ask(0, words("CLUSTER NODES"))?), address);
        if masters.is_empty() {
            return Err(Error::Server(address.to_string(), "no master of its cluster serves a slot".to_owned()));
        }
        let ask =
            |at: &Address| Node::ask(&mut Client::new(std::slice::from_ref(at), 0, control), at).map(|(node, _)| node);
        masters.iter().map(ask).collect()
    }

    /// Names the server's users in the report, if it lists them: they are its configuration, and are not imported.
    pub fn remark_on_users(&self, control: &Control) -> Result<(), Error> {
        let replies = self.client(control).exchange(0, &[words("ACL USERS")])?;
        let Some([Reply::Array(users)]) = replies.as_deref() else { return Ok(()) };
        let users: Vec<String> = users.iter().map(text).filter(|user| user != "default").collect();
        if !users.is_empty() {
            control.remark(format!(
                "users are configuration, and not imported; create with ACL SETUSER: {}",
                users.join(", ")
            ));
        }
        Ok(())
    }

    fn ask(client: &mut Client<'_>, address: &Address) -> Result<(Node, bool), Error> {
        let answer = client.ask(0, words("INFO"))?;
        let (info, run_id) = (text(&answer), run_id(&answer));
        let databases = databases(&info, address);
        let major =
            field(&info, "redis_version").split('.').next().and_then(|major| major.parse().ok()).unwrap_or(0u32);
        let is_exact = major >= VERSION_EXPIRETIME;
        let is_cluster = field(&info, "cluster_enabled") == "1" || field(&info, "redis_mode") == "cluster";
        Ok((Node { address: address.clone(), run_id, databases, is_exact }, is_cluster))
    }
}

/// Reads values from one server.
pub struct Origin<'a> {
    client: Client<'a>,
    is_exact: bool,
}

/// A large value that is about to come in parts.
#[derive(Clone, Copy, Debug)]
pub struct Large<'l> {
    /// The number of the database.
    pub db: u32,
    /// The key.
    pub key: &'l Bytes,
    /// Its type, in the word of Redis.
    pub kind: &'l str,
    /// How many elements a part has, about.
    pub count: u64,
    /// When it expires, milliseconds since the epoch.
    pub expire_ms: Option<u64>,
}

/// A consumer of items. Any function of items is one.
pub trait Take {
    /// A large value comes next. Until the first part of it is read, the source may be asked about it.
    ///
    /// # Errors
    /// Those that end the import.
    fn begin(&mut self, _source: &mut Client<'_>, _large: Large<'_>) -> Result<(), Error> {
        Ok(())
    }

    /// Consumes items.
    ///
    /// # Errors
    /// Those that end the import.
    fn take(&mut self, items: Vec<Item>) -> Result<(), Error>;
}

impl<F: FnMut(Vec<Item>) -> Result<(), Error>> Take for F {
    fn take(&mut self, items: Vec<Item>) -> Result<(), Error> {
        self(items)
    }
}

/// Keys that cannot be moved, and why.
pub type Refused = Vec<(u32, Bytes, Reason)>;

impl<'a> Origin<'a> {
    /// Reads from a server.
    pub fn new(node: &Node, control: &'a Control) -> Origin<'a> {
        Origin { client: node.client(control), is_exact: node.is_exact }
    }

    /// Reads from a store that has all commands of Polder.
    pub fn over(client: Client<'a>) -> Origin<'a> {
        Origin { client, is_exact: true }
    }

    /// The error for an unexpected reply.
    fn refusal(&self, reply: &Reply) -> Error {
        self.client.failed(&error(reply))
    }

    /// Whether each key exists; `None` for keys that another server of the cluster owns.
    pub fn exist(&mut self, db: u32, keys: &[Bytes]) -> Result<Vec<Option<bool>>, Error> {
        let commands: Vec<_> = keys.iter().map(|key| on_key("EXISTS", key)).collect();
        let replies = self.client.exchange(db, &commands)?.unwrap_or_default();
        let exists = |reply: &Reply| match reply {
            Reply::Error(text) if text.starts_with("MOVED ") => Ok(None),
            Reply::Error(_) => Err(self.refusal(reply)),
            reply => Ok(Some(int(reply) > 0)),
        };
        replies.iter().map(exists).collect()
    }

    /// Passes the keys' values to `to`, in batches and parts of bounded size. Returns the keys that cannot be moved.
    pub fn read(&mut self, db: u32, keys: &[Bytes], to: &mut dyn Take) -> Result<Refused, Error> {
        if db >= DATABASES {
            return Ok(keys.iter().map(|key| (db, key.clone(), Reason::Database)).collect());
        }
        let mut refused = Vec::new();
        let is_short = |key: &&Bytes| key.len() <= MAX_KEY_BYTES;
        for key in keys.iter().filter(|key| !is_short(key)) {
            refused.push((db, key.clone(), Reason::KeyTooLong(key.len() as u64)));
        }
        let keys: Vec<&Bytes> = keys.iter().filter(is_short).collect();
        let sizes: Vec<_> = keys.iter().map(|key| [words("MEMORY USAGE"), vec![(*key).clone()]].concat()).collect();
        let sizes = self.client.exchange(db, &sizes)?.ok_or_else(|| self.client.failed(&ConnectionError::TooLarge))?;
        if let Some(reply @ Reply::Error(_)) = sizes.first() {
            return Err(self.refusal(reply));
        }
        let mut batch = Vec::new();
        let mut bytes = 0;
        for (key, size) in keys.into_iter().zip(sizes) {
            let size = int(&size) as usize;
            if size > WHOLE_BYTES_MAX {
                self.large(db, key, size as u64, to, &mut refused)?;
                continue;
            }
            if bytes + size > WHOLE_BYTES_MAX {
                self.small(db, &std::mem::take(&mut batch), to, &mut refused)?;
                bytes = 0;
            }
            batch.push(key);
            bytes += size;
        }
        self.small(db, &batch, to, &mut refused)?;
        Ok(refused)
    }

    fn expiry(&self, key: &Bytes) -> Words {
        on_key(if self.is_exact { "PEXPIRETIME" } else { "PTTL" }, key)
    }

    /// When a key expires, by the answer to [`Origin::expiry`].
    fn expire_ms(&self, reply: &Reply) -> Result<Option<u64>, Error> {
        let Reply::Integer(n) = reply else { return Err(self.refusal(reply)) };
        let now = now_ms();
        Ok(u64::try_from(*n).ok().map(|n| if self.is_exact { n } else { now.saturating_add(n) }))
    }

    fn small(&mut self, db: u32, keys: &[&Bytes], to: &mut dyn Take, refused: &mut Refused) -> Result<(), Error> {
        if keys.is_empty() {
            return Ok(());
        }
        let commands: Vec<_> = keys.iter().flat_map(|key| [on_key("DUMP", key), self.expiry(key)]).collect();
        let Some(replies) = self.client.exchange(db, &commands)? else {
            // Some have grown, or hold elements of very different sizes.
            return keys.iter().try_for_each(|key| self.large(db, key, u64::MAX, to, refused));
        };
        let mut items = Vec::new();
        for (key, [dump, expiry]) in keys.iter().zip(replies.as_chunks().0) {
            let content = match dump {
                // A new encoding of a known type can still be read with that type's commands.
                Reply::Bulk(payload) if rdb::type_of(payload).is_some_and(|kind| rdb::shape(kind).is_none()) => {
                    self.large(db, key, payload.len() as u64, to, refused)?;
                    continue;
                }
                Reply::Bulk(payload) => Content::Whole(payload.clone(), self.expire_ms(expiry)?),
                reply @ Reply::Error(_) => {
                    refused.push((db, (*key).clone(), Reason::Refused(error(reply))));
                    continue;
                }
                _ => Content::Nothing,
            };
            items.push(Item { db, key: (*key).clone(), content });
        }
        to.take(items)
    }

    /// Reads a value in parts.
    fn large(
        &mut self,
        db: u32,
        key: &Bytes,
        size: u64,
        to: &mut dyn Take,
        refused: &mut Refused,
    ) -> Result<(), Error> {
        let item = |content| vec![Item { db, key: key.clone(), content }];
        let (kind, expiry) = (self.client.ask(db, on_key("TYPE", key))?, self.client.ask(db, self.expiry(key))?);
        let (kind, expire_ms) = (text(&kind), self.expire_ms(&expiry)?);
        let length = match kind.as_str() {
            "none" => return to.take(item(Content::Nothing)),
            "string" => "STRLEN",
            "list" => "LLEN",
            "set" => "SCARD",
            "zset" => "ZCARD",
            "hash" => "HLEN",
            "stream" => "XLEN",
            _ => {
                refused.push((db, key.clone(), Reason::foreign_type(kind)));
                return Ok(());
            }
        };
        let length = int(&self.client.ask(db, on_key(length, key))?);
        if kind == "string" && length > MAX_VALUE_BYTES as u64 {
            refused.push((db, key.clone(), Reason::StringTooLong(length)));
            return to.take(item(Content::Nothing));
        }
        let count = (PART_BYTES as u64).saturating_mul(length) / size.max(1);
        let count = count.clamp(1, PAGE_ELEMENTS_MAX);
        to.begin(&mut self.client, Large { db, key, kind: &kind, count, expire_ms })?;
        let mut pages = Pages::new(&mut self.client, db, key, &kind, count);
        let mut before = 0;
        loop {
            match pages.next()? {
                Page::Part(value) => {
                    let read = elements(&value);
                    if read > 0 {
                        to.take(item(Content::Part(value, before)))?;
                    }
                    before += read;
                }
                Page::End => break,
                Page::Refused(reason) => {
                    refused.push((db, key.clone(), reason));
                    return to.take(item(Content::Nothing));
                }
            }
        }
        if kind == "stream"
            && let Some(rest) = self.client.stream_rest(db, key)?
        {
            to.take(item(Content::Part(Value::Stream(rest), before)))?;
        }
        // The length of a list or stream is the number of elements read, including those added since its length was queried.
        let length = if matches!(kind.as_str(), "list" | "stream") { before } else { length };
        to.take(item(Content::End(expire_ms, length)))
    }
}
