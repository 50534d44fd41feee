use crate::Connectivity::{Steady, Unsteady};
use crate::LinkState::{Down, DropsLargePackets, Flapping, Interrupted, OneWay, Restarting, Up};
use crate::*;

const UNSTEADY: Connectivity = Unsteady { are_all_lossy: false, flaps: false };
const FLAPPING: Connectivity = Unsteady { are_all_lossy: false, flaps: true };
const LOSSY: Connectivity = Unsteady { are_all_lossy: true, flaps: false };

/// A row for each node from 1 on, with the state of its link to each node. An empty row is a missing report.
fn reports(rows: &[&[LinkState]]) -> BTreeMap<u64, Report> {
    let report = |(node, row): (u64, &&[LinkState])| {
        let links = (1..).zip(*row).filter(|(to, _)| *to != node);
        let links = links.map(|(to, state)| (to, Link { state: *state, ..Link::default() })).collect();
        (node, Report { uptime_seconds: 100, links, ..Report::default() })
    };
    (1..).zip(rows).filter(|(_, row)| !row.is_empty()).map(report).collect()
}

/// Asks the first node that has reported.
fn diagnose(members: u64, reports: &BTreeMap<u64, Report>) -> Vec<Problem> {
    let by_node: BTreeMap<_, _> = reports.iter().map(|(node, report)| (*node, report)).collect();
    Reports { asker: *by_node.keys().next().unwrap(), members: &(1..=members).collect(), by_node }.diagnose()
}

#[track_caller]
fn check(rows: &[&[LinkState]], expected: &[(Cause, &[u64])]) {
    let found = diagnose(rows.len() as u64, &reports(rows));
    let found: Vec<_> = found.iter().map(|problem| (problem.cause, Vec::from_iter(problem.nodes()))).collect();
    assert_eq!(found, Vec::from_iter(expected.iter().map(|(cause, nodes)| (*cause, nodes.to_vec()))));
}

#[test]
fn both_sides_of_a_fault_blame_the_same_node() {
    for (state, cause) in
        [(DropsLargePackets, Cause::LargePackets), (Flapping, Cause::Flapping), (OneWay, Cause::NoLink)]
    {
        let (faulty, sound): (&[_], &[_]) = (&[state, Up, state], &[Up, state, Up]);
        check(&[sound, faulty, sound], &[(cause, &[2])]);
        check(&[sound, &[], sound], &[(cause, &[2])]);
        check(&[&[], faulty, &[]], &[(cause, &[2])]);
    }
}

#[test]
fn one_faulty_link_blames_neither_end() {
    check(&[&[Up, Up, Down], &[Up; 3], &[]], &[(Cause::NoLink, &[1, 3])]);
    check(&[&[Up, Flapping, Up], &[Flapping, Up, Up], &[Up; 3]], &[(Cause::Flapping, &[1, 2])]);
    check(&[&[Up, DropsLargePackets], &[Down, Up]], &[(Cause::LargePackets, &[1, 2])]);
}

#[test]
fn the_observer_of_two_faulty_nodes_is_not_blamed() {
    let flapping = [(Cause::Flapping, &[2][..]), (Cause::Flapping, &[3])];
    check(&[&[Up, Flapping, Flapping], &[Up, Up, Flapping], &[Up, Flapping, Up]], &flapping);
    let restarting = [(Cause::Restarting, &[2][..]), (Cause::Restarting, &[3])];
    check(&[&[Up, Restarting, Restarting], &[], &[]], &restarting);
}

