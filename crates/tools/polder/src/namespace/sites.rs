//! `polder namespace site`, the conversion of a strong namespace, and the table of sites.

use super::resize::{poll, shards};
use crate::admin::{self, Failure, Output, call};
use crate::cli::{SettingsArgs, SiteCommand};
use crate::confirm::Confirmation;
use crate::progress::Progress;
use crate::table::{align, or_dash, row};
use api::{Client, ClientError, Command, Namespace, Site, SiteState};
use serde_json::json;
use server::{AdminCommand, NamespaceSettings};
use std::io::IsTerminal;
use std::time::{Duration, Instant};
use stdx::{Size, escape, show_span};

/// A site that has not answered after this long is reported. A new one needs a moment to elect its leaders.
const SILENCE: Duration = Duration::from_secs(5);

/// What a strong namespace gives up when it gets sites.
const LOSSES: [&str; 4] = [
    "Reads are not linearizable: a site sees the writes of the others later.",
    "Lists, streams, blocking commands, APPEND, SETRANGE, TTLs of fields, and bit and HyperLogLog writes are refused.",
    "SET NX, WATCH and other conditions are refused, or hold only within a site with --conditions site.",
    "A site that is destroyed loses the writes that it had not passed on.",
];

/// Runs the command.
pub fn run(client: &Client, command: SiteCommand, as_json: bool) -> Result<Output, Failure> {
    let (name, site, no_wait, is_added) = match command {
        SiteCommand::Add { name, site, no_wait } => {
            admin::submit(client, &Command::AddSite { namespace: name.clone(), site: site.clone() })?;
            (name, site, no_wait, true)
        }
        SiteCommand::Remove { name, site, force, no_wait, confirm } => {
            if let Some(dry_run) = remove(client, &name, &site, force, Confirmation { args: confirm, as_json })? {
                return Ok(dry_run);
            }
            (name, site, no_wait, false)
        }
    };
    let mut namespace = call(client, |client| client.namespace(&name))?;
    if !no_wait {
        namespace = follow(client, namespace, |it| is_named(it, &site))?;
    }
    let state = namespace.sites.iter().find(|it| is_named(it, &site)).map(|site| site.state);
    let text = format!("Site {} of namespace {name} is {}.", escape(&site), state.map_or("removed", SiteState::name));
    if is_added && state.is_none() {
        return Err(Failure::failed("the site was removed before it had copied the data"));
    }
    Ok(Output { text: text + "\n", json: json!(namespace) })
}

fn is_named(site: &Site, name: &str) -> bool {
    site.id.to_string() == name || (site.name == name && site.state != SiteState::Detached)
}

/// Fails as the command would.
fn check(client: &Client, command: &AdminCommand) -> Result<(), Failure> {
    let map = admin::map(client)?;
    call(client, |_| map.after(command).map(drop).map_err(|refusal| ClientError::Api((&refusal).into())))
}

/// Begins a removal, or returns the output of its dry run.
fn remove(
    client: &Client,
    name: &str,
    site: &str,
    force: bool,
    confirmation: Confirmation,
) -> Result<Option<Output>, Failure> {
    let command = Command::RemoveSite { namespace: name.to_owned(), site: site.to_owned(), force };
    check(client, &command.clone().into())?;
    let namespace = call(client, |client| client.namespace(name))?;
    let Some(site) = namespace.sites.iter().find(|it| is_named(it, site)) else { return Ok(None) };
    let loss = loss(&namespace, site, force);
    if let Some(loss) = loss.as_ref().filter(|_| !confirmation.args.dry_run && !confirmation.asks()) {
        if !confirmation.args.yes {
            return Err(Failure::usage(format!("confirm the removal with --yes\n    {loss}")));
        }
        eprintln!("{loss}");
    }
    let mut others = namespace
        .sites
        .iter()
        .filter(|it| it.id != site.id && matches!(it.state, SiteState::Serving | SiteState::Joining));
    if let (Some(last), None) = (others.next(), others.next()) {
        eprintln!(
            "Warning: this leaves {name} with only the site {}, and it stops when that does. \
             `polder namespace site add {name} SITE` adds another.",
            escape(&last.name)
        );
    }
    let effect =
        loss.as_deref().unwrap_or("No write is lost. Its clients have to connect again, and get another site.");
    let text =
        format!("The removal deletes the copy of {name} in {} (ID {}).\n{effect}\n", escape(&site.name), site.id);
    let json = json!({ "dry_run": true, "name": name, "site": site, "loss": loss });
    match confirmation.check("Remove the site?", || Ok(Output { text, json }))? {
        None => admin::submit(client, &command).map(|()| None),
        dry_run => Ok(dry_run),
    }
}

/// The writes that a removal may lose.
fn loss(namespace: &Namespace, site: &Site, force: bool) -> Option<String> {
    let peers = namespace.sites.iter().filter(|other| other.state == SiteState::Serving).flat_map(|other| &other.peers);
    let lag_ms = peers.filter(|peer| peer.site == site.name).filter_map(|peer| peer.lag_ms).min();
    let which = match site.state {
        SiteState::Detached => {
            format!(
                "; `polder export --namespace {}@{id} --rdb site-{id}.rdb` saves its data",
                namespace.name,
                id = site.id
            )
        }
        SiteState::Serving | SiteState::Leaving if force => {
            let known = lag_ms.map(|ms| format!("those of the last {}, and ", lag(ms))).unwrap_or_default();
            format!(": {known}any that it takes until it learns of its removal")
        }
        _ => return None,
    };
    Some(format!("Acknowledged writes that only this site has are lost{which}."))
}

