//! The steps of a site. Each one changes the shard and its oracle, and then compares them.

use super::operation::{KEYS, Key, MEMBERS_AT_ONCE, Operation, SESSION, TALLY, Type, Value, database};
use super::oracle::{Author, Element, KeyWrites};
use super::{Case, Checked, History, Model, Parcel, SiteId, require};
use command::{Reply, SlotRange};
use state::sites::{Answer, MemberChange, Membership, Pull};

impl History {
    fn author(&mut self, site: SiteId) -> Author {
        self.commands += 1;
        let shard = &self.sites[&site].shard;
        let rules = shard.status().map(|status| (status.has_branches(), status.keeps_expired_keys()));
        let (renews, keeps_expired_keys) = rules.unwrap_or_default();
        Author { site, now_ms: shard.now_ms, command: self.commands, renews, keeps_expired_keys }
    }

    /// Compares all keys of a site with its oracle.
    pub(super) fn compare(&mut self, id: SiteId) -> Checked {
        let (has_rolled_back, shard) = (self.snapshots.has_rolled_back, self.shard(id));
        let shown = KEYS.map(|key| (key, shard.read(key)));
        if let Some(status) = shard.status() {
            shard.model.is_settled = status.is_settled;
            shard.model.uncovering.retain(|_| !status.is_settled);
            shard.model.is_backfilling &= !status.is_settled;
        }
        for (key, shown) in shown {
            require(key != SESSION || shown.as_ref().is_none_or(|value| value.deadline.is_some()), || {
                format!("site {id} has a key without the TTL that all its creators gave it")
            })?;
            if has_rolled_back {
                self.follow_restored_deadline(id, key, shown.as_ref());
            }
            let shard = self.shard(id);
            if shard.model.staleness.is_doubtful(key) {
                continue;
            }
            let expected = shard.model.oracle.key(key).value();
            let is_right = shown == expected
                || (shard.model.uncovering.contains(key) && is_part(shown.as_ref(), expected.as_ref()));
            require(is_right, || {
                format!(
                    "site {id} differs from the oracle in {key:?}: {}",
                    difference(shown.as_ref(), expected.as_ref())
                )
            })?;
        }
        Ok(())
    }

    /// The oracle collects nothing, so it cannot tell which of a deleted key's deadlines an old copy brings back.
    fn follow_restored_deadline(&mut self, id: SiteId, key: Key, shown: Option<&Value>) {
        let own = self.shard(id).model.oracle.key(key);
        let shown = shown.filter(|shown| shown.deadline.is_none_or(|at| own.has_had_deadline(at)));
        if let Some(shown) = shown.filter(|shown| own.has_other_leftover_deadline(shown.deadline)) {
            let author = self.author(id);
            self.shard(id).model.oracle.key_mut(key).replace_leftover_deadline(author, shown.deadline);
        }
    }

    /// A client sends one command, or a transaction.
    pub(super) fn write(&mut self, id: SiteId, key: Key, operations: &[Operation]) -> Checked {
        let lines = Vec::from_iter(operations.iter().map(|operation| operation.line(key)));
        let shard = self.shard(id);
        let mut part = shard.model.uncovering.contains(key).then(|| shard.read(key));
        let replies = shard.run(database(key), &lines);
        self.outcome.answered += 1;
        for ((operation, line), reply) in operations.iter().zip(&lines).zip(replies) {
            self.note(id, format!("{line:.120}: {reply:?}"));
            if matches!(&reply, Reply::Error(error) if error.starts_with("TRYAGAIN")) {
                require(self.snapshots.has_rolled_back, || format!("site {id} refuses {line:.60} without a rollback"))?;
                self.cover(Case::HiddenKeySpared, true);
                continue;
            }
            let (author, model) = (self.author(id), &mut self.shard(id).model);
            let shown = part.take().unwrap_or_else(|| model.oracle.key(key).value());
            let succeeds = model.oracle.write(author, key, shown, operation);
            model.tally += u64::from(key == TALLY);
            require(succeeds != reply.is_error(), || format!("site {id} answers {line:.60} with {reply:?}"))?;
        }
        self.compare(id)
    }

