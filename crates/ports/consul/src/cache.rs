//! The latest rendering of each popular result. A change that wakes a thousand queries is rendered once.

use ::consul::{Endpoint, Error, Query, Response, Route};
use feature_discovery::Hosted;
use host::Node;
use host::backlog::counted;
use node::LARGE_BYTES;
use quick_cache::{DefaultHashBuilder, OptionsBuilder, Weighter, sync};
use std::sync::{Arc, Weak};

/// The most that the cache holds.
const BYTES_MAX: usize = 16 << 20;
/// It takes at most this fraction of the budget for requests and replies.
const BUDGET_DIVISOR: usize = 8;
/// The memory of an entry besides its request and its body.
const ENTRY_BYTES: usize = 256;
const ENTRIES_EXPECTED: usize = 1024;

/// A response, with a digest that stands for it in comparisons.
#[derive(Clone)]
pub struct Rendered {
    pub response: Response,
    pub digest: u128,
}

impl Rendered {
    /// A large body counts against the memory budget until it is dropped, and is refused if that is overdrawn.
    pub fn new(node: &Node, mut response: Response) -> Result<Rendered, Error> {
        if response.body.len() >= LARGE_BYTES {
            if node.memory.must_refuse_reply(0) {
                return Err(Error::busy());
            }
            response.body = counted(response.body.into(), &node.memory.budget);
        }
        let digest = xxhash_rust::xxh3::xxh3_128_with_seed(&response.body, response.status.into());
        Ok(Rendered { response, digest })
    }
}

#[derive(Clone, PartialEq, Eq, Hash)]
struct Key {
    /// The address of the namespace's incarnation. Another one starts its indexes anew.
    hosted: usize,
    /// So does a view that is loaded after a forced recovery.
    generation: u64,
    endpoint: Endpoint,
    name: String,
    query: Query,
}

#[derive(Clone)]
struct Entry {
    index: i64,
    rendered: Rendered,
    /// Keeps the address in the key from being reused.
    _hosted: Weak<Hosted>,
}

#[derive(Clone)]
struct BySize;

impl Weighter<Key, Entry> for BySize {
    fn weight(&self, key: &Key, entry: &Entry) -> u64 {
        (ENTRY_BYTES + key.name.len() + key.query.bytes() + entry.rendered.response.body.len()) as u64
    }
}

/// See the module.
pub struct Cache(sync::Cache<Key, Entry, BySize>);

impl Cache {
    pub fn new(budget_bytes: usize) -> Cache {
        // One shard, so that a single result may take the whole capacity.
        let options = OptionsBuilder::new()
            .shards(1)
            .estimated_items_capacity(ENTRIES_EXPECTED)
            .weight_capacity(BYTES_MAX.min(budget_bytes / BUDGET_DIVISOR) as u64)
            .build()
            .expect("both capacities are given");
        Cache(sync::Cache::with_options(options, BySize, DefaultHashBuilder::default(), Default::default()))
    }

    /// The result of a request at an index. Concurrent callers wait for one of them to render it.
    ///
    /// The caller holds the view, so all concurrent callers have the same index.
    pub fn get(
        &self,
        (hosted, route, query): (&Arc<Hosted>, &Route, &Query),
        (generation, index): (u64, i64),
        render: impl FnOnce() -> Result<Rendered, Error>,
    ) -> Result<Rendered, Error> {
        let (endpoint, name) = (route.endpoint, route.name.clone());
        let key = Key { hosted: Arc::as_ptr(hosted).addr(), generation, endpoint, name, query: query.shaping() };
        if let Some(entry) = self.0.get(&key).filter(|entry| entry.index == index) {
            return Ok(entry.rendered);
        }
        self.0.remove_if(&key, |entry| entry.index != index);
        let insert = || render().map(|rendered| Entry { index, rendered, _hosted: Arc::downgrade(hosted) });
        let entry = self.0.get_or_insert_with(&key, insert)?;
        assert_eq!(entry.index, index, "the view does not change while it is held");
        Ok(entry.rendered)
    }
}
