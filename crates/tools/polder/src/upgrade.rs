//! `polder cluster upgrade`: shows which node to restart next and whether that is safe, and finalizes the upgrade.
//! `cluster::upgrade` has the rules; this module queries the nodes and prints the advice.

mod goal;
mod process;
mod roll;

use crate::admin::{Failure, Output, call_all, map, submit};
use crate::cli::{EXIT_NOT_NOW, UpgradeArgs};
use crate::cluster::names;
use crate::table::{align, row};
use api::{Client, Command, Status};
use serde_json::{Value, json};
use server::upgrade::{Advice, Found, Program, advise, latest};
use server::{ClusterMap, ClusterVersion};
use std::collections::BTreeMap;
use std::process::ExitCode;
use std::thread;
use std::time::{Duration, Instant};

/// A replica catches up with the others within a heartbeat. One that has not after this many polls is behind.
const LOOKS: u32 = 5;
const LOOK_PAUSE: Duration = Duration::from_millis(200);
/// The polling interval of `--wait`.
const WAIT_PAUSE: Duration = Duration::from_secs(1);
/// Nodes acknowledge a cluster version within seconds.
const RAISE_TIMEOUT: Duration = Duration::from_secs(60);

/// The cluster map, and the state of each node that answered.
pub struct Look {
    pub map: ClusterMap,
    pub found: BTreeMap<u64, Found>,
}

/// Runs the command.
pub fn run(client: &Client, args: &UpgradeArgs, as_json: bool) -> Result<ExitCode, Failure> {
    if let Some(command) = &args.exec {
        return roll::run(client, command, args, as_json);
    }
    if !args.finish {
        return guide(client, args.wait, as_json);
    }
    finish(client)?.print(as_json);
    Ok(ExitCode::SUCCESS)
}

/// Prints the next step. With `wait`, first waits until it is safe.
fn guide(client: &Client, wait: bool, as_json: bool) -> Result<ExitCode, Failure> {
    let mut reported = String::new();
    loop {
        let obstacles = match look(client) {
            Ok(look) => {
                let newest = newest(&look.found);
                let advice = advise(&look.map, &look.found, &newest);
                if advice.obstacles.is_empty() || !wait {
                    Output { text: render(&look, &advice, &newest), json: to_json(&look, &advice, &newest) }
                        .print(as_json);
                    let may_go_on = advice.obstacles.is_empty();
                    return Ok(if may_go_on { ExitCode::SUCCESS } else { EXIT_NOT_NOW.into() });
                }
                advice.obstacles.join("; ")
            }
            // It may be the very node that is being restarted.
            Err(failure) if wait => failure.message,
            Err(failure) => return Err(failure),
        };
        if obstacles != reported {
            eprintln!("waiting: {obstacles}");
            reported = obstacles;
        }
        thread::sleep(WAIT_PAUSE);
    }
}

/// The latest program that a node runs, or this one.
fn newest(found: &BTreeMap<u64, Found>) -> Program {
    let ours = Program { version: env!("CARGO_PKG_VERSION").to_owned(), cluster_version_max: ClusterVersion::LATEST };
    latest(found.values().map(|node| &node.program).chain([&ours])).unwrap_or(&ours).clone()
}

/// A release later than all others, with which `advise` puts every node in the restart order.
pub fn unreleased() -> Program {
    Program { version: String::new(), cluster_version_max: ClusterVersion(u32::MAX) }
}

/// Raises the cluster version to the highest that all nodes support, and waits until it is in effect.
fn finish(client: &Client) -> Result<Output, Failure> {
    let reached =
        |target: ClusterVersion, text| Output { text, json: json!({ "done": true, "cluster_version": target }) };
    let Look { map: before, found } = look(client)?;
    let target = common_version(&before, &found).map_err(Failure::usage)?;
    if target <= before.cluster_version {
        let text = format!("The cluster is at version {} already: nothing is left to do.\n", before.cluster_version);
        return Ok(reached(before.cluster_version, text));
    }
    submit(client, &Command::RaiseVersion { version: target.0 })?;
    let end = Instant::now() + RAISE_TIMEOUT;
    loop {
        let now = map(client)?;
        if now.cluster_version >= target {
            let text = format!("The cluster is at version {target}{}\n", gains(before.cluster_version, target));
            return Ok(reached(target, text));
        }
        if Instant::now() > end {
            let why =
                pending_acknowledgements(&now).unwrap_or_else(|| "the request to raise it was cancelled".to_owned());
            return Err(Failure::failed(format!("the cluster is still at version {}: {why}", now.cluster_version)));
        }
        thread::sleep(LOOK_PAUSE);
    }
}

