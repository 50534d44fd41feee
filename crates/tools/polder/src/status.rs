//! `polder status`: the cluster as one node sees it.

mod tables;

use crate::admin::{self, Failure};
use crate::cli::{EXIT_FAILED, EXIT_NO_LEADER, StatusArgs, print};
use crate::cluster::names;
use crate::table::counted;
use api::{Client, Evidence, NodeStatus, ShardStatus, Status};
use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::Duration;
use stdx::{escape, escape_json, show_span};

/// Runs the command.
pub fn run(args: &StatusArgs) -> Result<ExitCode, Failure> {
    show(&args.connection.client()?, args.json, args.shards)
}

/// Asks one node and prints its view of the cluster.
pub fn show(client: &Client, as_json: bool, lists_shards: bool) -> Result<ExitCode, Failure> {
    let body = admin::call(client, Client::status_json)?;
    let not_a_status = |error| {
        Failure::failed(format!(
            "the answer of {} is not a status: {error}\n    is it a Polder node?",
            client.address()
        ))
    };
    let status = Status::parse(&body).map_err(not_a_status)?;
    let text = if as_json { escape_json(&body) } else { render(&status, lists_shards) };
    print(&format!("{}\n", text.trim_end()));
    Ok(match Leaderless::of(&status).unavailable {
        _ if status.waiting => EXIT_FAILED.into(),
        0 => ExitCode::SUCCESS,
        _ => EXIT_NO_LEADER.into(),
    })
}

/// The numbers of shards that have no known leader.
#[derive(Default)]
struct Leaderless {
    unavailable: usize,
    /// Another site serves their namespace.
    served_elsewhere: usize,
    /// See `may_have_leader`.
    unknown: usize,
}

impl Leaderless {
    fn of(status: &Status) -> Leaderless {
        let mut counts = Leaderless::default();
        for shard in &status.shards {
            match status.site_outages.iter().find(|outage| outage.shards.contains(&shard.id)) {
                Some(outage) if outage.served_elsewhere => counts.served_elsewhere += 1,
                None if shard.leader().is_some() => {}
                None if may_have_leader(status, shard) => counts.unknown += 1,
                _ => counts.unavailable += 1,
            }
        }
        counts
    }
}

/// Whether a shard may have a leader of which the answering node has not heard: the node holds no replica, but reaches a majority
/// of them.
fn may_have_leader(status: &Status, shard: &ShardStatus) -> bool {
    let is_reachable = |id: &&u64| status.nodes.iter().any(|node| node.id == **id && node.alive != Some(false));
    shard.hosted == Some(false) && 2 * shard.replicas.iter().filter(is_reachable).count() > shard.replicas.len()
}

/// The status for people. What is wrong comes first.
fn render(status: &Status, lists_shards: bool) -> String {
    let (cluster, version) = (escape(&status.cluster), escape(&status.version));
    if status.waiting {
        let reasons: String = status.unready.iter().map(|why| format!("\n    {}", escape(why))).collect();
        return format!("The node (Polder {version}) is waiting for its peers:{reasons}");
    }
    let sites = (!status.sites.is_empty()).then(|| crate::namespace::sites::render(&status.sites));
    let sections = [
        problems(status),
        vec![format!("Cluster {cluster}, as n{} sees it (Polder {version})", status.node)],
        tables::nodes(status),
        tables::shards(status, lists_shards),
        sites.unwrap_or_default(),
        vec![summary(status)],
    ];
    Vec::from_iter(sections.iter().filter(|lines| !lines.is_empty()).map(|lines| lines.join("\n"))).join("\n\n")
}

fn problems(status: &Status) -> Vec<String> {
    let found = status.problems.iter();
    let mut lines = Vec::from_iter(found.map(|it| format!("{} {}", escape(&it.summary), escape(&it.remedy))));
    let outages = status.site_outages.iter();
    lines.extend(outages.map(|it| format!("WARNING: {}: {}.", escape(&it.summary), escape(&it.remedy))));
    lines.extend(status.nodes.iter().flat_map(explain));
    // A node that is not ready has its link errors among the reasons.
    for n in status.nodes.iter().filter(|_| status.unready.is_empty()) {
        lines.extend(
            n.link_error.iter().map(|why| format!("n{} cannot reach n{} at {}", status.node, n.id, escape(why))),
        );
    }
    lines.extend(folded(&status.unready).iter().map(|why| format!("n{} is not ready: {}", status.node, escape(why))));
    lines.extend(status.differences.iter().map(|how| format!("REPLICAS DIFFERED: {}", escape(how))));
    let tls = status.tls.iter().flat_map(|tls| tls.reload_errors.iter().chain(&tls.warnings));
    lines.extend(status.warnings.iter().chain(tls).map(|warning| format!("WARNING: {}", escape(warning))));
    if status.level < status.knows {
        let (cluster_version, cluster_version_max) = (status.level, status.knows);
        lines.push(format!(
            "An upgrade is not finished (cluster version {cluster_version} of {cluster_version_max}): see `polder cluster upgrade`."
        ));
    }
    lines
}

