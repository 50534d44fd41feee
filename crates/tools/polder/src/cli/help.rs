//! The layout of the help: commands in groups, and examples.

use super::Cli;
use super::namespace::hide_quota_flags;
use clap::{Command, CommandFactory};

/// Every visible top-level command, under its heading.
const GROUPS: [(&str, &[&str]); 8] = [
    ("Run", &["dev", "init", "start", "join", "container", "kubernetes", "config"]),
    ("Manage the cluster", &["status", "cluster", "node", "data", "scale"]),
    ("Tenants and applications", &["namespace", "quota", "cost", "service", "session"]),
    ("Move data", &["backup", "import", "export"]),
    ("Secure", &["user", "role", "cert", "encryption", "audit", "privacy"]),
    ("Monitor", &["doctor", "health", "top", "slow", "alerts", "events", "log-level", "debug"]),
    ("Test", &["bench", "chaos", "sim"]),
    ("This program", &["profile", "version", "completions", "man"]),
];

/// The help of a command shows the lines that begin with it.
const EXAMPLES: &str = "\
polder dev --nodes 5 --fresh
polder dev --secure --data-dir secure-data
polder dev --regions eu,us,ap
polder dev link delay eu us 150ms
polder dev link cut eu
polder dev link heal
polder init --hosts db1,db2,db3 --zones a,b,c
polder start --config polder.toml
polder join db1 --data-dir /var/lib/polder
polder config check --config polder.toml
polder status --http db1:9379
polder cluster status
polder cluster token --ttl 30m
polder cluster token --node n3
polder cluster split s3
polder cluster upgrade --exec ./upgrade-node.sh
polder node list
polder node show n3
polder node drain n3
polder node remove n3
polder data clone --config polder.toml --data-dir /mnt/copy --cluster staging
polder data set-aside --config polder.toml
polder scale simulate --policy policy.json --out day.svg
polder scale run --exec ./resize.sh
polder namespace create shop --layout single
polder namespace create locks --layout etcd --history 30m
polder namespace create carts --layout single --site eu --site us
polder namespace set shop --replicas 5 --region eu-west
polder quota set namespace shop --rate 5000 --storage 10GiB
polder quota set user ada --rate none
polder cost prices prices.csv --currency EUR
polder cost report --month 'Dec 2026' --format csv
polder cost usage --since yesterday
polder service register web --address 192.0.2.7:8080 --check-tcp 192.0.2.7:8080
polder service show web --health critical
polder session list ada
polder session revoke --all ada
polder backup create --to /mnt/backups
polder backup schedule --to s3://backups/prod --keep 30d
polder backup schedule --full-every 12h
polder backup restore --from s3://backups/prod
polder backup restore --from /mnt/backups --at '10m ago' --namespace default --as rescued
polder backup restore --from /mnt/backups --at '2026-03-01 14:05' --namespace shop --replace
polder backup restore --from s3://backups/prod --follow
polder backup restore --from s3://backups/prod --promote
polder backup drill --namespace shop
polder import dump.rdb --namespace shop
polder import redis://old.example:6379 --follow --rate 50MB
polder export --rdb shop.rdb --namespace shop
polder user create ada --role shop-writer
polder user token create ada --ttl 90d
polder role create shop-writer --namespace shop --access write
polder role set shop-writer --access write --keys 'cart:*'
polder cert node db4.example 10.0.0.4
polder cert client ada --lifetime '6 months'
polder encryption new-key master.key
polder encryption rotate --data --wait
polder audit query --user ada --since '2:05 PM'
polder audit rule add --namespace shop --keys 'payment:*' --writes
polder privacy rule add shop 'user:{subject}:*'
polder privacy erase 4711
polder doctor --fail-on critical --ignore one-zone
polder health --live
polder top --limit 20
polder slow --slowest --namespace shop
polder alerts set disk-filling --threshold 90%
polder alerts silence all --node n3 --for 2h
polder events --since now-1h --severity warning
polder log-level debug --node n2 --for 10m
polder debug bundle --out report.tar.gz
polder sim --duration 1m
polder sim --seed 42
polder profile add prod polder-cluster/admin --use";

