//! The preview of `polder audit retention`.

use crate::admin::{Failure, Output};
use crate::confirm::{Confirmation, Preview, in_words};
use api::{AuditRemoval, Client, UpdateAuditPolicy};
use serde_json::json;
use stdx::{Size, WallMs, show_time};

/// Asks before a limit is lowered. Returns the output of a dry run.
pub fn confirm(
    client: &Client,
    change: &UpdateAuditPolicy,
    confirmation: Confirmation,
) -> Result<Option<Output>, Failure> {
    confirmation.check_with(client, "Shorten the audit log?", |client| {
        let removal = client.audit().preview_policy(change)?;
        Ok(Preview::new(render(&removal), json!(removal), removal.shortens))
    })
}

fn render(AuditRemoval { policy, records, removed, is_estimate, until_ms, .. }: &AuditRemoval) -> String {
    let (age, size) = (in_words(policy.max_age_ms / 1_000), Size(policy.max_bytes));
    let loss = match until_ms {
        None => "No record is removed now.".to_owned(),
        Some(until_ms) => format!(
            "That removes {}{removed} of its {records} records at once: those up to {}. `polder audit export` saves them.",
            if *is_estimate { "about " } else { "" },
            show_time(WallMs(*until_ms))
        ),
    };
    format!("The audit log would keep {age}, up to {size}.\n{loss}\n")
}
