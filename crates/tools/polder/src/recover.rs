//! `polder cluster recover`: continues without nodes that held the majority of some shards. `cluster::recovery` plans the recovery;
//! this module queries the survivors, explains the plan, and runs it if the user accepts the data loss.

use crate::admin::{self, Failure, Output};
use crate::cli::{RecoverArgs, print};
use crate::cluster::names;
use crate::confirm::Confirmation;
use crate::table::{align, row};
use api::{BackupJob, Client, Command, RestoreSelection, StartRestoreJob};
use serde_json::{Value, json};
use server::recovery::{Logs, Recovery, assess};
use server::{ClusterMap, SiteState};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// A recovery source waits for some election timeouts, and applies its whole log.
const LEAD_LIMIT: Duration = Duration::from_secs(300);
/// How often a shard that still has no leader is forced again.
const FORCE_INTERVAL: Duration = Duration::from_secs(10);

/// Explains a recovery, and carries it out if data loss is accepted.
pub fn run(client: &Client, args: &RecoverArgs, as_json: bool) -> Result<Output, Failure> {
    let lost: BTreeSet<u64> = args.nodes.iter().copied().collect();
    let (map, survivors) = ask_survivors(client, &lost)?;
    let refused = |refusal| Failure::usage(format!("this cannot be recovered, and nothing was changed: {refusal}"));
    let mut recovery = assess(&map, &survivors).map_err(refused)?;
    if lost.is_empty() {
        // Quarantined replicas still vote, and the intact one repairs them.
        recovery.recovery_sources.clear();
        if recovery.emptied.is_empty() {
            return Err(Failure::usage("every shard has an intact replica: name the nodes that are gone for good"));
        }
    }
    if recovery == Recovery::default() {
        let instead = "their replicas are replaced automatically, and `polder node remove` removes the nodes";
        return Err(Failure::usage(format!("every shard has a majority without these nodes: {instead}")));
    }
    let command = Command::RemoveLostNodes {
        nodes: lost.iter().copied().collect(),
        recovered: recovery.recovery_sources.keys().copied().collect(),
        emptied: recovery.emptied.iter().copied().collect(),
    };
    // Check the last step before the first, which cannot be undone.
    let after = map.after(&command.clone().into()).map_err(refused)?.unwrap_or_else(|| map.clone());
    let sites = site_changes(&map, &after);
    let confirmation = Confirmation { args: args.confirm, as_json }.accepted(args.accept_data_loss);
    let sizes = client.cluster_stats().map(|stats| stats.shards).unwrap_or_default();
    let sizes: BTreeMap<u32, u64> = sizes.iter().filter_map(|shard| Some((shard.shard, shard.bytes?))).collect();
    if !as_json {
        print(&explain(&map, &args.nodes, &recovery, &sizes));
        print(&explain_torn(&map, &recovery));
        sites.iter().for_each(|change| print(&format!("{change}\n\n")));
    }
    let is_done = !args.confirm.dry_run && (confirmation.args.yes || confirmation.asks());
    let mut json = to_json(&map, &lost, &recovery, is_done);
    if !sites.is_empty() {
        json["sites"] = json!(sites);
    }
    let output = |text: &str| Output { text: text.to_owned(), json: json.clone() };
    if !is_done {
        return Ok(output("Nothing was changed. To do it, repeat the command with --accept-data-loss.\n"));
    }
    confirmation.check("Recover, and accept this loss?", || Ok(output("")))?;
    // A schedule goes on to archive the emptied shards, so its newest time is taken before that.
    let advice = restore_advice(client, &map, &after, &recovery);
    elect_sources(client, &map, &recovery)?;
    admin::submit(client, &command)?;
    let next = if lost.is_empty() { "" } else { " Add nodes now: `polder cluster plan` says what is missing." };
    Ok(output(&format!("Done.{next}\n{advice}")))
}

/// A command for each namespace that loses its data. A site that has others to copy from needs none.
fn restore_advice(client: &Client, map: &ClusterMap, after: &ClusterMap, recovery: &Recovery) -> String {
    let emptied: BTreeSet<_> =
        recovery.emptied.iter().filter_map(|shard| Some(map.shards.get(shard)?.namespace)).collect();
    let has_source = |id| {
        // A site that was still joining has only a part of the data.
        let is_whole =
            |site| !emptied.contains(&site) && map.site(site).is_some_and(|it| it.state != SiteState::Joining);
        after.sites(map.parent_of(id)).is_some_and(|sites| sites.serving().any(|(site, _)| is_whole(site)))
    };
    let lost = emptied.iter().filter(|id| !has_source(**id)).filter_map(|id| map.namespaces.get(&map.parent_of(*id)));
    let names: BTreeSet<&str> = lost.map(|namespace| namespace.name.as_str()).collect();
    let jobs = if names.is_empty() { Vec::new() } else { client.backups().map(|list| list.jobs).unwrap_or_default() };
    let advice = |name: &&str| {
        let backup = newest_backup(client, &jobs, name);
        let name = stdx::escape(name);
        let restore = format!("polder backup restore --namespace {name} --replace");
        match backup {
            Some((time_ms, job)) => {
                format!("To restore {name}, run `{restore} --backup {job} --at {}`.\n", stdx::show_time_ms(time_ms))
            }
            None => format!(
                "No backup of {name} was found. If you have one, run `{restore} --from URL --at TIME`, with a time before this \
                 recovery that `polder backup list --from URL` shows.\n"
            ),
        }
    };
    names.iter().map(advice).collect()
}

