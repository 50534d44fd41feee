//! A shard in memory that runs the real evaluator, and keeps its log and every state.

use bytes::Bytes;
use command::{Command, Coordinate, Reply};
use privacy::{Action, Answer, Binary, Request, Rules, Target};
use state::subjects::{Published, SessionKeys};
use state::{Awaited, Env, Layout, LeaderContext, Overlay, ProposalBuilder, ScriptLimits, Scripts, Watches};
use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};
use stdx::Rng;
use storage::{Batch, EngineError, Op, View};

pub const PATTERN: &str = "user:{subject}:*";
pub const SESSION_SALT: &[u8] = b"salt";

#[derive(Clone, Default)]
pub struct Records(pub BTreeMap<Bytes, Bytes>);

type Visit<'a> = &'a mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>;

impl Records {
    pub fn apply(&mut self, batch: &Batch) {
        for op in &batch.ops {
            match op {
                Op::Put(key, value) => drop(self.0.insert(key.clone(), value.clone())),
                Op::Delete(key) => drop(self.0.remove(key)),
                Op::DeleteRange(start, end) => self.0.retain(|key, _| key < start || key >= end),
            }
        }
    }

    pub fn range(&self, start: &[u8], end: &[u8]) -> impl DoubleEndedIterator<Item = (&Bytes, &Bytes)> + use<'_> {
        self.0.range::<[u8], _>((Bound::Included(start), Bound::Excluded(end.max(start))))
    }
}

impl View for Records {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        Ok(self.0.get(key).cloned())
    }

    fn scan(&self, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), EngineError> {
        let _ = self.range(start, end).try_for_each(|(key, value)| visit(key, value));
        Ok(())
    }

    fn scan_reverse(&self, start: &[u8], end: &[u8], visit: Visit<'_>) -> Result<(), EngineError> {
        let _ = self.range(start, end).rev().try_for_each(|(key, value)| visit(key, value));
        Ok(())
    }
}

pub struct Shard {
    pub layout: cluster::Layout,
    /// Entry `n` leads from state `n` to state `n + 1`.
    pub log: Vec<Batch>,
    pub states: Vec<Records>,
    scripts: Scripts,
}

impl Shard {
    /// A shard that has applied the privacy rule to these records.
    pub fn new(layout: cluster::Layout, records: Records) -> Shard {
        let scripts = Scripts::new(ScriptLimits { instructions: 1_000, memory_bytes: 4 << 20, time: None });
        let mut shard = Shard { layout, log: Vec::new(), states: vec![records], scripts };
        let rules = Rules { subjects: vec![PATTERN.into()], ..Rules::default() };
        let published = Published { version: 1, rules, is_coordination: shard.is_etcd() };
        while shard.lead(|builder, on, env| builder.apply_privacy_rules(on, env, &published, 1_000)) {}
        shard
    }

    pub fn is_etcd(&self) -> bool {
        self.layout == cluster::Layout::Coordination
    }

    pub fn index(&self) -> usize {
        self.log.len()
    }

    pub fn state(&self) -> &Records {
        &self.states[self.index()]
    }

    /// Evaluates and applies one entry.
    fn lead<T>(
        &mut self,
        work: impl FnOnce(&mut ProposalBuilder, &mut LeaderContext<'_>, Env) -> Result<T, EngineError>,
    ) -> T {
        let layout = if self.layout == cluster::Layout::Sharded { Layout::Sharded } else { Layout::Colocated };
        let (now_ms, proven_ms) = (1_000, u64::MAX);
        let env = Env {
            db: 0,
            now_ms,
            proven_ms,
            layout,
            resp3: false,
            formats: state::Formats::LATEST,
            databases: state::DATABASES,
            slots: command::SlotRange::ALL,
            storage_limit: None,
        };
        let (state, mut builder) = (self.state().clone(), ProposalBuilder::new(1));
        let mut on = LeaderContext {
            base: &state,
            overlay: &mut Overlay::new(),
            watches: &mut Watches::new(),
            awaited: &mut Awaited::default(),
            rng: &mut Rng::new(1),
            scripts: &mut self.scripts,
        };
        let result = work(&mut builder, &mut on, env).unwrap();
        let batch = builder.finish(&mut on);
        self.append(batch);
        result
    }

    /// Applies one entry.
    pub fn append(&mut self, batch: Batch) {
        let mut state = self.state().clone();
        state.apply(&batch);
        self.log.push(batch);
        self.states.push(state);
    }

    /// Runs Redis commands, which `;` separates, as one entry. Returns the last reply.
    pub fn run(&mut self, commands: &str) -> Reply {
        let parse = |line: &str| Command::parse(line.split_whitespace().map(|word| word.to_owned().into()).collect());
        self.lead(|builder, on, env| {
            commands
                .split(';')
                .try_fold(Reply::Null, |_, line| Ok(builder.evaluate(on, env, &parse(line).unwrap())?.reply))
        })
    }

    /// Runs etcd requests as one entry.
    pub fn coordinate(&mut self, requests: &[Coordinate]) {
        let limits = state::coordination::Limits::default();
        self.lead(|builder, on, env| {
            requests.iter().try_for_each(|one| builder.coordinate(on, env, &limits, one).map(drop))
        });
    }

    /// Returns whether more garbage is left.
    pub fn collect(&mut self, max: usize) -> bool {
        self.lead(|builder, on, env| builder.collect_garbage(on, env, max)).more
    }

    /// Does all pages of an action about a subject.
    pub fn serve(&mut self, subject: &str, action: impl Fn(Option<Binary>) -> Action) {
        let (patterns, is_coordination) = (vec![PATTERN.into()], self.is_etcd());
        let target =
            Target { shard: 1, namespace: String::new(), is_coordination, slots: (0, 16_383), patterns, site: None };
        let [records, data] = sessions::prefixes_of_user(SESSION_SALT, subject);
        let sessions = is_coordination.then_some(SessionKeys { records, data });
        let mut request = Request { target, subject: subject.into(), action: action(None) };
        loop {
            let reply = self.lead(|builder, on, env| builder.serve_subject(on, env, &request, sessions.as_ref())).reply;
            let Reply::Bulk(json) = reply else { panic!("{reply:?}") };
            let Some(next) = serde_json::from_slice::<Answer>(&json).unwrap().next else { return };
            request.action = action(Some(next));
        }
    }

    pub fn tag(&mut self, key: &str, subject: &str) {
        self.serve(subject, |_| Action::Tag(0, key.as_bytes().into()));
    }
}
