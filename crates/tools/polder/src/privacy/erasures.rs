//! `polder privacy erase`, `erasures` and `verify`.

use crate::admin::{Failure, Output, call};
use crate::cli::{ConnectionArgs, ErasureCommand};
use crate::confirm::Confirmation;
use crate::table::{counted, or_dash, row, table_or};
use api::{Client, ClientError, ERASURES_MAX, EraseSubjects, Erasure, ErasureList, ErasureQuery, ErasureStage};
use erasure::{Certificate, Statement};
use serde_json::json;
use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// `erase` gives up waiting when its node has not answered for this long.
const UNREACHABLE_MAX: Duration = Duration::from_secs(60);

/// Runs the command.
pub fn run(connection: &ConnectionArgs, command: ErasureCommand, as_json: bool) -> Result<Output, Failure> {
    match command {
        ErasureCommand::Erase { subjects, no_wait, namespace, confirm } => {
            let (client, confirmation) = (connection.client()?, Confirmation { args: confirm, as_json });
            let question =
                format!("Erase {}, also from backups? This cannot be undone.", counted(subjects.len(), "subject"));
            let request = EraseSubjects { subjects, namespace };
            let preview = || {
                confirmation.reach(&client, "The erasure deletes:", |client| client.privacy().preview_erasure(&request))
            };
            if let Some(dry_run) = confirmation.check(&question, preview)? {
                return Ok(dry_run);
            }
            let begun = call(&client, |client| client.privacy().erase_subjects(&request))?.erasures;
            if no_wait { Ok(listing(begun)) } else { wait(&client, &begun).map(certified) }
        }
        ErasureCommand::Erasures { certificate: Some(id), .. } => certificate(&connection.client()?, id),
        ErasureCommand::Erasures { subject, .. } => list(&connection.client()?, subject).map(listing),
        ErasureCommand::Verify { file, public_key } => verify(&file, &public_key),
    }
}

fn list(client: &Client, subject: Option<String>) -> Result<Vec<Erasure>, Failure> {
    let (mut query, mut all) = (ErasureQuery { subject, ..ErasureQuery::default() }, Vec::new());
    loop {
        let page = call(client, |client| client.privacy().query_erasures(&query))?.erasures;
        let next = page.last().map(|last| last.id).filter(|_| page.len() == ERASURES_MAX);
        all.extend(page);
        let Some(after) = next else { return Ok(all) };
        query.after = after;
    }
}