/// The highest cluster version that every node supports, if all run the same release.
pub fn common_version(map: &ClusterMap, found: &BTreeMap<u64, Found>) -> Result<ClusterVersion, String> {
    if let Some(id) = map.stateful_nodes().find(|id| !found.contains_key(id)) {
        return Err(format!(
            "n{id} does not answer, and nothing was changed\n    start it, or remove it with `polder node remove {id}`"
        ));
    }
    let programs = || found.values().map(|node| &node.program);
    let Some(newest) = latest(programs()) else { return Err("the cluster has no nodes".to_owned()) };
    if let Some((id, node)) = found.iter().find(|(_, node)| node.program.is_before(newest)) {
        return Err(format!(
            "n{id} still runs {}, and nothing was changed\n    restart it with {} first",
            named(&node.program),
            named(newest)
        ));
    }
    Ok(programs().map(|program| program.cluster_version_max).min().unwrap_or_default())
}

/// Polls every node at least twice. A replica is behind if it does not reach the highest applied index of the first poll.
pub fn look(client: &Client) -> Result<Look, Failure> {
    let map = map(client)?;
    let mut reached: BTreeMap<u32, u64> = BTreeMap::new();
    for shard in ask_all(client, &map).values().flat_map(|status| &status.shards) {
        let applied = reached.entry(shard.id).or_default();
        *applied = shard.applied.max(*applied);
    }
    let mut looks = 0;
    loop {
        let answers = ask_all(client, &map);
        let found = answers.into_iter().map(|(id, status)| (id, judge(&map, id, &status, &reached)));
        let found: BTreeMap<u64, Found> = found.collect();
        looks += 1;
        if looks == LOOKS || found.values().all(|node| node.behind.is_empty()) {
            return Ok(Look { map, found });
        }
        thread::sleep(LOOK_PAUSE);
    }
}

/// The status of each node that answers.
fn ask_all(client: &Client, map: &ClusterMap) -> BTreeMap<u64, Status> {
    call_all(client, map, Client::status).into_iter().filter_map(|(id, status)| Some((id, status.ok()?))).collect()
}

fn judge(map: &ClusterMap, id: u64, status: &Status, reached: &BTreeMap<u32, u64>) -> Found {
    let applied = |shard: u32| status.shards.iter().find(|s| s.id == shard).map_or(0, |s| s.applied);
    let hosted = map.shards.iter().filter(|(_, record)| record.replicas.contains(&id)).map(|(shard, _)| *shard);
    Found {
        program: Program {
            version: status.version.clone(),
            cluster_version_max: ClusterVersion(status.knows).max(ClusterVersion::FIRST),
        },
        ready: status.ready,
        leads: status.shards.iter().filter(|s| s.leader() == Some(id)).map(|s| s.id).collect(),
        behind: hosted.filter(|shard| reached.get(shard).is_some_and(|others| applied(*shard) < *others)).collect(),
    }
}

fn named(program: &Program) -> String {
    format!("Polder {} (cluster version {})", program.version, program.cluster_version_max)
}

/// `: the features that a higher cluster version enables`, as far as this release knows them.
fn gains(from: ClusterVersion, to: ClusterVersion) -> String {
    let all: Vec<_> = from.gains(to).collect();
    if all.is_empty() { ".".to_owned() } else { format!(": {}.", all.join("; ")) }
}

