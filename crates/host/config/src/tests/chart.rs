//! The patterns with which the Helm chart checks the values of settings, before a pod would refuse them.

use crate::kind::{Kind, SYNONYMS};
use crate::settings::SETTINGS;

const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../deploy/helm/polder/files/setting-patterns.txt");

/// A regular expression that every valid value matches in lower case. Ranges are left to the node.
fn pattern(kind: Kind) -> Option<String> {
    let (count, size) = ("[+0-9_]+", r"[0-9._]+\s*([kmgt]i?b?|b|bytes?)?");
    Some(match kind {
        Kind::Bool => "true|false|yes|no|on|off|1|0".to_owned(),
        Kind::Count { .. } => count.to_owned(),
        Kind::CountOrAuto { .. } => format!("auto|{count}"),
        Kind::Size { .. } => size.to_owned(),
        Kind::SizeOrAuto { .. } => format!("auto|{size}"),
        Kind::Duration { .. } => r"([0-9._]+\s*[a-z]+\s*)*([0-9._]+\s*[a-z]+|[0._]+)".to_owned(),
        Kind::OneOf(choices) => {
            let synonyms = SYNONYMS.iter().filter(|(_, ours)| choices.contains(ours)).map(|(other, _)| other);
            choices.iter().chain(synonyms).map(|word| word.replace('-', "[-_]")).collect::<Vec<_>>().join("|")
        }
        _ => return None,
    })
}

#[test]
fn the_documentation_of_values_in_the_chart_is_current() {
    let lines = SETTINGS.iter().filter_map(|setting| Some(format!("{} {}\n", setting.key, pattern(setting.kind)?)));
    let expected: String = lines.collect();
    if std::env::var_os("POLDER_UPDATE_DOCS").is_some() {
        std::fs::write(FILE, &expected).unwrap();
    }
    let found = std::fs::read_to_string(FILE).unwrap();
    assert_eq!(found, expected, "run POLDER_UPDATE_DOCS=1 cargo test --lib documentation");
}