/// Reasons that differ only in the shard with which they begin become one.
fn folded(reasons: &[String]) -> Vec<String> {
    let mut groups: Vec<(&str, &String, usize)> = Vec::new();
    for reason in reasons {
        let after_shard = reason.strip_prefix('s').map(|rest| rest.trim_start_matches(|c: char| c.is_ascii_digit()));
        let predicate = after_shard.filter(|rest| rest.starts_with(' ')).unwrap_or(reason);
        match groups.iter_mut().find(|(known, ..)| *known == predicate) {
            Some((.., more)) => *more += 1,
            None => groups.push((predicate, reason, 0)),
        }
    }
    let describe = |(_, first, more): (_, &String, _)| match more {
        0 => first.clone(),
        more => format!("{first}, like {}", counted(more, "other shard")),
    };
    groups.into_iter().map(describe).collect()
}

fn summary(status: &Status) -> String {
    let namespaces: BTreeSet<_> = status.shards.iter().map(|s| s.namespace.as_str()).collect();
    let down: Vec<_> = status.nodes.iter().filter(|n| n.alive == Some(false)).map(|n| format!("n{}", n.id)).collect();
    let total = format!("{} shards in {} namespaces", status.shards.len(), namespaces.len());
    let Leaderless { unavailable, served_elsewhere, unknown } = Leaderless::of(status);
    let counts = [
        (unavailable, "WITHOUT A LEADER"),
        (served_elsewhere, "in an unreachable site"),
        (unknown, "with an unknown leader"),
    ];
    let parts = Vec::from_iter(counts.iter().filter(|(n, _)| *n > 0).map(|(n, what)| format!("{n} {what}")));
    let led = if parts.is_empty() { "each with a leader".to_owned() } else { parts.join(", ") };
    let missing = if down.is_empty() { String::new() } else { format!("; unreachable: {}", down.join(", ")) };
    format!("{total}, {led}{missing}")
}