/// Names the nodes that have not acknowledged a pending cluster version.
fn pending_acknowledgements(map: &ClusterMap) -> Option<String> {
    let rise = map.rise.as_ref()?;
    let missing: Vec<u64> = map.nodes.keys().filter(|id| !rise.promised.contains(id)).copied().collect();
    Some(format!("cluster version {} awaits an acknowledgement from {}", rise.to, names('n', &missing)))
}

fn render(look: &Look, advice: &Advice, newest: &Program) -> String {
    let Look { map, found } = look;
    let mut nodes = vec![row([&"node", &"release", &"supports", &"leads", &"state"])];
    for id in map.nodes.keys() {
        let name = format!("n{id}");
        let Some(node) = found.get(id) else {
            nodes.push(row([&name, &"-", &"-", &"-", &"no answer"]));
            continue;
        };
        let state = match node {
            Found { ready: false, .. } => "not ready",
            Found { behind, .. } if !behind.is_empty() => "catching up",
            Found { .. } => "ready",
        };
        let Program { version, cluster_version_max } = &node.program;
        nodes.push(row([&name, version, &format!("version {cluster_version_max}"), &node.leads.len(), &state]));
    }
    let mut lines = align(&nodes);
    lines.push(String::new());
    if !advice.obstacles.is_empty() {
        lines.push(format!("Do not restart any node now: {}.", advice.obstacles.join("; ")));
    }
    lines.extend(pending_acknowledgements(map).map(|why| format!("The upgrade is being finished: {why}.")));
    if let Some((next, later)) = advice.outdated.split_first() {
        let when = if advice.obstacles.is_empty() { "Restart" } else { "Then restart" };
        lines.push(format!("{when} n{next} with {}.", named(newest)));
        if !advice.interrupted.is_empty() {
            lines.push(format!("Unavailable during the restart: {}.", names('s', &advice.interrupted)));
        }
        if !later.is_empty() {
            lines.push(format!("After it: {}.", names('n', later)));
        }
    } else if let Ok(target) = common_version(map, found)
        && map.rise.is_none()
    {
        let all = format!("Every node runs {}", named(newest));
        if target > map.cluster_version {
            lines.push(format!("{all}, and the cluster is at version {}.", map.cluster_version));
            lines
                .push("Until the upgrade is finished, each node can go back to the version that it ran before.".into());
            lines.push(format!(
                "`polder cluster upgrade --finish` raises the cluster version to {target}{}",
                gains(map.cluster_version, target)
            ));
        } else {
            lines.push(format!("{all}, and the cluster is at version {}: nothing is left to do.", map.cluster_version));
        }
    }
    lines.join("\n") + "\n"
}