#[test]
fn unsteady_links_point_to_the_node_that_loses_packets() {
    let blamed = |rows: &[&[LinkState]], unsteady: &[[u64; 2]]| {
        let found = with_doubt(reports(rows), Doubt::Unsteady, unsteady);
        Vec::from_iter(diagnose(3, &found).iter().map(|problem| (problem.cause, problem.node, problem.peer)))
    };
    let third = [(Cause::Flapping, 3, None)];
    assert_eq!(blamed(&[&[Up, Up, Flapping], &[Up; 3], &[Up; 3]], &[[2, 3]]), third);
    assert_eq!(blamed(&[&[Up, Up, Flapping], &[Up; 3], &[]], &[[2, 3]]), third);
    assert_eq!(blamed(&[&[], &[], &[Flapping, Up, Up]], &[[3, 2]]), third);
    assert_eq!(blamed(&[&[Up; 3], &[Up; 3], &[Up; 3]], &[[1, 3], [2, 3]]), [], "one pause is no fault");
}

#[test]
fn a_fault_of_all_links_names_all_nodes() {
    let (row, cause): (&[_], _) = (&[DropsLargePackets; 3], Cause::LargePackets);
    let all = [(cause, &[1][..]), (cause, &[2]), (cause, &[3])];
    check(&[row, row, row], &all);
    check(&[row, &[], row], &all);
}

/// The report of node 1 alone, from its links to the nodes from 2 on, and their answers to its probes.
fn alone(links: &[(LinkState, Option<Doubt>, Option<Connectivity>)]) -> BTreeMap<u64, Report> {
    let link = |&(state, doubt, peer_connectivity): &_| Link { state, doubt, peer_connectivity, ..Link::default() };
    [(1, Report { links: (2..).zip(links.iter().map(link)).collect(), ..Report::default() })].into()
}

/// That of node 1, which needs all of three members.
fn verdict(reports: &BTreeMap<u64, Report>, previous: &Verdict) -> Verdict {
    let (members, by_node) = (&(1..=3).collect(), reports.iter().map(|(node, report)| (*node, report)).collect());
    Reports { asker: 1, members, by_node }.verdict(members, previous)
}

#[test]
fn without_reports_the_answers_to_probes_tell_who_else_has_the_fault() {
    let blamed = |answers: &[Option<Connectivity>]| {
        let found = alone(&Vec::from_iter(answers.iter().map(|answer| (DropsLargePackets, None, *answer))));
        let nodes = Vec::from_iter(diagnose(answers.len() as u64 + 1, &found).iter().map(|problem| problem.node));
        (nodes, verdict(&found, &Verdict::default()).failure.is_some())
    };
    assert_eq!(blamed(&[Some(Steady); 2]), (vec![1], true));
    assert_eq!(blamed(&[Some(LOSSY); 2]), (vec![1, 2, 3], false));
    assert_eq!(blamed(&[Some(LOSSY); 4]), (vec![1, 2, 3, 4, 5], false));
    assert_eq!(blamed(&[Some(LOSSY), None]), (vec![1, 2, 3], false));
    assert_eq!(blamed(&[None; 2]), (vec![1], false), "no node is known to be better");
}

#[test]
fn a_failure_stands_until_the_links_are_steady_or_all_nodes_fail() {
    let (unsteady, none) = ((Up, Some(Doubt::Unsteady), None), Verdict::default());
    let failed = verdict(&alone(&[(Flapping, None, Some(Steady)), unsteady]), &none);
    assert_eq!(failed.failure.as_ref().map(|it| (it.node, it.cause)), Some((1, Cause::Flapping)));
    assert_eq!(verdict(&alone(&[unsteady; 2]), &failed), failed);
    assert_eq!(verdict(&alone(&[unsteady; 2]), &none), none, "one pause is no fault");
    assert_eq!(verdict(&alone(&[unsteady, (Up, None, None)]), &failed), none);
    assert_eq!(verdict(&alone(&[(Flapping, None, Some(LOSSY)); 2]), &failed), none);
}

#[test]
fn a_node_with_steady_links_avoids_the_peer_that_it_blames() {
    let avoided = |answer| {
        let found = verdict(&alone(&[(Up, None, Some(Steady)), (Flapping, None, answer)]), &Verdict::default());
        assert_eq!(found.failure, None);
        Vec::from_iter(found.avoided)
    };
    assert_eq!([Some(UNSTEADY), Some(Steady), None].map(avoided), [vec![3], vec![], vec![]]);
}