    pub(super) fn flush(&mut self, id: SiteId, db: u16) -> Checked {
        self.note(id, format!("FLUSHDB of database {db}"));
        let (author, shard) = (self.author(id), self.shard(id));
        // A collection that is not shown yet does not count as a key.
        let is_empty =
            !author.keeps_expired_keys && KEYS.into_iter().all(|key| database(key) != db || shard.read(key).is_none());
        shard.run(db, &["FLUSHDB".to_owned()]);
        KEYS.into_iter()
            .filter(|key| database(key) == db && !is_empty)
            .for_each(|key| shard.model.oracle.key_mut(key).delete(author));
        self.compare(id)
    }

    /// A site learns the current list of sites, and the cluster version.
    pub(super) fn adopt(&mut self, site: SiteId) -> Checked {
        self.adopt_list(site)?;
        self.site(site).has_current_list = true;
        self.shard(site).confirm_site_list();
        if self.steps >= self.upgrade_step && self.shard(site).status().is_some_and(|status| !status.has_branches()) {
            self.cover(Case::Upgrade, self.upgrade_step > 0);
            self.shard(site).lead(|builder, on, env| builder.enable_branches(on, env));
        }
        Ok(())
    }

    fn adopt_list(&mut self, site: SiteId) -> Checked {
        let (version, is_member) = (self.version, self.members.contains(&site));
        if self.shard(site).status().is_some_and(|status| status.membership().version == version) {
            return Ok(());
        }
        let peers = Vec::from_iter(self.members.iter().copied().filter(|peer| *peer != site && is_member));
        self.note(site, format!("adopts version {version} with the peers {peers:?}"));
        self.shard(site).model.peers.clone_from(&peers);
        let membership = Membership { site, version, peers, slots: SlotRange::ALL.into(), ..Membership::default() };
        self.shard(site).lead(|builder, on, env| builder.adopt_sites(on, env, &membership));
        self.compare(site)
    }

    pub(super) fn pull(&mut self, id: SiteId, source: SiteId) -> Option<Pull> {
        self.shard(id).lead(|builder, on, env| builder.pulls(on, env, source, SlotRange::ALL)).pop()
    }

    /// A source answers a pull with up to `window` pages.
    pub(super) fn answer(&mut self, id: SiteId, mut pull: Pull, window: usize) -> Checked<Vec<Parcel>> {
        self.settle_for(id, pull.site)?;
        let (mut parcels, was_rolled_back) = (Vec::new(), self.sites[&id].was_rolled_back);
        while parcels.len() < window && parcels.last().is_none_or(|last: &Parcel| last.page.report.is_none()) {
            let (cells_max, shard) = (self.draw_size(), self.shard(id));
            match shard.answer(&pull, cells_max) {
                Answer::Refused => break,
                Answer::RolledBack => {
                    require(was_rolled_back, || format!("site {id} reports a rollback that never happened"))?;
                    shard.lead(|builder, on, env| builder.note_rollback(on, env, &pull));
                    self.note(id, format!("learns of its rollback from site {}", pull.site));
                    break;
                }
                Answer::Page(page) => {
                    pull.pass(&page);
                    let (source, stamp_ms) = (shard.disk.model.clone(), shard.disk.stamp_ms);
                    parcels.push(Parcel { page, source, stamp_ms });
                }
            }
        }
        Ok(parcels)
    }

