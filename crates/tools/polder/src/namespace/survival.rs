//! The dry run of `--survive`: what a survival goal costs, or which nodes it lacks.

use crate::admin::{self, Failure, Output, call};
use crate::cli::SettingsArgs;
use api::{Client, ClientError, RegionRoundTrip, Survival};
use serde_json::json;
use server::{AdminCommand, NamespaceSettings};
use stdx::escape;

/// The settings among `args` that decide where replicas lie.
pub fn placement(args: &SettingsArgs, anywhere: bool) -> Result<NamespaceSettings, Failure> {
    let regions = super::constraint(args.regions.clone())?;
    Ok(NamespaceSettings {
        replicas: args.replicas,
        regions: (anywhere || !args.regions.is_empty()).then(|| regions.into_iter().collect()),
        survival: args.survive.map(Into::into),
        sites: Some(args.sites.clone()).filter(|sites| !sites.is_empty()),
        ..NamespaceSettings::default()
    })
}

/// Describes the goal that namespace `name` has after `command`. Fails as the command would.
pub fn preview(client: &Client, name: &str, command: &AdminCommand) -> Result<Output, Failure> {
    let before = admin::map(client)?;
    let changed = call(client, |_| before.after(command).map_err(|refusal| ClientError::Api((&refusal).into())))?;
    let map = changed.unwrap_or(before);
    let (id, record) = map.namespace(name).ok_or_else(|| Failure::failed(format!("there is no namespace {name:?}")))?;
    let (goal, mut lines, mut costs) = (Survival::from(record.survival), Vec::new(), Vec::new());
    if goal == Survival::Region {
        let regions = Vec::from_iter(map.topology().regions_of(id).into_keys());
        let round_trips = call(client, Client::plan)?.round_trips;
        let replicas = record.replication_factor;
        lines.extend([
            format!("Namespace {name} would keep serving, and lose no write, without any one region."),
            format!("The {replicas} replicas of each shard would be spread over {}.", escape(&regions.join(", "))),
            "Every write would wait for a second region. By the measured round trips, that adds at least:".to_owned(),
        ]);
        for region in &regions {
            let (to, micros) = nearest(region, &regions, &round_trips).unzip();
            let cost = to.zip(micros).map(|(to, micros)| format!("{:.1} ms, to {}", micros as f64 / 1e3, escape(to)));
            lines.push(format!(
                "  with the leader in {}: {}",
                escape(region),
                cost.as_deref().unwrap_or("not measured")
            ));
            costs.push(json!({ "leader_region": region, "nearest_region": to, "round_trip_us": micros }));
        }
        lines.push("A client in another region than the leader also pays the round trip to it.".to_owned());
    } else {
        lines.extend([
            format!("Namespace {name} would be spread over zones only, so the loss of a region could stop it or lose its data."),
            "Replicas would not move back by themselves; --region keeps them, and the writes, in one region.".to_owned(),
        ]);
    }
    lines.push("This was a dry run; nothing was changed.\n".to_owned());
    let json = json!({ "dry_run": true, "name": name, "survive": goal, "write_latency": costs });
    Ok(Output { text: lines.join("\n"), json })
}

/// The one of `regions` with the shortest round trip from `from`, and its microseconds.
fn nearest<'a>(from: &str, regions: &[&str], round_trips: &'a [RegionRoundTrip]) -> Option<(&'a str, u64)> {
    let links = round_trips.iter().filter(|link| link.regions.iter().any(|end| end == from));
    let ends = links.flat_map(|link| link.regions.iter().map(|end| (end.as_str(), link.round_trip_us)));
    ends.filter(|(to, _)| *to != from && regions.contains(to)).min_by_key(|(_, micros)| *micros)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_waits_for_the_nearest_region_that_may_hold_a_replica() {
        let links = [(["ap", "eu"], 200), (["eu", "uk"], 10), (["eu", "us"], 80)]
            .map(|(regions, round_trip_us)| RegionRoundTrip { regions: regions.map(str::to_owned), round_trip_us });
        let found = ["eu", "ap", "sa"].map(|from| nearest(from, &["ap", "eu", "sa", "us"], &links));
        assert_eq!(found, [Some(("us", 80)), Some(("eu", 200)), None]);
    }
}