/// The newest time to which one of the jobs restores a namespace, and that job.
fn newest_backup(client: &Client, jobs: &[BackupJob], name: &str) -> Option<(u64, u32)> {
    let covers = |job: &&BackupJob| job.namespaces.is_empty() || job.namespaces.iter().any(|other| other == name);
    // The window of a schedule that has not reported to this node is read from its destination.
    let preview = |job: &BackupJob| {
        let namespaces = vec![RestoreSelection { source: name.to_owned(), target: name.to_owned() }];
        let request = StartRestoreJob { backup: job.id, at_ms: None, namespaces, replace: true };
        client.preview_restore_job(&request).ok().map(|effect| effect.time_ms)
    };
    let newest = |job: &BackupJob| Some((job.restorable_until_ms.or_else(|| preview(job))?, job.id));
    jobs.iter()
        .filter(covers)
        .filter(|job| job.schedule.is_some() || job.restorable_until_ms.is_some())
        .filter_map(newest)
        .max()
}

/// The survivors' newest map, and their logs. Every survivor must answer, and none may get heartbeats from a node named as lost.
fn ask_survivors(client: &Client, lost: &BTreeSet<u64>) -> Result<(ClusterMap, BTreeMap<u64, Logs>), Failure> {
    let mut map = admin::map(client)?;
    if let Some(unknown) = lost.iter().find(|node| !map.nodes.contains_key(node)) {
        return Err(Failure::usage(format!(
            "there is no node {unknown}; a finished recovery has removed its lost nodes"
        )));
    }
    let runs = |node: u64| {
        Failure::usage(format!("n{node} runs, and nothing was changed: name only nodes that are permanently lost"))
    };
    if let Some(node) = lost.iter().find(|node| client.at(&map.nodes[node].http).map().is_ok()) {
        return Err(runs(*node));
    }
    let mut survivors = BTreeMap::new();
    while let Some((&node, record)) =
        map.nodes.iter().find(|(id, _)| !map.is_gateway(**id) && !lost.contains(id) && !survivors.contains_key(*id))
    {
        let unreachable = |_| {
            Failure::usage(format!(
                "n{node} does not answer, and may have the latest writes: start it, or name it as lost, too"
            ))
        };
        let survivor = client.at(&record.http);
        let status = admin::call(&survivor, Client::status).map_err(unreachable)?;
        if let Some(heard) = status.nodes.iter().find(|other| lost.contains(&other.id) && other.alive == Some(true)) {
            return Err(runs(heard.id));
        }
        survivors.insert(node, admin::call(&survivor, Client::logs)?);
        let theirs = admin::map(&survivor)?;
        if theirs.version > map.version {
            map = theirs;
        }
    }
    Ok((map, survivors))
}

fn explain(map: &ClusterMap, lost: &[u64], recovery: &Recovery, sizes: &BTreeMap<u32, u64>) -> String {
    let mut rows = vec![row([&"shard", &"namespace", &"slots", &"recovered", &"size left"])];
    for (shard, record) in &map.shards {
        let outcome = match recovery.recovery_sources.get(shard) {
            Some((node, end)) => format!("from n{node}, whose log ends at entry {} of term {}", end.index, end.term),
            None if recovery.emptied.contains(shard) && map.is_resharding(*shard) => {
                "EMPTY: its split or merge has lost a shard".to_owned()
            }
            None if recovery.emptied.contains(shard) => "EMPTY: no replica is left".to_owned(),
            None => continue,
        };
        let namespace = name(map, record.namespace);
        rows.push(row([
            &format!("s{shard}"),
            &map.site(record.namespace)
                .map_or_else(|| namespace.to_owned(), |site| format!("{namespace}@{}", site.name)),
            &format!("{}-{}", record.slots.start, record.slots.end),
            &outcome,
            &sizes.get(shard).map_or("-".to_owned(), |bytes| stdx::Size(*bytes).to_string()),
        ]));
    }
    let (lost, table) = (names('n', lost), align(&rows).join("\n"));
    if lost.is_empty() {
        return format!(
            "These shards have no intact replica:\n\n{table}\n\n\
             All their data is deleted. An emptied etcd namespace has no users, and is open to all.\n\n"
        );
    }
    format!(
        "Without {lost} these shards have no majority:\n\n\
         {table}\n\n\
         Acknowledged writes that only {lost} had are lost, and writes that were never acknowledged may take effect.\n\
         Revisions and fencing tokens may be given out a second time. An emptied etcd namespace has no users, and is open to all.\n\
         {lost} must never start again with their data: together they would be a second cluster.\n\n"
    )
}