#[test]
fn the_ends_of_a_lossy_link_leave_leadership_to_a_node_without_one() {
    let judged = |rows: &[&[LinkState]]| {
        let found = verdict(&reports(rows), &Verdict::default());
        assert_eq!(found.failure, None);
        found.yields_leadership
    };
    assert!(judged(&[&[Up, Flapping, Up], &[Up; 3], &[Up; 3]]));
    assert!(judged(&[&[Up, Up, DropsLargePackets], &[Up; 3], &[]]));
    assert!(!judged(&[&[Up; 3], &[Up, Up, Flapping], &[Up, Flapping, Up]]), "the link is not its own");
    assert!(!judged(&[&[Up, Up, Flapping], &[Up, Up, Flapping], &[Up; 3]]), "the peer is at fault");
    assert!(!judged(&[&[Up, Up, Flapping], &[], &[]]), "no node is known to be better");
}

fn with_doubt(mut found: BTreeMap<u64, Report>, doubt: Doubt, links: &[[u64; 2]]) -> BTreeMap<u64, Report> {
    links.iter().for_each(|[from, to]| found.get_mut(from).unwrap().links.get_mut(to).unwrap().doubt = Some(doubt));
    found
}

#[test]
fn an_end_that_counts_fewer_losses_than_its_peer_yields_too() {
    let members = (1..=3).collect();
    let is_suspect = |link| alone(&[(Up, None, Some(Steady)), link])[&1].is_suspect(&members);
    assert!(is_suspect((Up, Some(Doubt::Unsteady), Some(Steady))));
    assert!(!is_suspect((Up, Some(Doubt::Unsteady), Some(UNSTEADY))), "the peer has paused");
    assert!(!is_suspect((Down, Some(Doubt::Unsteady), Some(Steady))), "the peer has died");

    let found = |third| with_doubt(reports(&[&[Up; 3], &[Up; 3], third]), Doubt::Unsteady, &[[1, 3]]);
    let yielding = verdict(&found(&[Flapping, Up, Up]), &Verdict::default());
    assert!(yielding.yields_leadership);
    assert!(verdict(&found(&[]), &yielding).yields_leadership, "the peer's report is lost");
    assert!(!verdict(&found(&[]), &Verdict::default()).yields_leadership);
    assert!(!verdict(&reports(&[&[Up; 3], &[Up; 3], &[Up; 3]]), &yielding).yields_leadership);
}

#[test]
fn a_fault_keeps_its_name_until_its_last_link_has_recovered() {
    let blamed = |found: &_| Vec::from_iter(diagnose(3, found).iter().map(|problem| (problem.node, problem.peer)));
    let of_node = with_doubt(reports(&[&[Up; 3], &[Up, Up, Flapping], &[Up; 3]]), Doubt::Recovering, &[[1, 3]]);
    assert_eq!(blamed(&of_node), [(2, Some(3))], "a link that loses packets now has a fault of its own");
    assert_eq!(blamed(&with_doubt(of_node, Doubt::Recovering, &[[2, 3]])), [(3, None)]);

    let of_all = reports(&[&[Up, Flapping, Flapping], &[Flapping, Up, Up], &[Flapping, Up, Up]]);
    let of_all = with_doubt(of_all, Doubt::Recovering, &[[2, 3], [3, 2]]);
    assert_eq!(blamed(&of_all), [(1, None)]);
    let of_all = with_doubt(of_all, Doubt::Recovering, &[[1, 2], [1, 3], [2, 1], [3, 1]]);
    assert_eq!(blamed(&of_all), [(1, None), (2, None), (3, None)]);
    assert_eq!(verdict(&of_all, &Verdict::default()), Verdict::default(), "the last to recover stays ready");

    assert_eq!(blamed(&with_doubt(reports(&[&[Up; 3], &[Up; 3], &[Up; 3]]), Doubt::Recovering, &[[1, 3], [2, 3]])), []);
}

