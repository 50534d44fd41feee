//! A CycloneDX description of what is linked into the program on this machine's architecture.
//!
//! Test and build dependencies, procedural macros and the crates of other platforms are left out. So are glibc and libgcc,
//! which the system provides.

use super::sha256;
use crate::package::read;
use crate::shell::{Outcome, cargo, command, output};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// A line for each crate: its depth, name, version and licence.
const TREE: &str = "tree --locked --package polder --edges normal,no-proc-macro --prefix depth --format {p}|{l}";
/// `mlua-sys` calls this Lua, which the crate `script` compiles from a build dependency.
const LUA_VERSION: &str = "5.1.5";

#[derive(Debug, Default)]
struct Crate {
    license: String,
    dependencies: BTreeSet<String>,
}

/// The crates by `NAME@VERSION`, and the root's.
struct Graph {
    root: String,
    crates: BTreeMap<String, Crate>,
}

/// The document for a program that was built from this checkout with this toolchain.
pub fn describe(binary: &std::path::Path) -> Outcome<Value> {
    let Graph { root, crates } = parse_tree(&output(&mut cargo(TREE))?)?;
    let checksums = checksums(&read("Cargo.lock")?)?;
    let rustc = output(&mut command("rustc", ["--version"]))?;
    let rust = rustc.split_whitespace().nth(1).ok_or("rustc names no version")?;
    let (std, lua) = (format!("rust-std@{rust}"), format!("lua@{LUA_VERSION}"));

    let mut components = vec![component(&std, "generic", "MIT OR Apache-2.0"), component(&lua, "generic", "MIT")];
    let mut dependencies = Vec::new();
    for (id, about) in &crates {
        // The workspace's own crates have no checksum. Their names mean other crates at crates.io.
        let checksum = checksums.get(id);
        let mut entry = component(id, if checksum.is_some() { "cargo" } else { "generic/polder" }, &about.license);
        if let Some(checksum) = checksum {
            entry["hashes"] = hashes(checksum);
        }
        components.extend((*id != root).then_some(entry));
        let more = [(*id == root).then_some(&std), id.starts_with("mlua-sys@").then_some(&lua)];
        let needs: Vec<_> = about.dependencies.iter().chain(more.into_iter().flatten()).collect();
        dependencies.push(json!({ "ref": id, "dependsOn": needs }));
    }
    let mut program = component(&root, "generic", &crates[&root].license);
    program["type"] = json!("application");
    program["hashes"] = hashes(&sha256(binary)?);
    // Without a time or a serial number, so that the same program gets the same document.
    Ok(json!({
        "bomFormat": "CycloneDX",
        "specVersion": "1.6",
        "version": 1,
        "metadata": { "component": program },
        "components": components,
        "dependencies": dependencies,
    }))
}

fn component(id: &str, purl_prefix: &str, license: &str) -> Value {
    let (name, version) = id.split_once('@').unwrap_or((id, ""));
    let purl = format!("pkg:{purl_prefix}/{}", id.replace('+', "%2B"));
    let mut component = json!({ "type": "library", "bom-ref": id, "name": name, "version": version, "purl": purl });
    if !license.is_empty() {
        // Older manifests write `MIT/Apache-2.0`.
        let expression = license.split('/').map(str::trim).collect::<Vec<_>>().join(" OR ");
        component["licenses"] = json!([{ "expression": expression }]);
    }
    component
}

fn hashes(sha256: &str) -> Value {
    json!([{ "alg": "SHA-256", "content": sha256 }])
}

fn parse_tree(tree: &str) -> Outcome<Graph> {
    let mut crates = BTreeMap::<String, Crate>::new();
    let mut path: Vec<String> = Vec::new();
    for line in tree.lines() {
        let (depth, id, license) = parse_line(line).ok_or_else(|| format!("cargo tree printed {line:?}"))?;
        path.truncate(depth);
        if let Some(parent) = path.last() {
            crates.entry(parent.clone()).or_default().dependencies.insert(id.clone());
        }
        license.clone_into(&mut crates.entry(id.clone()).or_default().license);
        path.push(id);
    }
    Ok(Graph { root: path.into_iter().next().ok_or("cargo tree printed nothing")?, crates })
}

/// `2bytes v1.2.3 (/path)|MIT (*)`; the star marks a crate whose dependencies were listed before.
fn parse_line(line: &str) -> Option<(usize, String, &str)> {
    let (package, license) = line.trim_end_matches(" (*)").rsplit_once('|')?;
    let (depth, package) = package.split_at(package.find(|c: char| !c.is_ascii_digit())?);
    let mut words = package.split(' ');
    Some((depth.parse().ok()?, format!("{}@{}", words.next()?, words.next()?.strip_prefix('v')?), license))
}

/// The SHA-256 of each downloaded crate, by `NAME@VERSION`.
fn checksums(lock_file: &str) -> Outcome<BTreeMap<String, String>> {
    let lock: toml::Table = toml::from_str(lock_file).map_err(|error| format!("Cargo.lock: {error}"))?;
    let packages = lock.get("package").and_then(toml::Value::as_array).into_iter().flatten();
    let entries = packages.filter_map(|package| {
        let field = |name: &str| package.get(name)?.as_str();
        Some((format!("{}@{}", field("name")?, field("version")?), field("checksum")?.to_owned()))
    });
    Ok(entries.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tree_becomes_a_graph() {
        let tree =
            "0app v1.0.0 (/my src)|MIT\n1a v0.1.0|MIT/Zlib\n2b v2.0.0+c|ISC\n1c v3.0.0|\n2a v0.1.0|MIT/Zlib (*)\n";
        let Graph { root, crates } = parse_tree(tree).expect("a tree");
        let needs = |id: &str| Vec::from_iter(crates[id].dependencies.iter().map(String::as_str));
        assert_eq!((needs(&root), needs("a@0.1.0")), (vec!["a@0.1.0", "c@3.0.0"], vec!["b@2.0.0+c"]));
        assert_eq!(needs("c@3.0.0"), ["a@0.1.0"]);
        let a = component("a@0.1.0", "cargo", &crates["a@0.1.0"].license);
        assert_eq!(a["licenses"][0]["expression"], "MIT OR Zlib");
        assert_eq!(component("b@2.0.0+c", "cargo", "ISC")["purl"], "pkg:cargo/b@2.0.0%2Bc");
        assert!(parse_tree("").is_err() && parse_tree("warning: no").is_err());
    }
}
