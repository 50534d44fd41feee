//! Tells a restore which data subjects this cluster has erased. The ledger has only their pseudonyms.

use super::invalid;
use api::{ERASURES_MAX, Error, FindErased, FoundErased};
use erasure::{Command, scoped_pseudonym};
use feature_privacy::{ledger, pseudonym_key};
use host::Node;

/// A restored namespace has a name in the backup, and one in the cluster.
const NAMESPACES_MAX: usize = 2;

pub async fn find(node: &Node, FindErased { subjects, namespaces }: FindErased) -> Result<FoundErased, Error> {
    if subjects.len() > ERASURES_MAX {
        return Err(invalid(format!("`subjects`: a request has at most {ERASURES_MAX}")));
    }
    if namespaces.len() > NAMESPACES_MAX {
        return Err(invalid(format!("`namespaces`: a request has at most {NAMESPACES_MAX}")));
    }
    let mut pseudonyms = Vec::new();
    if !subjects.is_empty() {
        let key = pseudonym_key(node).await?;
        for spelling in subjects.iter().flat_map(|subject| privacy::spellings(subject.as_bytes())) {
            let pseudonym = key.pseudonym(&spelling).to_string();
            pseudonyms.extend(namespaces.iter().map(|namespace| scoped_pseudonym(&pseudonym, namespace)));
            pseudonyms.push(pseudonym);
        }
    }
    let per_subject = (pseudonyms.len() / subjects.len().max(1)).max(1);
    // The empty pseudonym stands for any subject.
    pseudonyms.push(String::new());
    let mut times: Vec<Option<u64>> = ledger(node, Command::ErasedAt(pseudonyms)).await?;
    let latest_ms = times.pop().flatten();
    let erased_ms = times.chunks(per_subject).map(|own| own.iter().flatten().copied().max()).collect();
    Ok(FoundErased { latest_ms, erased_ms })
}
