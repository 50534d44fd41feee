//! The merge rules, stated without cells: a site knows a set of writes, and the set of those that other writes have removed.
//! Receiving is the union of these sets, and nothing is ever collected. This module uses no code of the product.

use super::operation::{Key, Member, Operation, Type, Value};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// The time of the deadline that a deletion leaves.
const DELETED: u64 = 0;
/// The time of a new key's missing deadline.
const CREATED: u64 = 1;

/// A string, field or member of a key.
pub type Element = (Type, Member);
const STRING: Element = (Type::String, 0);

/// Who writes, and when.
#[derive(Clone, Copy)]
pub struct Author {
    pub site: u32,
    pub now_ms: u64,
    /// Unique for each command of a history.
    pub command: u64,
    /// Whether a change of a deadline alone is a renewal, as from cluster version 26 on.
    pub renews: bool,
    /// Whether only a write deletes an expired key, as from then on after the backfill.
    pub keeps_expired_keys: bool,
}

/// Identifies a write among those of one [`Writes`]. The latest time wins, then the latest renewal, then the newer site, then the
/// greater value.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct WriteId {
    time: u64,
    /// For a change of a deadline alone: its own time. `time` is then that of the value which it was meant for.
    renewed: u64,
    site: u32,
    command: u64,
}

/// All known writes of one kind to one place.
#[derive(Clone, Default, Debug)]
struct Writes<T> {
    all: BTreeMap<WriteId, T>,
    removed: BTreeSet<WriteId>,
}

impl<T: Clone> Writes<T> {
    fn live(&self) -> impl Iterator<Item = (&WriteId, &T)> {
        self.all.iter().filter(|(id, _)| !self.removed.contains(id))
    }

    fn winner(&self) -> Option<&T>
    where
        T: Ord,
    {
        self.live().max_by_key(|(id, value)| (id.time, id.renewed, id.site, *value)).map(|(_, value)| value)
    }

    /// Whether a write of a command up to this one is live here, and removed in `other`.
    fn outlives(&self, other: &Writes<T>, command: u64) -> bool {
        self.live().any(|(id, _)| id.command <= command && other.removed.contains(id))
    }

    fn time_after(&self, now_ms: u64) -> u64 {
        self.live().map(|(id, _)| id.time + 1).fold(now_ms, u64::max)
    }

    fn add(&mut self, Author { site, command, .. }: Author, time: u64, value: T) {
        self.all.insert(WriteId { time, renewed: 0, site, command }, value);
    }

    fn remove(&mut self) {
        self.removed.extend(self.all.keys());
    }

    fn replace(&mut self, author: Author, time: u64, value: T) {
        self.remove();
        self.add(author, time, value);
    }

    fn receive(&mut self, other: &Writes<T>) {
        self.all.extend(other.all.iter().map(|(id, value)| (*id, value.clone())));
        self.removed.extend(&other.removed);
    }

    /// Like `receive`, but what is live here stays so.
    fn receive_sparing(&mut self, other: &Writes<T>) {
        let live = Vec::from_iter(self.live().map(|(id, _)| *id));
        self.receive(other);
        self.removed.retain(|id| !live.contains(id));
    }
}

#[derive(Clone, Default, Debug)]
struct ElementWrites {
    /// A score comes with its bits, which order it.
    values: Writes<(u64, String)>,
    increments: Writes<f64>,
}

impl ElementWrites {
    fn text(&self) -> Option<String> {
        let winner = self.values.winner().map(|(_, text)| text);
        let sum = self.increments.live().map(|(_, by)| *by).reduce(|a, b| a + b);
        let base = winner.map_or(Some(0.0), |text| text.parse::<f64>().ok());
        base.zip(sum).map(|(base, sum)| (base + sum).to_string()).or_else(|| winner.cloned())
    }

    fn remove(&mut self) {
        self.values.remove();
        self.increments.remove();
    }
}

/// What a site knows about one key.
#[derive(Clone, Default, Debug)]
pub struct KeyWrites {
    elements: BTreeMap<Element, Rc<ElementWrites>>,
    deadlines: Writes<Option<u64>>,
}

impl KeyWrites {
    /// The key as clients must see it, unless its deadline has passed.
    pub fn value(&self) -> Option<Value> {
        let mut live = self.elements.iter().filter_map(|(element, writes)| Some((*element, writes.text()?))).peekable();
        let ((kind, _), _) = *live.peek()?;
        let members = live.map_while(|((of, member), text)| (of == kind).then_some((member, text))).collect();
        Some(Value { kind, members, deadline: self.deadline() })
    }

    /// The types that have elements. All but the first are hidden.
    pub fn types(&self) -> BTreeSet<Type> {
        self.elements.iter().filter(|(_, writes)| writes.text().is_some()).map(|((kind, _), _)| *kind).collect()
    }

    /// The elements that were ever written.
    pub fn elements(&self) -> impl Iterator<Item = Element> {
        self.elements.keys().copied()
    }