const FOOTER: &str = "Examples:
  polder dev
  polder status
  polder namespace create shop --layout single
  polder backup schedule --to /mnt/backups

Without a command, `polder dev` runs. `polder COMMAND --help` shows a command's options and examples.

Exit codes:
  0    Success, or a clean stop
  1    Failure
  2    Invalid command line or configuration
  3    status: a shard has no leader, and no other site serves its namespace
  4    import: data was skipped or differs; bench: requests failed, or the rate was not sustained
  5    start: the node was removed from the cluster
  6    start, join: the cluster refused the node
  7    cluster upgrade: no node can be restarted safely now
  9    doctor: there are warnings or critical findings
  10   chaos: a violation was found
  11   chaos: the verdict is undecided
  130  Interrupted by Ctrl-C";

/// The definition of the command line, with its complete help.
pub fn command() -> Command {
    let command = Cli::command()
        .mut_subcommand("namespace", |namespace| namespace.mut_subcommand("set", hide_quota_flags))
        .mut_subcommand("restore", |restore| with_examples(restore, "polder backup"))
        .mut_subcommands(|command| with_examples(command, "polder"));
    let (groups, header) = (grouped_commands(&command), *command.get_styles().get_header());
    command.after_help(FOOTER).help_template(format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n\n{groups}{header}Options:{header:#}\n{{options}}{{after-help}}"
    ))
}

/// clap has headings for flags, but only one for all subcommands.
fn grouped_commands(root: &Command) -> String {
    let (header, literal) = (root.get_styles().get_header(), root.get_styles().get_literal());
    let width = root.get_subcommands().map(|command| command.get_name().len()).max().unwrap_or(0);
    let mut lines = Vec::new();
    for (heading, names) in GROUPS {
        lines.push(format!("{header}{heading}:{header:#}"));
        lines.extend(names.iter().filter_map(|name| {
            Some(format!("  {literal}{name:width$}{literal:#}  {}", root.find_subcommand(name)?.get_about()?))
        }));
        lines.push(String::new());
    }
    lines.join("\n") + "\n"
}

fn with_examples(command: Command, parent: &str) -> Command {
    let path = format!("{parent} {}", command.get_name());
    let is_own = |line: &&str| line.strip_prefix(&path).is_some_and(|rest| rest.starts_with(' '));
    let examples: Vec<_> = EXAMPLES.lines().filter(is_own).collect();
    if examples.is_empty() {
        return command;
    }
    command
        .after_help(format!("Examples:\n  {}", examples.join("\n  ")))
        .mut_subcommands(|command| with_examples(command, &path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_visible_command_is_in_one_group() {
        let root = command();
        let mut visible: Vec<_> = root.get_subcommands().filter(|c| !c.is_hide_set()).map(Command::get_name).collect();
        let mut grouped = GROUPS.map(|(_, names)| names).concat();
        visible.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(visible, grouped);
    }

    #[test]
    fn n_is_short_for_limit_in_every_command() {
        let root = command();
        let mut commands = vec![&root];
        while let Some(command) = commands.pop() {
            for arg in command.get_arguments() {
                assert_eq!(arg.get_short() == Some('n'), arg.get_long() == Some("limit"), "{command} {}", arg.get_id());
            }
            commands.extend(command.get_subcommands());
        }
    }

    #[test]
    fn every_example_parses() {
        let root = command();
        let footers = root.get_subcommands().chain([&root]).filter_map(Command::get_after_help);
        let text = footers.map(ToString::to_string).collect::<Vec<_>>().join("\n");
        let examples: Vec<_> = text.lines().filter(|line| line.starts_with("  polder ")).collect();
        assert!(examples.len() > EXAMPLES.lines().count());
        for line in examples {
            let parts = line.split('\'').zip([false, true].into_iter().cycle());
            let words =
                parts.flat_map(|(part, quoted)| if quoted { vec![part] } else { part.split_whitespace().collect() });
            root.clone().try_get_matches_from(words).unwrap_or_else(|error| panic!("{line}: {error}"));
        }
    }
}