/// One line for each thing that is wrong with a node.
pub fn explain(node: &NodeStatus) -> impl Iterator<Item = String> + '_ {
    node.evidence.iter().map(move |Evidence { state, why, by, seconds, .. }| {
        let by = if by.is_empty() { "the cluster map".to_owned() } else { names('n', by) };
        let time = seconds.map_or_else(String::new, |s| format!(" for {}", show_span(Duration::from_secs(s))));
        format!("n{} is {}: {}, by {by}{time}", node.id, escape(state), escape(why))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const BODY: &str = r#"{
        "node": 2, "cluster": "dev", "version": "0.1.0", "later": {},
        "nodes": [
            {"id": 1, "redis": "127.0.0.1:6379", "redis_cluster": "127.0.0.1:7379", "http": "127.0.0.1:9379", "alive": false},
            {"id": 2, "redis": "127.0.0.1:6380", "redis_cluster": "127.0.0.1:7380", "http": "127.0.0.1:9380", "zone": "b"}],
        "shards": [
            {"id": 0, "namespace": "system", "leader": 2, "term": 3, "applied": 7, "commit": 8, "replicas": [1, 2]},
            {"id": 2, "namespace": "cluster", "leader": 2, "term": 1, "applied": 1, "commit": 1, "replicas": [1, 2]},
            {"id": 3, "namespace": "cluster", "leader": null, "term": 1, "applied": 1, "commit": 1, "replicas": [1, 2]}]}"#;

    #[test]
    fn renders_what_a_node_says() {
        let expected = "\
Cluster dev, as n2 sees it (Polder 0.1.0)

node  state        redis           cluster         http            zone  shards led
n1    unreachable  127.0.0.1:6379  127.0.0.1:7379  127.0.0.1:9379  -     0
n2    alive        127.0.0.1:6380  127.0.0.1:7380  127.0.0.1:9380  b     2

shard  namespace  leader  term  commit  applied  replicas
s0     system     n2      3     8       7        n1 n2
s2     cluster    n2      1     1       1        n1 n2
s3     cluster    none    1     1       1        n1 n2

3 shards in 2 namespaces, 1 WITHOUT A LEADER; unreachable: n1";
        let mut status = Status::parse(BODY).unwrap();
        assert_eq!(render(&status, false), expected);
        status.differences.push("s3: n1 differed".to_owned());
        assert_eq!(render(&status, false), format!("REPLICAS DIFFERED: s3: n1 differed\n\n{expected}"));
        (status.level, status.knows) = (1, 2);
        let unfinished = "An upgrade is not finished (cluster version 1 of 2): see `polder cluster upgrade`.";
        assert_eq!(render(&status, false).lines().nth(1), Some(unfinished));
    }

    #[test]
    fn says_what_is_wrong_with_a_node_and_who_says_so() {
        let body = r#"{"node": 1, "nodes": [{"id": 1, "state": "alive", "alive": true},
            {"id": 2, "state": "slow", "alive": true, "evidence": [
                {"state": "slow", "why": "a round trip to it takes 80 ms (bound 50 ms)", "by": [1, 3], "seconds": 75},
                {"state": "draining", "why": "it still holds 3 replicas (bound 0 replicas)"}]}]}"#;
        let shown = render(&Status::parse(body).unwrap(), false);
        for line in [
            "n1    alive ",
            "n2    slow ",
            "n2 is slow: a round trip to it takes 80 ms (bound 50 ms), by n1 n3 for 1m 15s",
            "n2 is draining: it still holds 3 replicas (bound 0 replicas), by the cluster map",
        ] {
            assert!(shown.lines().any(|shown| shown.starts_with(line)), "{line}\nis not in\n{shown}");
        }
    }

    #[test]
    fn names_the_address_that_a_node_cannot_reach() {
        let body = r#"{"node": 1, "nodes": [{"id": 2, "link_error": "b:8379: connection timed out"}]}"#;
        assert!(
            render(&Status::parse(body).unwrap(), false)
                .starts_with("n1 cannot reach n2 at b:8379: connection timed out\n")
        );
    }

    #[test]
    fn leads_with_the_cause_and_folds_shards_that_are_alike() {
        let mut status = Status::parse(BODY).unwrap();
        let (led, leaderless) = (status.shards[1].clone(), status.shards[2].clone());
        status.shards.extend([ShardStatus { id: 4, leader: Some(1), ..led }, ShardStatus { id: 5, ..leaderless }]);
        status.unready = ["s3 has no known leader", "s5 has no known leader", "so on"].map(String::from).into();
        status.problems =
            vec![api::Problem { summary: "It\nis bad.".into(), remedy: "Mend it.".into(), ..Default::default() }];
        let shown = render(&status, false);
        let problems = "It\\x0ais bad. Mend it.\nn2 is not ready: s3 has no known leader, like 1 other shard\nn2 is not ready: so on\n\n";
        assert!(shown.starts_with(problems), "{shown}");
        let shards = "\
shard  namespace  leader  term  commit  applied  replicas
s0     system     n2      3     8       7        n1 n2
2 ×    cluster    n1 n2   -     -       -        n1 n2
2 ×    cluster    none    -     -       -        n1 n2
";
        assert!(shown.contains(shards), "{shown}");
        assert_eq!(render(&status, true).matches(" cluster    ").count(), 1 + 4, "the heading, and each shard");
    }

    #[test]
    fn the_highest_term_knows_the_leader() {
        let view = |shards: &str| Status::parse(&format!("{{\"shards\": [{shards}]}}")).unwrap();
        let stale = view(r#"{"id": 0, "leader": 1, "term": 3}, {"id": 1, "hosted": false}"#);
        let fresh = view(r#"{"id": 0, "leader": 2, "term": 4}, {"id": 1, "leader": 3, "term": 1}"#);
        assert_eq!((stale.leaderless(), fresh.leaderless()), (0, 0));
        for views in [[stale.clone(), fresh.clone()], [fresh, stale]] {
            let leaders: Vec<_> = Status::merge(views).unwrap().shards.iter().map(api::ShardStatus::leader).collect();
            assert_eq!(leaders, [Some(2), Some(3)]);
        }
    }

    #[test]
    fn an_empty_answer_is_a_status_and_text_is_not() {
        assert_eq!(Status::parse("{}").unwrap().shards.len(), 0);
        assert!(Status::parse("starting").is_err());
    }
}