    /// Without a string that was set, the renewal of a newly created key beats every earlier renewal.
    fn deadline(&self) -> Option<u64> {
        let is_set = self.elements.get(&STRING).is_some_and(|string| string.values.winner().is_some());
        let (_, first) = self.deadlines.live().map(|(id, _)| (id.time, id.renewed)).max()?;
        let of_new_keys = self.deadlines.live().filter(|(id, _)| id.time == CREATED);
        match of_new_keys.map(|(id, deadline)| (id.renewed, *deadline)).max() {
            Some((renewed, deadline)) if !is_set && first > 0 && renewed > first => deadline,
            _ => *self.deadlines.winner()?,
        }
    }

    fn element(&mut self, element: Element) -> &mut ElementWrites {
        Rc::make_mut(self.elements.entry(element).or_default())
    }

    /// Learns what another site knows about the string, the deadline and these elements.
    pub fn receive(&mut self, other: &KeyWrites, elements: impl Iterator<Item = Element>) {
        self.deadlines.receive(&other.deadlines);
        for (element, theirs) in elements.chain([STRING]).filter_map(|element| other.elements.get_key_value(&element)) {
            if !Rc::ptr_eq(self.elements.entry(*element).or_insert_with(|| theirs.clone()), theirs) {
                self.element(*element).values.receive(&theirs.values);
                self.element(*element).increments.receive(&theirs.increments);
            }
        }
    }

    /// Learns all that another site knows, except the removal of what is live here.
    pub fn receive_sparing(&mut self, other: &KeyWrites) {
        self.deadlines.receive_sparing(&other.deadlines);
        for (element, theirs) in &other.elements {
            if !Rc::ptr_eq(self.elements.entry(*element).or_insert_with(|| theirs.clone()), theirs) {
                self.element(*element).values.receive_sparing(&theirs.values);
                self.element(*element).increments.receive_sparing(&theirs.increments);
            }
        }
    }

    /// Whether the key is absent, and a deadline outlives it.
    pub fn has_only_deadlines(&self) -> bool {
        self.deadlines.winner().is_some() && self.value().is_none()
    }

    /// Whether another site has received all deadlines that count here.
    pub fn shares_deadlines_with(&self, other: &KeyWrites) -> bool {
        self.deadlines.live().all(|(id, _)| other.deadlines.all.contains_key(id))
    }

    /// Whether only deletions have left deadlines, if any, and this one does not win.
    pub fn has_other_leftover_deadline(&self, deadline: Option<u64>) -> bool {
        self.deadlines.live().all(|(id, _)| id.time == DELETED) && self.deadline() != deadline
    }

    /// Whether a write has given the key this deadline.
    pub fn has_had_deadline(&self, at: u64) -> bool {
        self.deadlines.all.values().any(|deadline| *deadline == Some(at))
    }

    pub fn replace_leftover_deadline(&mut self, author: Author, deadline: Option<u64>) {
        self.deadlines.replace(author, DELETED, deadline);
    }

    /// Whether a write of a command up to this one is live here, and removed at another site.
    pub fn outlives(&self, other: &KeyWrites, command: u64) -> bool {
        let mut both = self.elements.iter().filter_map(|(element, own)| Some((own, other.elements.get(element)?)));
        self.deadlines.outlives(&other.deadlines, command)
            || both.any(|(own, theirs)| {
                own.values.outlives(&theirs.values, command) || own.increments.outlives(&theirs.increments, command)
            })
    }

    pub fn remove_deadlines(&mut self) {
        self.deadlines.remove();
    }

    fn remove_types_but(&mut self, kept: Option<Type>) {
        let others = self.elements.iter_mut().filter(|((kind, _), _)| Some(*kind) != kept);
        others.for_each(|(_, writes)| Rc::make_mut(writes).remove());
    }

    /// Deletes the key if it is present.
    pub fn delete(&mut self, author: Author) {
        let Some(Value { deadline, .. }) = self.value() else { return };
        self.remove_types_but(None);
        self.deadlines.remove();
        if deadline.is_some() {
            self.deadlines.add(author, DELETED, deadline);
        }
    }

    fn put(&mut self, author: Author, element: Element, text: &str) {
        let writes = self.element(element);
        writes.increments.remove();
        let bits = text.parse().ok().filter(|_| element.0 == Type::SortedSet).map_or(0, f64::to_bits);
        writes.values.replace(author, writes.values.time_after(author.now_ms), (bits, text.to_owned()));
    }

    fn set_deadline(&mut self, author: Author, deadline: Option<u64>) {
        self.deadlines.replace(author, self.deadlines.time_after(author.now_ms), deadline);
    }

    fn renew_deadline(&mut self, author: Author, deadline: Option<u64>) {
        if !author.renews {
            return self.set_deadline(author, deadline);
        }
        let (time, renewed) = self.deadlines.live().map(|(id, _)| (id.time, id.renewed)).max().unwrap_or_default();
        let (time, renewed) = (time.max(CREATED), author.now_ms.max(renewed + 1));
        self.deadlines.remove();
        self.deadlines.all.insert(WriteId { time, renewed, site: author.site, command: author.command }, deadline);
    }

