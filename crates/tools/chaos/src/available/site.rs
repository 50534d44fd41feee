//! One region's nodes, and the clients that use only them.

use super::history::{Change, Contents, Element, Key, Outcome, Type, Write};
use crate::client::{Client, lock};
use crate::{Clock, Endpoints, Node};
use command::Reply;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use workload::{Request, Resolution, resolution};

/// Longer than the nodes' own limit, whose error says more.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// A site of both namespaces.
pub(super) struct Site {
    pub name: &'static str,
    pub endpoints: Arc<Endpoints>,
    clock: Clock,
    /// Rises when the site goes down and when it is back, so it is even while the site runs.
    epoch: AtomicU64,
    writes: Mutex<Vec<Write>>,
}

impl Site {
    /// The names of the namespaces begin with `scratch`.
    pub fn new(name: &'static str, nodes: Vec<Node>, scratch: &str, clock: Clock) -> Site {
        let mut endpoints = Endpoints::new(nodes, "");
        (endpoints.scratch, endpoints.is_available) = (Some(scratch.to_owned()), true);
        Site { name, endpoints: Arc::new(endpoints), clock, epoch: AtomicU64::new(0), writes: Mutex::default() }
    }

    /// Says whether writes must succeed from here on.
    pub fn set_running(&self, is_running: bool) {
        let epoch = self.epoch.fetch_add(1, Ordering::SeqCst) + 1;
        assert_eq!(epoch.is_multiple_of(2), is_running, "a site goes down and comes back in turn");
    }

    /// A client. Successive numbers use the site's nodes in turn.
    pub fn client(&self, number: usize) -> SiteClient<'_> {
        SiteClient { site: self, client: Client::pinned(&self.endpoints, number), epoch: 0 }
    }

    /// Takes the writes of all its clients.
    pub fn take_writes(&self) -> Vec<Write> {
        std::mem::take(&mut lock(&self.writes))
    }

    /// The elements of these keys.
    pub fn read<'k>(&self, keys: impl IntoIterator<Item = &'k Key>) -> Result<Contents, String> {
        let (mut client, mut contents) = (self.client(0), Contents::new());
        for key in keys {
            let mut words = client.call(&key.read())?.into_iter();
            while let Some(word) = words.next() {
                let (name, value) = match key.kind {
                    Type::String => (String::new(), word),
                    Type::Set => (word, String::new()),
                    Type::Hash | Type::SortedSet => (word, words.next().unwrap_or_default()),
                };
                contents.insert(Element { key: key.clone(), name }, value);
            }
        }
        Ok(contents)
    }
}

/// It follows redirections within its site, and repeats no write.
pub(super) struct SiteClient<'a> {
    site: &'a Site,
    client: Client,
    /// The site's epoch at the last write.
    epoch: u64,
}

impl SiteClient<'_> {
    /// Sends a write and records it. Returns whether it was acknowledged.
    pub fn write(&mut self, element: &Element, change: Change) -> bool {
        let site = self.site;
        let (epoch, began) = (site.epoch.load(Ordering::SeqCst), site.clock.now());
        if std::mem::replace(&mut self.epoch, epoch) != epoch && epoch.is_multiple_of(2) {
            // A connection to a killed process must not count against its successor.
            self.client.reconnect();
        }
        let ended = self.client.send(&element.write(change), Instant::now() + REQUEST_TIMEOUT);
        let is_known = matches!(&ended.outcome, workload::Outcome::Answered(replies) if resolution(&replies[0]) != Resolution::Unknown);
        let outcome = match ended.success() {
            Ok(_) => Outcome::Acknowledged,
            Err(why) if is_known => Outcome::Refused(why),
            Err(why) => Outcome::Unknown(why),
        };
        let is_acknowledged = outcome == Outcome::Acknowledged;
        let was_running = epoch.is_multiple_of(2) && epoch == site.epoch.load(Ordering::SeqCst);
        let (element, ended) = (element.clone(), site.clock.now());
        lock(&site.writes).push(Write { site: site.name, element, change, outcome, began, ended, was_running });
        is_acknowledged
    }

    /// Sends a request without recording it, and returns the strings of its reply.
    pub fn call(&mut self, request: &Request) -> Result<Vec<String>, String> {
        let replies = self.client.send(request, Instant::now() + REQUEST_TIMEOUT).success();
        replies.map(|replies| strings(&replies[0])).map_err(|why| format!("{}: {why}", self.site.name))
    }
}

fn strings(reply: &Reply) -> Vec<String> {
    match reply {
        Reply::Null => Vec::new(),
        Reply::Bulk(bytes) => vec![String::from_utf8_lossy(bytes).into_owned()],
        Reply::Array(items) => items.iter().flat_map(strings).collect(),
        other => vec![format!("{other:?}")],
    }
}