/// Waits for the certificates of one request, whose erasures have consecutive numbers. Progress goes to standard error.
fn wait(client: &Client, begun: &[Erasure]) -> Result<Vec<Erasure>, Failure> {
    let after = begun.first().map_or(0, |first| first.id - 1);
    let query = ErasureQuery { subject: None, after, limit: u32::try_from(begun.len()).ok() };
    eprintln!("The erasure has begun. It can take minutes, and continues if you press Ctrl-C.");
    let (mut shown, mut answered_at) = (BTreeSet::new(), Instant::now());
    loop {
        match client.privacy().query_erasures(&query) {
            Ok(ErasureList { erasures }) => {
                answered_at = Instant::now();
                let Some(open) = erasures.iter().find(|erasure| erasure.certificate.is_none()) else {
                    return Ok(erasures);
                };
                let line = format!("erasure {}: {}{}", open.id, progress(open.stage), waiting(open, ", waiting for "));
                if shown.insert(line.clone()) {
                    eprintln!("{}", stdx::escape(&line));
                }
            }
            Err(error) if answered_at.elapsed() < UNREACHABLE_MAX && may_pass(&error) => {}
            Err(error) => {
                let mut failure = Failure::of_call(client, error);
                failure.message += "\n    the erasure continues; `polder privacy erasures` shows it";
                return Err(failure);
            }
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

fn progress(stage: ErasureStage) -> &'static str {
    match stage {
        ErasureStage::Deleting => "step 1 of 3, deleting the keys and sessions",
        ErasureStage::Shredding => "step 2 of 3, shredding their copies in history and sealed backups",
        ErasureStage::Purging => "step 3 of 3, purging them from the nodes' files",
        ErasureStage::Certified => "certified",
    }
}

fn may_pass(error: &ClientError) -> bool {
    match error {
        ClientError::Api(error) => error.retryable,
        _ => true,
    }
}

fn waiting(erasure: &Erasure, prefix: &str) -> String {
    if erasure.waiting_for.is_empty() { String::new() } else { format!("{prefix}{}", erasure.waiting_for.join("; ")) }
}

fn listing(erasures: Vec<Erasure>) -> Output {
    let mut rows = vec![row([&"id", &"pseudonym", &"requested", &"stage", &"deleted", &"limited to", &"waiting for"])];
    rows.extend(erasures.iter().map(|erasure| {
        let Erasure { id, pseudonym, requested, stage, deleted, namespace, .. } = erasure;
        let scope = or_dash(namespace.as_deref().unwrap_or_default());
        row([id, pseudonym, requested, &stage.name(), deleted, &scope, &waiting(erasure, "")])
    }));
    Output { text: table_or(&rows, "No erasures."), json: json!(ErasureList { erasures }) }
}

fn certified(erasures: Vec<Erasure>) -> Output {
    let unknown = erasures.iter().filter(|erasure| erasure.deleted == 0).count();
    let mut notes = String::new();
    for Erasure { id, found_in, .. } in erasures.iter().filter(|erasure| erasure.found_in.len() > 1) {
        let names = Vec::from_iter(found_in.iter().cloned()).join(", ");
        notes += &format!("The subject of erasure {id} was in several namespaces: {}.\n", stdx::escape(&names));
    }
    let mut output = listing(erasures);
    output.text += &notes;
    if unknown > 0 {
        output.text += &format!("Subjects for whom no key was found: {unknown}. Check the spelling and the rules.\n");
    }
    output.text += "`polder privacy erasures --certificate ID` prints a certificate.\n";
    output
}

fn certificate(client: &Client, id: u64) -> Result<Output, Failure> {
    let query = ErasureQuery { subject: None, after: id - 1, limit: Some(1) };
    let found =
        call(client, |client| client.privacy().query_erasures(&query))?.erasures.pop().filter(|found| found.id == id);
    let erasure = found.ok_or_else(|| Failure::usage(format!("there is no erasure {id}")))?;
    let Some(certificate) = &erasure.certificate else {
        let state = format!("{}{}", erasure.stage.name(), waiting(&erasure, ", waiting for "));
        return Err(Failure::failed(format!("erasure {id} has no certificate yet: it is {}", stdx::escape(&state))));
    };
    let json = json!(certificate);
    Ok(Output { text: format!("{json:#}\n"), json })
}

fn verify(file: &Path, key: &str) -> Result<Output, Failure> {
    let key = crate::audit::public_key(key)?;
    let text = server::config::read_text(file).map_err(|why| Failure::usage(format!("{} {why}", file.display())))?;
    let verified = Certificate::verify(text.as_bytes(), &key).map_err(|why| {
        Failure::failed(format!("verification failed: {}: {}", file.display(), stdx::escape(&why.to_string())))
    })?;
    let Statement { completed, covered, deleted, erasure, nodes, not_covered, origin, pseudonym, requested, .. } =
        &verified.statement;
    let nodes: Vec<String> = nodes.iter().map(u64::to_string).collect();
    let mut lines = vec![
        format!("Verified erasure {erasure} of {origin}, for the subject with the pseudonym {pseudonym}."),
        format!("Requested {requested}, completed {completed}. Deleted: {deleted}. Nodes: {}.", nodes.join(", ")),
    ];
    for (heading, items) in [("Covered:", covered), ("Not covered:", not_covered)] {
        lines.push(heading.to_owned());
        lines.extend(items.iter().map(|item| format!("  - {item}")));
    }
    let text = lines.iter().map(|line| format!("{}\n", stdx::escape(line))).collect();
    Ok(Output { text, json: json!({ "verified": true, "statement": verified.statement }) })
}