    pub(super) fn merge(&mut self, id: SiteId, parcel: &Parcel) -> Checked {
        let (is_removed, Parcel { page, source, .. }) = (!self.members.contains(&parcel.page.site), parcel);
        let shard = self.shard(id);
        let (from, is_peer) = (page.site, shard.model.peers.contains(&page.site));
        // A snapshot may list a site whose unsent writes the others have given up. They may then stay or go, so no oracle applies.
        if is_removed && is_peer && shard.model.staleness.is_restored() {
            return Ok(());
        }
        let (lapsed, is_abridged) = (shard.lapsed_keys(), page.keys.iter().any(|change| change.is_abridged));
        if !shard.lead(|builder, on, env| builder.merge_page(on, env, page)) {
            let may_lack_value = is_abridged && !self.snapshots.has_rolled_back;
            let next = may_lack_value.then(|| self.pull(id, from)).flatten();
            require(next.is_none_or(|pull| pull.cursor != page.from || pull.complete > 0), || {
                format!("a page of site {from} leaves out a value that site {id} lacks")
            })?;
            self.cover(if is_peer { Case::PageAwayFromCursor } else { Case::PageOfRemovedSite }, true);
            return self.compare(id);
        }
        require(is_peer, || format!("site {id} merges a page of the removed site {from}"))?;
        if page.report.is_some() {
            let heard_ms = shard.model.heard_ms.entry(from).or_default();
            *heard_ms = parcel.stamp_ms.max(*heard_ms);
            shard.model.is_joining &= source.is_joining || source.is_backfilling;
        }
        for key in KEYS {
            self.note_doubt(id, key, from, source);
            self.receive(id, key, parcel);
        }
        self.cover(Case::ValueOmitted, is_abridged);
        lapsed.into_iter().for_each(|key| self.note_revival(id, key));
        self.cover(
            if page.is_restart { Case::FeedRestarted } else { Case::UnnoticedRollback },
            source.staleness.is_restored(),
        );
        let keys = Vec::from_iter(page.keys.iter().map(|change| (&change.key, change.members.len())));
        self.note(
            id,
            format!("merges {}..{} of site {from}: {keys:?}, {:?}", page.from.number, page.to.number, page.report),
        );
        self.compare(id)
    }

    /// After a merge into a key that had lapsed. A large one returns in steps.
    fn note_revival(&mut self, id: SiteId, key: Key) {
        let shard = self.shard(id);
        let writes = shard.model.oracle.key(key);
        let has_returned = writes.value().is_some() && !shard.lapsed_keys().contains(&key);
        shard.model.uncovering.extend((has_returned && writes.elements().count() > MEMBERS_AT_ONCE).then_some(key));
        self.cover(Case::KeyRevived, has_returned);
    }

    /// A page brings what its source knew about the elements that it names. At the end of the feed, the asker must have all
    /// that the source knew, whatever the pages have named. Only a stale write stays until a page names its element.
    fn receive(&mut self, id: SiteId, key: Key, Parcel { page, source, .. }: &Parcel) {
        let (theirs, change) = (source.oracle.key(key), page.keys.iter().find(|change| change.key == key));
        let (is_complete, may_be_stale) = (page.report.is_some() && source.is_settled, self.may_be_stale(id));
        if change.is_none() && !is_complete {
            return;
        }
        let shard = self.shard(id);
        let mut own = KeyWrites::clone(&shard.model.oracle.key(key));
        let hidden = Vec::from_iter(own.types().into_iter().skip(1));
        change.into_iter().for_each(|change| own.receive(&theirs, change.members.iter().map(element)));
        match (is_complete, may_be_stale) {
            (true, true) => own.receive_sparing(&theirs),
            (true, false) => own.receive(&theirs, theirs.elements()),
            (false, _) => {}
        }
        // A collection that hides another type may go before its tombstones arrive, if the source has removed it.
        let mut covering = own.types();
        covering.pop_last();
        for kind in covering.into_iter().filter(|kind| *kind != Type::String && !shard.has_members(key, *kind)) {
            own.receive(&theirs, theirs.elements().filter(|(of, _)| *of == kind));
        }
        let Model { oracle, uncovering, .. } = &mut shard.model;
        oracle.key_mut(key).clone_from(&own);
        let Some(uncovered) = hidden.into_iter().find(|kind| own.types().first() == Some(kind)) else { return };
        let is_large = own.elements().filter(|(kind, _)| *kind == uncovered).count() > MEMBERS_AT_ONCE;
        uncovering.extend(is_large.then_some(key));
        self.cover(if is_large { Case::LargeTypeUncovered } else { Case::TypeUncovered }, true);
    }

