//! Checks that no type is too large. Small files can hide one, so its methods are counted over all its inherent `impl` blocks.

use crate::shell::{Outcome, root};
use crate::sources::{is_test_file, rust_files};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;

const METHODS_MAX: usize = 120;
const FILES_MAX: usize = 15;
/// A replica's central type only connects its machines.
const REPLICA: &str = "crates/core/node::ReplicaMachine";
const REPLICA_METHODS_MAX: usize = 80;

/// By crate and type: the number of methods, and the files that have them. Types of one name in one crate count together.
type Sizes = BTreeMap<String, (usize, BTreeSet<String>)>;

/// Reads every source file of the crates.
pub fn check() -> Outcome {
    let mut sizes = Sizes::new();
    for file in rust_files(&root().join("crates"))?.into_iter().filter(|file| !is_test_file(file)) {
        let text = fs::read_to_string(&file).map_err(|e| format!("{}: {e}", file.display()))?;
        count(&file.strip_prefix(root()).unwrap_or(&file).display().to_string(), &text, &mut sizes);
    }
    let mut wrong = too_large(&sizes);
    if !sizes.contains_key(REPLICA) {
        wrong.push(format!("{REPLICA} was not found"));
    }
    if wrong.is_empty() { Ok(()) } else { Err(wrong.join("\n       ")) }
}

/// Adds the methods of one file. Blocks are found by their indentation, which rustfmt guarantees.
fn count(path: &str, text: &str, sizes: &mut Sizes) {
    let Some((folder, _)) = path.split_once("/src/") else { return };
    let mut owner = None;
    for line in text.lines() {
        if line.starts_with("impl") {
            owner = implemented_type(line).map(|name| format!("{folder}::{name}"));
        } else if line.starts_with('}') {
            owner = None;
        } else if let Some(owner) = owner.as_ref().filter(|_| is_method(line)) {
            let (methods, files) = sizes.entry(owner.clone()).or_default();
            *methods += 1;
            files.insert(path.to_owned());
        }
    }
}

/// The type of an inherent `impl`; `None` for a trait's.
fn implemented_type(line: &str) -> Option<String> {
    let mut depth = 0;
    let is_outside_brackets = |c: &char| {
        depth += i32::from(*c == '<') - i32::from(*c == '>');
        depth == 0 && *c != '>'
    };
    let header: String = line.replace("->", "").chars().filter(is_outside_brackets).collect();
    let mut words = header.split_whitespace().skip(1);
    let name = words.next()?.rsplit("::").next()?.to_owned();
    (words.next() != Some("for")).then_some(name)
}

fn is_method(line: &str) -> bool {
    let Some(item) = line.strip_prefix("    ").filter(|item| !item.starts_with([' ', '/'])) else { return false };
    let is_qualifier =
        |word: &&str| word.starts_with("pub") || word.ends_with(')') || ["const", "async"].contains(word);
    item.split(' ').find(|word| !is_qualifier(word)) == Some("fn")
}

fn too_large(sizes: &Sizes) -> Vec<String> {
    let fault = |(name, (methods, files)): (&String, &(usize, BTreeSet<String>))| {
        let (methods_max, files) = (if name == REPLICA { REPLICA_METHODS_MAX } else { METHODS_MAX }, files.len());
        (*methods > methods_max || files > FILES_MAX).then(|| {
            format!("{name} has {methods} methods in {files} files, but may have {methods_max} in {FILES_MAX}: split the type")
        })
    };
    sizes.iter().filter_map(fault).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "impl<F: Fn() -> Vec<u8>> Large<F> {
    /// A fn in a comment.
    pub(in crate::a) const fn one() {
        fn nested() {}
    }

    async fn two() {}
}

impl Default for Large {
    fn default() {}
}
";

    fn faults(files: usize, copies: usize) -> Vec<String> {
        let mut sizes = Sizes::new();
        (0..files).for_each(|n| count(&format!("crates/a/src/{n}.rs"), &FILE.repeat(copies), &mut sizes));
        too_large(&sizes)
    }

    #[test]
    fn a_type_is_refused_for_its_methods_or_its_files() {
        assert_eq!(faults(15, 4), [""; 0]);
        assert!(faults(1, 61)[0].starts_with("crates/a::Large has 122 methods in 1 files"));
        assert!(faults(16, 1)[0].starts_with("crates/a::Large has 32 methods in 16 files"));
    }
}