    fn overwrite(&mut self, mut author: Author, value: &Value) {
        if value.kind == Type::String {
            author.now_ms = self.element(STRING).values.time_after(author.now_ms);
            author.now_ms = self.deadlines.time_after(author.now_ms);
        }
        self.remove_types_but(None);
        value.members.iter().for_each(|(member, text)| self.put(author, (value.kind, *member), text));
        self.set_deadline(author, value.deadline);
    }

    /// Prepares a write of elements: it creates the key, or removes the hidden types.
    fn open(&mut self, author: Author, kind: Type, is_new: bool) {
        self.remove_types_but((!is_new).then_some(kind));
        if is_new {
            self.deadlines.replace(author, CREATED, None);
        }
    }
}

/// What a site knows.
#[derive(Clone, Default, Debug)]
pub struct Oracle(BTreeMap<Key, Rc<KeyWrites>>);

impl Oracle {
    pub fn key(&self, key: Key) -> Rc<KeyWrites> {
        self.0.get(key).cloned().unwrap_or_default()
    }

    pub fn key_mut(&mut self, key: Key) -> &mut KeyWrites {
        Rc::make_mut(self.0.entry(key).or_default())
    }

    /// Deletes a key that is hidden by its deadline, and returns what is left.
    fn unexpired(&mut self, author: Author, key: Key, shown: Option<Value>) -> Option<Value> {
        if shown.as_ref()?.deadline.is_some_and(|at| at < author.now_ms) {
            self.key_mut(key).delete(author);
            return None;
        }
        shown
    }

    /// Applies a client's write to a key that is `shown` so. Returns false if the command must fail.
    pub fn write(&mut self, author: Author, key: Key, shown: Option<Value>, operation: &Operation) -> bool {
        let mut source = None;
        if let Operation::Copy(from) = operation {
            source = self.key(from).value().filter(|value| value.deadline.is_none_or(|at| at >= author.now_ms));
            if source.is_none() {
                return true;
            }
        }
        let is_expired = shown.as_ref().and_then(|value| value.deadline).is_some_and(|at| at < author.now_ms);
        if is_expired && author.keeps_expired_keys && matches!(operation, Operation::Remove(..) | Operation::Expire(_))
        {
            return true;
        }
        let (old, writes) = (self.unexpired(author, key, shown), self.key_mut(key));
        if old.as_ref().is_some_and(|old| is_refused(old, operation)) {
            return false;
        }
        let (is_new, members) = (old.is_none(), old.iter().flat_map(|old| old.members.keys()));
        if is_new && matches!(operation, Operation::Set(..) | Operation::Copy(_)) {
            writes.delete(author);
        }
        match operation {
            Operation::Set(text, deadline) => {
                let members = BTreeMap::from([(0, text.clone())]);
                writes.overwrite(author, &Value { kind: Type::String, members, deadline: *deadline });
            }
            Operation::Copy(_) => source.iter().for_each(|source| writes.overwrite(author, source)),
            Operation::Put(kind, named, text) => {
                writes.open(author, *kind, is_new);
                let kept = writes.deadline();
                named.iter().for_each(|member| writes.put(author, (*kind, *member), text));
                if writes.deadline() != kept {
                    writes.renew_deadline(author, kept);
                }
            }
            Operation::Add(kind, member, by) => {
                writes.open(author, *kind, is_new);
                writes.element((*kind, *member)).increments.add(author, 0, *by);
            }
            Operation::Delete if author.keeps_expired_keys => writes.delete(author),
            _ if is_new => {}
            Operation::Remove(kind, named) if !members.clone().all(|member| named.contains(member)) => {
                for member in members.filter(|member| named.contains(member)) {
                    writes.remove_types_but(Some(*kind));
                    writes.element((*kind, *member)).remove();
                }
            }
            Operation::Remove(..) | Operation::Delete => writes.delete(author),
            Operation::Expire(None) if writes.deadline().is_none() => {}
            Operation::Expire(deadline) => {
                writes.remove_types_but(old.as_ref().map(|old| old.kind));
                if *deadline != writes.deadline() {
                    writes.renew_deadline(author, *deadline);
                }
            }
        }
        true
    }
}

/// Whether the operation meets another type, or a value that it cannot add to.
fn is_refused(old: &Value, operation: &Operation) -> bool {
    match operation {
        Operation::Put(kind, ..) | Operation::Remove(kind, _) => ![Type::String, old.kind].contains(kind),
        Operation::Add(kind, member, by) => {
            let (text, is_float) = (old.members.get(member), by.fract() != 0.0 || *kind == Type::SortedSet);
            let fits = |text: &String| text.parse::<f64>().is_ok_and(|number| is_float || number.fract() == 0.0);
            *kind != old.kind || !text.is_none_or(fits)
        }
        _ => false,
    }
}