    /// A step of background work. The oracle follows its deletions if they are allowed. Returns whether more is left.
    pub(super) fn sweep(&mut self, id: SiteId, max: usize) -> Checked<bool> {
        let lapsed = self.shard(id).lapsed_keys();
        self.cover(Case::KeyLapsed, !lapsed.is_empty());
        let has_more = self.shard(id).lead(|builder, on, env| builder.sweep_cells(on, env, max));
        self.note(id, format!("sweeps {max} cells"));
        lapsed.into_iter().try_for_each(|key| self.follow_expiry(id, key))?;
        KEYS.into_iter().try_for_each(|key| self.follow_deadline_removal(id, key))?;
        let shard = self.shard(id);
        let covered =
            Vec::from_iter(shard.model.uncovering.clone().into_iter().filter(|key| shard.read(key).is_none()));
        let expired = shard.lead(|builder, on, env| builder.expire_due(on, env, max)).removed;
        let garbage = shard.lead(|builder, on, env| builder.collect_garbage(on, env, max));
        if expired > 0 || shard.model.is_backfilling {
            KEYS.into_iter().filter(|key| !covered.contains(key)).try_for_each(|key| self.follow_expiry(id, key))?;
        }
        self.compare(id)?;
        Ok(has_more || expired > 0 || garbage.more || garbage.removed > 0)
    }

    fn follow_expiry(&mut self, id: SiteId, key: Key) -> Checked {
        let (author, shard) = (self.author(id), self.shard(id));
        let deadline = shard.model.oracle.key(key).value().and_then(|value| value.deadline);
        let Some(at) = deadline.filter(|at| *at < author.now_ms && shard.read(key).is_none()) else { return Ok(()) };
        let Model { oracle, peers, heard_ms, is_backfilling, .. } = &mut shard.model;
        let is_due = *is_backfilling || peers.iter().all(|peer| heard_ms.get(peer) > Some(&at));
        oracle.key_mut(key).delete(author);
        self.cover(Case::KeyExpired, true);
        self.note(id, format!("expires {key}"));
        require(is_due, || format!("site {id} sweeps {key:?}, which another site may have renewed"))?;
        self.follow_deadline_removal(id, key)
    }

    fn follow_deadline_removal(&mut self, id: SiteId, key: Key) -> Checked {
        let shard = &self.sites[&id].shard;
        let own = shard.model.oracle.key(key);
        if !own.has_only_deadlines() || shard.has_head(key) {
            return Ok(());
        }
        let mut peers = shard.model.peers.iter();
        // A site that has had the deadline may have lost it again.
        let is_due = shard.model.is_backfilling
            || self.snapshots.has_rolled_back
            || peers.all(|peer| own.shares_deadlines_with(&self.sites[peer].shard.disk.model.oracle.key(key)));
        self.shard(id).model.oracle.key_mut(key).remove_deadlines();
        self.cover(Case::DeadlineRemoved, true);
        self.note(id, format!("removes the deadline of {key}"));
        require(is_due, || format!("site {id} drops the deadline of the deleted {key:?} before all sites have it"))
    }
}

fn element(change: &MemberChange) -> Element {
    let member = String::from_utf8_lossy(&change.name).parse().expect("members are numbers");
    ([Type::Hash, Type::Set, Type::SortedSet][change.collection as usize], member)
}

/// Whether a collection that is being uncovered may be shown so.
fn is_part(shown: Option<&Value>, whole: Option<&Value>) -> bool {
    let Some(whole) = whole.filter(|whole| whole.kind != Type::String) else { return false };
    shown.is_none_or(|shown| {
        (shown.kind, shown.deadline) == (whole.kind, whole.deadline)
            && shown.members.keys().all(|member| whole.members.contains_key(member))
    })
}

/// The first difference between two values, in words.
pub(super) fn difference(shown: Option<&Value>, expected: Option<&Value>) -> String {
    let Some((shown, expected)) = shown.zip(expected).filter(|(shown, expected)| shown.kind == expected.kind) else {
        return format!("its type is {:?}, not {:?}", shown.map(|value| value.kind), expected.map(|value| value.kind));
    };
    let members = shown.members.keys().chain(expected.members.keys());
    match members
        .map(|member| (member, shown.members.get(member), expected.members.get(member)))
        .find(|(_, a, b)| a != b)
    {
        Some((member, shown, expected)) => format!("element {member} is {shown:?}, not {expected:?}"),
        None => format!("its deadline is {:?}, not {:?}", shown.deadline, expected.deadline),
    }
}