fn name(map: &ClusterMap, namespace: u32) -> &str {
    map.namespaces.get(&namespace).map_or("", |record| &record.name)
}

/// The warning about transactions across shards; empty if the recovery tears none.
fn explain_torn(map: &ClusterMap, recovery: &Recovery) -> String {
    let torn = recovery.torn(map);
    if torn.is_empty() {
        return String::new();
    }
    let list = |shards: &[u32]| if shards.is_empty() { "-".to_owned() } else { names('s', shards) };
    let mut rows = vec![row([&"namespace", &"recovered", &"emptied", &"intact"])];
    for (namespace, shards) in &torn {
        rows.push(row([
            &name(map, *namespace),
            &list(&shards.recovered),
            &list(&shards.emptied),
            &list(&shards.intact),
        ]));
    }
    format!(
        "Transactions may be torn on these shards:\n\n{}\n\n\
         A command, transaction or script that wrote to several of them may keep only some of its writes.\n\
         The intact shards are affected too: they keep their part of what the others lose.\n\
         Afterwards, check the data that spans shards, or restore the namespace from a backup.\n\n",
        align(&rows).join("\n")
    )
}

/// What becomes of the sites whose state a recovery changes.
fn site_changes(before: &ClusterMap, after: &ClusterMap) -> Vec<String> {
    let changes = before.namespaces.iter().filter_map(|(id, record)| {
        let site = before.site(*id).filter(|site| after.site(*id).is_none_or(|then| then.state != site.state))?;
        let (namespace, name) = (&record.name, stdx::escape(&site.name));
        let fate = match after.site(*id) {
            Some(then) if then.state == SiteState::Serving => {
                let caveat = if site.state == SiteState::Joining { " It had not copied all of it." } else { "" };
                return Some(format!("Site {name} of {namespace} serves, because it has the most data left.{caveat}"));
            }
            Some(_) => format!("is detached; what is left of it stays readable as {namespace}@{id}"),
            None => "is removed".to_owned(),
        };
        let successor = match after.sites(before.parent_of(*id))?.find(&site.name) {
            Some(_) => "A new site in its place copies from the others.".to_owned(),
            None => format!("Once it has enough nodes, `polder namespace site add {namespace} {name}` replaces it."),
        };
        Some(format!("Site {name} of {namespace} {fate}. {successor}"))
    });
    changes.collect()
}

/// Forces each recovery source to lead alone, and waits until each of these shards has a leader.
fn elect_sources(client: &Client, map: &ClusterMap, recovery: &Recovery) -> Result<(), Failure> {
    let mut shards_of: BTreeMap<&str, Vec<u32>> = BTreeMap::new();
    for (shard, (node, _)) in &recovery.recovery_sources {
        shards_of.entry(&map.nodes[node].http).or_default().push(*shard);
    }
    for (address, shards) in &shards_of {
        admin::call(&client.at(address), |client| client.force_leaders(shards))?;
    }
    let is_led = |http: &str, shard: &u32| client.at(http).probe_leader(*shard).is_ok();
    for (address, shards) in &mut shards_of {
        let mut forced = Instant::now();
        let led = admin::wait_for(LEAD_LIMIT, || {
            while shards.pop_if(|shard| is_led(address, shard)).is_some() {}
            // A replica gives up when it hears a leader, also a surviving one that has yet to notice its lost majority.
            if !shards.is_empty() && forced.elapsed() > FORCE_INTERVAL {
                admin::call(&client.at(address), |client| client.force_leaders(shards))?;
                forced = Instant::now();
            }
            Ok(shards.is_empty().then_some(()))
        })?;
        led.ok_or_else(|| {
            Failure::failed(format!("{} has no leader yet; run the same command again to continue", names('s', shards)))
        })?;
    }
    Ok(())
}

fn to_json(map: &ClusterMap, lost: &BTreeSet<u64>, recovery: &Recovery, done: bool) -> Value {
    let recovered = recovery
        .recovery_sources
        .iter()
        .map(|(shard, (node, end))| json!({ "shard": shard, "node": node, "term": end.term, "index": end.index }));
    let mut shards_by_namespace = BTreeMap::<_, usize>::new();
    for shard in recovery.recovery_sources.keys().chain(&recovery.emptied) {
        let namespace = map.shards.get(shard).and_then(|record| map.namespaces.get(&record.namespace));
        *shards_by_namespace.entry(namespace.map_or("", |namespace| &namespace.name)).or_default() += 1;
    }
    let torn = recovery.torn(map).into_iter().map(|(namespace, shards)| {
        json!({
            "namespace": name(map, namespace),
            "recovered": shards.recovered,
            "emptied": shards.emptied,
            "intact": shards.intact,
        })
    });
    json!({
        "lost_nodes": lost,
        "shards_by_namespace": shards_by_namespace,
        "recovered": recovered.collect::<Value>(),
        "emptied": recovery.emptied,
        "torn_transactions": torn.collect::<Value>(),
        "done": done,
    })
}
