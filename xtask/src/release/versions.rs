//! The version of a release, which the tag, Cargo.toml, the chart and the changelog each state.

use crate::package::read;
use crate::shell::Outcome;

const CHART: &str = "deploy/helm/polder/Chart.yaml";

#[derive(Debug, PartialEq)]
pub struct Checked {
    pub version: String,
    /// The changelog's first section.
    pub notes: String,
}

/// Fails with every disagreement. Without a tag, the changelog may begin with "Unreleased".
pub fn check(tag: Option<&str>) -> Outcome<Checked> {
    compare(tag, &read("Cargo.toml")?, &read(CHART)?, &read("CHANGELOG.md")?)
}

fn compare(tag: Option<&str>, manifest: &str, chart: &str, changelog: &str) -> Outcome<Checked> {
    let manifest: toml::Value = toml::from_str(manifest).map_err(|error| format!("Cargo.toml: {error}"))?;
    let version = ["workspace", "package", "version"].iter().try_fold(&manifest, |table, key| table.get(key));
    let version = version.and_then(toml::Value::as_str).ok_or("Cargo.toml has no workspace.package.version")?;
    let section = changelog.split("\n## ").nth(1).unwrap_or_default();
    let (heading, notes) = section.split_once('\n').unwrap_or((section, ""));
    let heading = heading.split_whitespace().next().unwrap_or_default();

    let mut mistakes = Vec::new();
    if let Some(tag) = tag.filter(|tag| tag.strip_prefix('v') != Some(version)) {
        mistakes.push(format!("the tag is {tag:?}, not \"v{version}\""));
    }
    for key in ["version", "appVersion"] {
        let value = chart.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix(':')?.split_whitespace().next());
        let value = value.unwrap_or_default().trim_matches(['"', '\'']);
        if value != version {
            mistakes.push(format!("{key} in {CHART} is {value:?}"));
        }
    }
    if heading != version && (tag.is_some() || heading != "Unreleased") {
        mistakes.push(format!("the first section of CHANGELOG.md is {heading:?}"));
    } else if tag.is_some() && notes.trim().is_empty() {
        mistakes.push("the first section of CHANGELOG.md is empty".to_owned());
    }
    if !mistakes.is_empty() {
        return Err(format!("Cargo.toml has version {version}, but\n    {}", mistakes.join("\n    ")));
    }
    Ok(Checked { version: version.to_owned(), notes: notes.trim().to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    const MANIFEST: &str = "[workspace.package]\nversion = \"1.2.0\"\n";
    const SAME_CHART: &str = "apiVersion: v2\nversion: 1.2.0 # as the program's\nappVersion: \"1.2.0\"\n";
    const RELEASED: &str = "# Changelog\n\n## 1.2.0 (2030-01-02)\n\n### New\n\n- This.\n\n## 1.1.0\n\n- That.\n";
    const UNRELEASED: &str = "# Changelog\n\n## Unreleased\n\n## 1.2.0\n\n- This.\n";

    #[test]
    fn a_tag_needs_its_section_of_the_changelog() {
        let checked = Checked { version: "1.2.0".to_owned(), notes: "### New\n\n- This.".to_owned() };
        assert_eq!(compare(Some("v1.2.0"), MANIFEST, SAME_CHART, RELEASED), Ok(checked));
        assert!(compare(None, MANIFEST, SAME_CHART, UNRELEASED).is_ok());
        let why = |changelog| compare(Some("v1.2.0"), MANIFEST, SAME_CHART, changelog).expect_err("no notes");
        assert!(why(UNRELEASED).ends_with("CHANGELOG.md is \"Unreleased\""));
        assert!(why("# Changelog\n\n## 1.2.0\n\n## 1.1.0\n\n- That.\n").ends_with("is empty"));
    }

    #[test]
    fn every_disagreement_is_named() {
        let why = compare(Some("1.2.0"), MANIFEST, "version: 1.1.0\n", "").expect_err("nothing agrees");
        let subjects: Vec<_> = why.lines().skip(1).filter_map(|line| line.trim().split(" i").next()).collect();
        assert_eq!(subjects, ["the tag", "version", "appVersion", "the first section of CHANGELOG.md"]);
    }

    #[test]
    fn the_versions_of_this_checkout_agree() {
        assert_eq!(check(None).map(|checked| checked.version).as_deref(), Ok(env!("CARGO_PKG_VERSION")));
    }
}
