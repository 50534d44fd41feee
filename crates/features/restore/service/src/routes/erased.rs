//! Tells a restore which data subjects this cluster has erased. The ledger has only their pseudonyms.

use super::invalid;
use api::{ERASURES_MAX, Error, FindErased, FoundErased};
use erasure::Command;
use feature_privacy::{ledger, pseudonym_key};
use host::Node;

pub async fn find(node: &Node, FindErased { subjects }: FindErased) -> Result<FoundErased, Error> {
    if subjects.len() > ERASURES_MAX {
        return Err(invalid(format!("`subjects`: a request has at most {ERASURES_MAX}")));
    }
    let mut pseudonyms = Vec::new();
    if !subjects.is_empty() {
        let key = pseudonym_key(node).await?;
        pseudonyms.extend(subjects.iter().map(|subject| key.pseudonym(subject.as_bytes()).to_string()));
    }
    // The empty pseudonym stands for any subject.
    pseudonyms.push(String::new());
    let mut erased_ms: Vec<Option<u64>> = ledger(node, Command::ErasedAt(pseudonyms)).await?;
    Ok(FoundErased { latest_ms: erased_ms.pop().flatten(), erased_ms })
}