fn to_json(look: &Look, advice: &Advice, newest: &Program) -> Value {
    let Look { map, found } = look;
    let nodes = map.nodes.keys().map(|id| {
        let node = found.get(id);
        json!({
            "id": id,
            "reachable": node.is_some(),
            "version": node.map(|node| &node.program.version),
            "cluster_version_max": node.map(|node| node.program.cluster_version_max),
            "ready": node.is_some_and(|node| node.ready),
            "leads": node.map(|node| &node.leads),
            "behind": node.map(|node| &node.behind),
        })
    });
    json!({
        "cluster_version": map.cluster_version,
        "rising_to": map.rise.as_ref().map(|rise| rise.to),
        "target": { "version": newest.version, "cluster_version_max": newest.cluster_version_max },
        "nodes": nodes.collect::<Value>(),
        "obstacles": advice.obstacles,
        "restart_order": advice.outdated,
        "interrupted_shards": advice.interrupted,
        "can_finish": advice.outdated.is_empty() && common_version(map, found).is_ok_and(|target| target > map.cluster_version),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Three nodes with one shard, which the second leads, and what each of them runs.
    pub(super) fn look(cluster_version: u32, cluster_version_max: [u32; 3]) -> Look {
        let node = r#"{"peer":"","redis":"","redis_cluster":"","http":""}"#;
        let json = format!(
            r#"{{"version":1,"nodes":{{"1":{node},"2":{node},"3":{node}}},
                "namespaces":{{"0":{{"name":"system","layout":"system","replication_factor":3}}}},
                "shards":{{"0":{{"namespace":0,"slots":{{"start":0,"end":9}},"replicas":[2,1,3],"epoch":1}}}},"level":{cluster_version}}}"#
        );
        let map = ClusterMap::from_json(json.as_bytes()).unwrap();
        let status = |id: u64, cluster_version_max: u32| {
            let applied = if id == 3 { 6 } else { 7 };
            let json = format!(
                r#"{{"node":{id},"version":"0.{cluster_version_max}.0","knows":{cluster_version_max},"ready":true,"shards":[{{"id":0,"leader":2,"applied":{applied}}}]}}"#
            );
            Status::parse(&json).unwrap()
        };
        let reached = BTreeMap::from([(0, 6)]);
        let found = (1..)
            .zip(cluster_version_max)
            .map(|(id, cluster_version_max)| (id, judge(&map, id, &status(id, cluster_version_max), &reached)))
            .collect();
        Look { map, found }
    }

    fn rendered(look: &Look, cluster_version_max: u32) -> String {
        let newest = Program {
            version: format!("0.{cluster_version_max}.0"),
            cluster_version_max: ClusterVersion(cluster_version_max),
        };
        render(look, &advise(&look.map, &look.found, &newest), &newest)
    }

    #[test]
    fn an_upgrade_from_beginning_to_end() {
        let begun = "\
node  release  supports   leads  state
n1    0.1.0    version 1  0      ready
n2    0.1.0    version 1  1      ready
n3    0.2.0    version 2  0      ready

Restart n1 with Polder 0.2.0 (cluster version 2).
After it: n2.
";
        assert_eq!(rendered(&look(1, [1, 1, 2]), 2), begun);
        let upgraded = rendered(&look(1, [2, 2, 2]), 2);
        let end = "\
Every node runs Polder 0.2.0 (cluster version 2), and the cluster is at version 1.
Until the upgrade is finished, each node can go back to the version that it ran before.
`polder cluster upgrade --finish` raises the cluster version to 2: the replicas of each shard are compared in the background.
";
        assert!(upgraded.ends_with(end), "{upgraded}");
        let finished = rendered(&look(2, [2, 2, 2]), 2);
        assert!(finished.ends_with("and the cluster is at version 2: nothing is left to do.\n"), "{finished}");
    }

    #[test]
    fn who_is_missing_is_waited_for() {
        let mut away = look(1, [1, 1, 2]);
        let third = away.found.remove(&3).unwrap();
        let said = rendered(&away, 2);
        let expected = "Do not restart any node now: n3 does not answer.\nThen restart n1 with Polder 0.2.0 (cluster version 2).\nAfter it: n2.\n";
        assert!(said.ends_with(expected), "{said}");
        let reached = BTreeMap::from([(0, 8)]);
        let status = Status::parse(r#"{"shards":[{"id":0,"applied":7}]}"#).unwrap();
        assert_eq!(judge(&away.map, 3, &status, &reached).behind, [0].into());
        assert!(common_version(&away.map, &away.found).unwrap_err().starts_with("n3 does not answer"));
        away.found.insert(3, third);
        let why = common_version(&away.map, &away.found).unwrap_err();
        assert!(why.starts_with("n1 still runs Polder 0.1.0 (cluster version 1)"), "{why}");
        assert_eq!(common_version(&away.map, &look(1, [2, 2, 2]).found), Ok(ClusterVersion(2)));
    }

    #[test]
    fn a_rise_says_for_whom_it_waits() {
        let mut rising = look(1, [2, 2, 2]);
        let json =
            String::from_utf8_lossy(&rising.map.to_json()).replacen('{', r#"{"rise":{"to":2,"promised":[1,3]},"#, 1);
        rising.map = ClusterMap::from_json(json.as_bytes()).unwrap();
        let said = rendered(&rising, 2);
        let expected = "\n\nThe upgrade is being finished: cluster version 2 awaits an acknowledgement from n2.\n";
        assert!(said.ends_with(expected), "{said}");
    }
}
