//! Beginning and listing erasures.

use super::{current_map, from_ledger, identify, invalid, ledger, pseudonym_key, to_ledger};
use api::{ERASURES_MAX, EraseSubjects, Erasure, ErasureList, ErasureQuery, Error, ErrorCode};
use cluster::ClusterMap;
use erasure::{Command, Stage, Subject};
use host::Node;
use std::collections::BTreeSet;
use stdx::ShardId;

pub async fn erase(node: &Node, EraseSubjects { subjects: mut names }: EraseSubjects) -> Result<ErasureList, Error> {
    if !(1..=ERASURES_MAX).contains(&names.len()) {
        return Err(invalid(format!("a request erases from 1 to {ERASURES_MAX} subjects")));
    }
    names.iter().try_for_each(|name| privacy::check_subject(name)).map_err(invalid)?;
    let mut seen = BTreeSet::new();
    names.retain(|name| seen.insert(name.clone()));
    let (map, key) = (current_map(node).await?, pseudonym_key(node).await?);
    let subject = |name: String| Subject { pseudonym: key.pseudonym(name.as_bytes()).to_string(), name };
    let subjects: Vec<Subject> = names.into_iter().map(subject).collect();
    node.describe_change(|event| match &subjects[..] {
        [only] => event.with_key(&only.pseudonym),
        // Each gets a record of its own when it is certified.
        all => event.with_detail(format!("{} subjects", all.len())),
    });
    // The job checks again, on the leader, whose users are never behind.
    let users = node.gateway.users.get();
    for subject in &subjects {
        if let Some((id, hold)) = crate::job::legal_holds::find(&map, &users, subject) {
            let why = format!("{:?} is under legal hold {id}, {:?}", subject.name, hold.reason);
            return Err(Error::new(ErrorCode::LegalHold, why));
        }
    }
    let request = node.gateway.control(ShardId::SYSTEM, to_ledger(Command::Request(subjects)));
    Ok(ErasureList { erasures: from_ledger(node.call_system(request).await)? })
}

pub async fn query(node: &Node, ErasureQuery { subject, after, limit }: ErasureQuery) -> Result<ErasureList, Error> {
    let limit = limit.map_or(ERASURES_MAX, |limit| limit as usize);
    if !(1..=ERASURES_MAX).contains(&limit) {
        return Err(invalid(format!("the limit is from 1 to {ERASURES_MAX}")));
    }
    let pseudonym = if let Some(subject) = subject { Some(identify(node, &subject).await?) } else { None };
    let mut erasures: Vec<Erasure> = ledger(node, Command::List { pseudonym, after, limit }).await?;
    let map = node.shared.table().map.clone();
    for erasure in erasures.iter_mut().filter(|erasure| erasure.stage < Stage::Purging) {
        erasure.waiting_for.extend(holds(&map, &erasure.pseudonym).iter().map(|hold| format!("the end of {hold}")));
    }
    Ok(ErasureList { erasures })
}

/// The number of erasures in these stages.
pub(super) async fn count(node: &Node, stages: &[Stage]) -> Result<u64, Error> {
    let mut total = 0;
    for stage in stages {
        total += ledger::<Vec<serde::de::IgnoredAny>>(node, Command::Queue(*stage)).await?.len() as u64;
    }
    Ok(total)
}

fn holds(map: &ClusterMap, pseudonym: &str) -> Vec<String> {
    map.privacy.holds_on(pseudonym).map(|(id, hold)| format!("legal hold {id}, {:?}", hold.reason)).collect()
}
