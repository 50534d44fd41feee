//! `polder top`: the busiest shards and keys.

use crate::admin::{self, Failure, Output};
use crate::cli::TopArgs;
use crate::cluster::names;
use crate::table::{align, row};
use api::{Client, Hot};

/// Runs the command.
pub fn run(args: &TopArgs) -> Result<Output, Failure> {
    let mut hot = admin::call(&args.connection.client()?, Client::hot)?;
    hot.shards.truncate(args.limit.into());
    hot.keys.truncate(args.limit.into());
    hot.contended_keys.truncate(args.limit.into());
    Ok(Output { text: render(&hot), json: serde_json::json!(hot) })
}

fn rate(per_second: f64) -> String {
    format!("{per_second:.*}", usize::from(per_second < 100.0))
}

/// The node has escaped the name, and a second pass would escape its backslashes.
fn with_key(mut cells: Vec<String>, name: &str) -> Vec<String> {
    cells.push(name.replace(stdx::escape::is_unprintable, "?"));
    cells
}

/// The tables about transactions across shards that have a row.
fn transactions(hot: &Hot) -> Vec<String> {
    let mut shares = vec![row([&"namespace", &"across shards/s", &"share"])];
    shares.extend(
        hot.cross_shard
            .iter()
            .map(|n| row([&n.namespace, &rate(n.requests_per_second), &format!("{:.0} %", n.share * 100.0)])),
    );
    let mut keys = vec![row([&"shard", &"namespace", &"waiting", &"locked key"])];
    keys.extend(hot.contended_keys.iter().map(|k| with_key(row([&k.shard, &k.namespace, &rate(k.waiting)]), &k.key)));
    [shares, keys]
        .iter()
        .filter(|rows| rows.len() > 1)
        .flat_map(|rows| [String::new()].into_iter().chain(align(rows)))
        .collect()
}

fn render(hot: &Hot) -> String {
    let mut lines = Vec::new();
    if hot.shards.is_empty() {
        lines.push("No requests were sampled in the last seconds.".to_owned());
    } else {
        let mut rows = vec![row([&"shard", &"namespace", &"requests/s"])];
        rows.extend(hot.shards.iter().map(|s| row([&s.shard, &s.namespace, &rate(s.requests_per_second)])));
        lines.extend(align(&rows));
        lines.push(String::new());
    }
    if !hot.keys.is_empty() {
        let mut rows = vec![row([&"shard", &"namespace", &"db", &"requests/s"])];
        rows[0].push("key".to_owned());
        for key in &hot.keys {
            let cells = row([&key.shard, &key.namespace, &key.db, &rate(key.requests_per_second)]);
            rows.push(with_key(cells, &key.key));
        }
        lines.extend(align(&rows));
    } else if !hot.shards.is_empty() && !hot.keys_hidden {
        lines.push("No key stands out.".to_owned());
    }
    lines.extend(transactions(hot));
    if hot.keys_hidden {
        lines.push("Keys that you may not read are left out.".to_owned());
    }
    if !hot.missing.is_empty() {
        lines.push(format!("No answer from {}: requests sent there are not counted.", names('n', &hot.missing)));
    }
    lines.join("\n") + "\n"
}