#[test]
fn a_node_that_says_it_flaps_is_blamed_without_its_report() {
    let blamed = |answer| {
        let found = alone(&[(Up, None, Some(Steady)), (Up, Some(Doubt::Unsteady), Some(answer))]);
        Vec::from_iter(diagnose(3, &found).iter().map(|problem| (problem.cause, problem.node, problem.peer)))
    };
    assert_eq!([FLAPPING, UNSTEADY].map(blamed), [vec![(Cause::Flapping, 3, None)], vec![]]);
}

#[test]
fn notes_keep_their_numbers() {
    let known = [Steady, UNSTEADY, FLAPPING, LOSSY, Unsteady { are_all_lossy: true, flaps: true }];
    assert_eq!(known.map(Connectivity::note), [1, 2, 3, 4, 5]);
    assert_eq!([1, 2, 3, 4, 5].map(Connectivity::of_note), known.map(Some));
    assert_eq!([0, 6].map(Connectivity::of_note), [None; 2]);
}

#[test]
fn a_canary_fails_a_node_only_while_another_passes() {
    let mut found = reports(&[&[Up; 3], &[Up; 3], &[]]);
    let symptom = Symptom { cause: Cause::Canary, text: "suffers".to_owned() };
    found.get_mut(&1).unwrap().symptoms.push(symptom.clone());
    assert_eq!(verdict(&found, &Verdict::default()).failure, None);
    found.get_mut(&2).unwrap().has_passed = true;
    let failed = verdict(&found, &Verdict::default());
    assert!(failed.failure.is_some());
    found.get_mut(&2).unwrap().symptoms.push(symptom);
    assert_eq!(verdict(&found, &failed).failure, None);
}

#[test]
fn absent_nodes() {
    check(&[&[Up; 3], &[Up; 3], &[Up; 3]], &[]);
    check(&[&[Up, Up, Interrupted], &[Up, Up, Down], &[]], &[(Cause::Unreachable, &[3])]);
    let mut late = reports(&[&[Up; 3], &[Up; 3], &[]]);
    assert_eq!(diagnose(3, &late), [], "one late report is no fault");
    late.get_mut(&2).unwrap().links.get_mut(&3).unwrap().doubt = Some(Doubt::Silent);
    assert_eq!(Vec::from_iter(diagnose(3, &late).iter().map(|it| (it.cause, it.node))), [(Cause::NoReport, 3)]);
    check(&[&[Up, Down], &[]], &[(Cause::Unreachable, &[2])]);
    let alone = [(Cause::Isolated, &[1][..]), (Cause::Unreachable, &[2]), (Cause::Unreachable, &[3])];
    check(&[&[Up, Down, Down], &[], &[]], &alone);
    assert_eq!(diagnose(2, &reports(&[&[Up, Up, Down], &[Up, Up, Down]])), [], "a gateway may leave");
}

#[test]
fn a_cause_comes_before_its_effects() {
    let mut found = reports(&[&[Up, Up, Down], &[Up, Up, Down]]);
    let symptom = |cause| Symptom { cause, text: "suffers".to_owned() };
    found.get_mut(&1).unwrap().symptoms = vec![symptom(Cause::Canary), symptom(Cause::NoInodes)];
    found.get_mut(&2).unwrap().links.get_mut(&3).unwrap().exit_reason = Some("the disk is gone".to_owned());
    let summaries = |found: &_| Vec::from_iter(diagnose(3, found).into_iter().map(|problem| problem.summary));
    assert_eq!(summaries(&found), ["Node 3 has stopped: the disk is gone.", "Node 1 suffers.", "Node 1 suffers."]);

    found.values_mut().for_each(|report| report.links.get_mut(&3).unwrap().state = Flapping);
    assert_eq!(summaries(&found), ["Node 1 suffers.", "Node 3 keeps losing its links, or many of their packets."]);
}
