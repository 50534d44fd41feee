//! Which kind of port the target is. The plain port has several databases, and every node answers for all keys. The sharded port
//! has database 0 only, and a node counts and lists the keys of the slots that it leads.

use crate::client::Client;
use crate::connection::words;
use crate::item::{Content, Item};
use crate::load::DATABASES;
use crate::origin::masters;
use crate::report::Reason;
use crate::{Address, Control, Error, Options, int, merging, now_ms};
use command::Reply;
use state::rdb;

/// The target of an import from Redis.
pub struct Destination {
    /// The nodes that lead slots; none on the plain port.
    leaders: Vec<Address>,
    addresses: Vec<Address>,
    /// The databases of its plain port.
    databases: u32,
    /// In a dry run: whether it is an available namespace.
    has_sites: bool,
}

impl Destination {
    /// Queries the target. A dry run asks only whether it has sites, and assumes the plain port with the default number of databases.
    ///
    /// # Errors
    /// The target is unavailable, or refuses the login.
    pub fn discover(options: &Options, control: &Control) -> Result<Destination, Error> {
        let (mut leaders, mut databases) = (Vec::new(), u32::from(state::DATABASES));
        if let Some(first) = options.target.first().filter(|_| !options.dry_run) {
            let mut client = Client::new(&options.target, 0, control);
            let replies = client.exchange(0, &[words("CLUSTER NODES")])?;
            if let Some([Reply::Bulk(table)]) = replies.as_deref() {
                leaders = masters(&String::from_utf8_lossy(table), first);
            } else {
                databases = count_databases(&mut client, databases)?;
            }
        }
        let has_sites = options.dry_run && has_sites(&options.target, control);
        Ok(Destination { leaders, addresses: options.target.clone(), databases, has_sites })
    }

    /// In a dry run: why the target would refuse an item, if it would.
    pub fn predict_refusal(&self, item: &Item) -> Option<Reason> {
        match &item.content {
            Content::Whole(payload, expire_ms) => match rdb::decode(payload) {
                Err(malformed) => Some(malformed.into()),
                Ok(value) if self.has_sites && expire_ms.is_none_or(|at| at > now_ms()) => merging::refusal(&value),
                Ok(_) => None,
            },
            Content::Part(value, _) if self.has_sites => merging::refusal(value),
            _ => None,
        }
    }

    /// Why the target cannot take the keys of a database, if it cannot.
    pub fn refusal(&self, db: u32) -> Option<Reason> {
        if self.leaders.is_empty() {
            (db >= self.databases).then_some(Reason::Database)
        } else {
            (db > 0).then_some(Reason::Sharded)
        }
    }

    /// Clients and databases whose answers to DBSIZE or SCAN together cover every key once.
    pub fn sections<'a>(&self, control: &'a Control) -> Vec<(Client<'a>, u32)> {
        if self.leaders.is_empty() {
            return (0..self.databases).map(|db| (Client::new(&self.addresses, 0, control), db)).collect();
        }
        self.leaders.chunks(1).map(|leader| (Client::new(leader, 0, control), 0)).collect()
    }

    /// Checks that the target may be written to.
    ///
    /// # Errors
    /// It holds keys that may not be replaced, or is unavailable.
    pub fn check_empty(&self, options: &Options, control: &Control) -> Result<(), Error> {
        if options.replace || options.dry_run {
            return Ok(());
        }
        for (mut client, db) in self.sections(control) {
            if int(&client.ask(db, words("DBSIZE"))?) > 0 {
                return Err(Error::NotEmpty(db));
            }
        }
        Ok(())
    }
}

/// Whether the target is an available namespace. A dry run needs no cluster, so each node is asked once, and a failure is only a remark.
fn has_sites(target: &[Address], control: &Control) -> bool {
    let (mut client, mut failure) = (Client::new(target, 0, control), None);
    for _ in target {
        match client.attempt(0, &[words("POLDER SITE")]).as_deref() {
            Ok([Reply::Error(why)]) => failure = Some(why.to_string()),
            Ok(replies) => return matches!(replies, [Reply::Bulk(_)]),
            Err(error) => failure = Some(error.to_string()),
        }
    }
    if let Some(why) = failure {
        control
            .remark(format!("the target did not say whether it has sites, so what cannot merge is not listed: {why}"));
    }
    false
}

/// The target's setting `databases`, or `default` if the user may not read it.
fn count_databases(client: &mut Client<'_>, default: u32) -> Result<u32, Error> {
    let replies = client.exchange(0, &[words("CONFIG GET databases")])?;
    let Some([Reply::Array(pair)]) = replies.as_deref() else { return Ok(default) };
    let Some(Reply::Bulk(value)) = pair.get(1) else { return Ok(default) };
    Ok(String::from_utf8_lossy(value).parse().map_or(default, |count: u32| count.min(DATABASES)))
}
