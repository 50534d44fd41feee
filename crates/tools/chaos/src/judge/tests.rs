use super::*;
use command::Reply;
use workload::{ClientId, Namespace, Options, Request};

pub(crate) fn ms(at: u64) -> Mono {
    Mono(at * 1_000_000)
}

/// One command that takes a millisecond. Without a reply its outcome is unknown.
pub(crate) fn operation(line: &str, at: u64, reply: Option<Reply>) -> Operation {
    Operation {
        client: ClientId(0),
        node: 1,
        connection: at,
        request: Request::one(Namespace::Plain, line.split(' ')),
        invoked: ms(at),
        ended: ms(at + 1),
        outcome: reply.map_or(Outcome::Lost, |reply| Outcome::Answered(vec![reply])),
    }
}

fn subject(name: &str, history: Vec<Operation>) -> Subject {
    let workload = workload::by_name(name, &Options::default(), 1).unwrap();
    Subject { workload, final_reads: Ok(history.len() - 1), history }
}

/// A run with one effective fault, in which `writes` tokens are appended and the final read has the first `kept`.
pub(crate) fn record(writes: u64, kept: u64) -> Record {
    let token = |number: u64| format!("{};", 100 + number);
    let append =
        |n: u64| operation(&format!("APPEND w:append:0.0 {}", token(n)), 100 * n, Some(Reply::Integer(4 * n as i64)));
    let text: String = (1..=kept).map(token).collect();
    let history = (1..=writes).map(append).chain([operation("GET w:append:0.0", 9000, Some(Reply::Bulk(text.into())))]);
    let fault = Injected {
        name: "kill".to_owned(),
        nodes: vec!["n1".to_owned()],
        began: ms(1000),
        ended: ms(3000),
        recovered: Some(ms(4000)),
        evidence: Some("n1: down".to_owned()),
    };
    let (subjects, probes) = (vec![subject("append", history.collect())], vec![("single".to_owned(), vec![ms(900)])]);
    Record { subjects, faults: vec![fault], probes, end: ms(5000), ..Record::default() }
}

pub(crate) fn plan() -> Plan {
    Plan {
        target: "Polder".to_owned(),
        nodes: vec!["n1".to_owned()],
        scratch: String::new(),
        driver: String::new(),
        seed: 1,
        workloads: vec!["append"],
        clients: 1,
        seconds: 5.0,
        recovery_timeout_seconds: 1.0,
        steps: Vec::new(),
    }
}

pub(crate) fn report(record: &Record) -> Report {
    judge(&plan(), record)
}

#[track_caller]
fn check_undecided(change: impl FnOnce(&mut Record), reason: &str) {
    let mut record = record(20, 20);
    change(&mut record);
    let report = report(&record);
    assert_eq!(report.verdict, Verdict::Undecided);
    assert!(matches!(&report.undecided[..], [only] if only.contains(reason)), "{:?}", report.undecided);
}

#[test]
fn a_complete_run_without_anomalies_passes() {
    let report = report(&record(20, 20));
    assert_eq!((report.verdict, report.writes_lost, report.writes_traced), (Verdict::Passed, 0, 20));
}

#[test]
fn lost_writes_fail_a_run_even_if_it_was_stopped() {
    let report = report(&Record { stopped: Some("interrupted".to_owned()), ..record(20, 17) });
    assert_eq!((report.verdict, report.writes_lost, report.faults[0].writes_lost), (Verdict::Failed, 3, 3));
    assert!(
        report.violations[0].history.iter().any(|line| line.contains("! client 0, node 1: APPEND w:append:0.0 118;"))
    );
}

#[test]
fn a_lost_write_is_charged_to_the_fault_that_follows_it() {
    // The writes from 300 ms to 2,000 ms are lost.
    let mut record = record(20, 2);
    let fault = |began, recovered| Injected {
        name: "kill".to_owned(),
        nodes: Vec::new(),
        began: ms(began),
        ended: ms(began + 10),
        recovered: Some(ms(recovered)),
        evidence: None,
    };
    record.faults = vec![fault(450, 550), fault(1050, 1150), fault(1450, 1550)];
    assert_eq!(report(&record).faults.iter().map(|fault| fault.writes_lost).collect::<Vec<_>>(), [3, 6, 9]);
    record.subjects.clear();
    assert_eq!(report(&record).fault_table()[1][8..], ["-", "-"]);
}

#[test]
fn what_could_not_be_checked_is_no_pass() {
    check_undecided(|run| *run = record(9, 9), "only 9 writes");
    check_undecided(|run| run.subjects[0].final_reads = Err("timeout".to_owned()), "the final reads failed");
    check_undecided(|run| run.faults[0].evidence = None, "had no visible effect");
    check_undecided(|run| run.faults.clear(), "no fault was injected");
    check_undecided(|run| run.stopped = Some("did not recover".to_owned()), "did not recover");
}

#[test]
fn a_history_that_the_search_gives_up_on_is_undecided() {
    let set = |n: u64, reply| operation(&format!("SET w:register:0.0 v{n}"), 10 * n, reply);
    let history = (0..20).map(|n| set(n, Some(Reply::OK))).chain((20..200).map(|n| set(n, None)));
    let history = history.chain([operation("GET w:register:0.0", 9000, Some(Reply::Bulk("v150".into())))]);
    check_undecided(|run| run.subjects.push(subject("register", history.collect())), "cannot decide");
}