/// Asks before a strong namespace gets sites. Returns the output of a dry run.
pub fn confirm_conversion(
    client: &Client,
    name: &str,
    args: &SettingsArgs,
    confirmation: Confirmation,
) -> Result<Option<Output>, Failure> {
    let consistency = args.consistency.as_ref().map(|level| level.parse().unwrap_or_default());
    let settings = NamespaceSettings { consistency, ..super::survival::placement(args, false)? };
    check(client, &AdminCommand::SetNamespace { name: name.to_owned(), settings })?;
    if !confirmation.args.yes && !confirmation.args.dry_run && !confirmation.asks() {
        return Err(Failure::usage("--site cannot be undone: confirm it with --yes; --dry-run shows what changes"));
    }
    let mut text = format!("Namespace {name} would take writes in each of {}:\n", escape(&args.sites.join(", ")));
    text.extend(LOSSES.iter().map(|loss| format!("  - {loss}\n")));
    let json = json!({ "dry_run": true, "name": name, "sites": args.sites, "changes": LOSSES });
    confirmation.check("Convert it? This cannot be undone.", || {
        call(client, |client| client.check_conversion(name))?;
        Ok(Output { text, json })
    })
}

/// Waits until none of the chosen sites joins or leaves.
pub fn follow(
    client: &Client,
    mut namespace: Namespace,
    is_chosen: impl Fn(&Site) -> bool,
) -> Result<Namespace, Failure> {
    let is_open = |site: &Site| is_chosen(site) && matches!(site.state, SiteState::Joining | SiteState::Leaving);
    if namespace.sites.iter().any(is_open) && std::io::stderr().is_terminal() {
        eprintln!("The change goes on if you interrupt this command.");
    }
    let (mut progress, started) = (Progress::new("copying"), Instant::now());
    while let Some(site) = namespace.sites.iter().find(|site| is_open(site)) {
        let (name, state) = (escape(&site.name), site.state.name());
        let is_silent = site.lag_ms.is_none() && started.elapsed() > SILENCE;
        let silence = is_silent.then(|| waiting(&namespace.name, site));
        progress.warn(namespace.sites.iter().find_map(|site| obstacle(&namespace.name, site)).or(silence));
        let all = namespace.shards.iter().filter(|shard| shard.site_id == Some(site.id)).count().max(1);
        let detail = format!("{name} is {state}, {} of {} done", site.shards_done, shards(all));
        progress.show(f64::from(site.shards_done) / all as f64, detail);
        namespace = poll(client, &namespace.name, "change", &mut progress)?;
    }
    Ok(namespace)
}

fn waiting(namespace: &str, site: &Site) -> String {
    let (namespace, name) = (escape(namespace), escape(&site.name));
    let (change, loss) =
        if site.state == SiteState::Leaving { ("removal", ", with its unsent writes") } else { ("copy", "") };
    format!(
        "still waiting for site {name}, which does not answer\n    \
         The {change} goes on after Ctrl-C, and ends once the site is back.\n    \
         `polder namespace site remove {namespace} {name} --force` gives the site up{loss}."
    )
}

fn obstacle(namespace: &str, site: &Site) -> Option<String> {
    let why = escape(site.obstacle.as_ref()?);
    Some(format!("site {} of {} cannot pass its data on: {why}", escape(&site.name), escape(namespace)))
}

fn lag(ms: u64) -> String {
    if ms < 10_000 { format!("{ms}ms") } else { show_span(Duration::from_secs(ms / 1000)) }
}

/// A table of the sites of namespaces, and their warnings.
pub fn render<'a>(namespaces: impl IntoIterator<Item = (&'a String, &'a Vec<Site>)>) -> Vec<String> {
    let (mut rows, mut warnings) =
        (vec![row([&"site", &"id", &"state", &"lag", &"behind", &"tombstones"])], Vec::new());
    for (namespace, site) in namespaces.into_iter().flat_map(|(name, sites)| sites.iter().map(move |it| (name, it))) {
        let behind = site.peers.iter().filter_map(|peer| Some(format!("{} {}", peer.site, lag(peer.lag_ms?))));
        let tombstones = match site.tombstones.zip(site.tombstone_bytes) {
            None => "-".to_owned(),
            Some((0, _)) => "0".to_owned(),
            Some((count, bytes)) => format!("{count} ({})", Size(bytes)),
        };
        let unknown = if site.state == SiteState::Detached { "-" } else { "unreachable" };
        rows.push(row([
            &format!("{namespace}@{}", site.name),
            &site.id,
            &site.state.name(),
            &site.lag_ms.map_or_else(|| unknown.to_owned(), lag),
            &or_dash(&Vec::from_iter(behind).join(", ")),
            &tombstones,
        ]));
        warnings.extend(obstacle(namespace, site).map(|obstacle| format!("Warning: {obstacle}")));
    }
    [align(&rows), warnings].concat()
}
