//! Checks that the top-level modules of `host` import each other without a cycle.

use crate::shell::{Outcome, root};
use crate::sources::rust_files;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;

/// Each module, and the modules that it imports.
type Imports = BTreeMap<String, BTreeSet<String>>;

/// Reads every source file of `host`.
pub fn check() -> Outcome {
    let folder = root().join("crates/host/src");
    let mut imports = Imports::new();
    for file in rust_files(&folder)? {
        let text = fs::read_to_string(&file).map_err(|e| format!("{}: {e}", file.display()))?;
        let path = file.strip_prefix(&folder).unwrap_or(&file).with_extension("");
        let module = path.iter().next().unwrap_or_default().to_string_lossy().into_owned();
        // The crate's root exports the types of `process`.
        let owner = |name: String| if name.starts_with(char::is_uppercase) { "process".to_owned() } else { name };
        let others = imported(&text).into_iter().map(owner).filter(|name| *name != module).collect::<Vec<_>>();
        imports.entry(module).or_default().extend(others);
    }
    let cyclic = in_cycles(imports);
    if cyclic.is_empty() { Ok(()) } else { Err(format!("modules of host import each other in a cycle: {cyclic:?}")) }
}

/// The first segment of every `crate::` path outside comments, also within braces.
fn imported(text: &str) -> BTreeSet<String> {
    let code: String = text.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
    let name = |path: &str| path.trim_start().chars().take_while(|c| c.is_alphanumeric() || *c == '_').collect();
    let mut names = BTreeSet::new();
    for path in code.split("crate::").skip(1) {
        names.insert(name(path));
        let mut depth = 0;
        for (at, c) in path.char_indices() {
            depth += i32::from(c == '{') - i32::from(c == '}');
            match (depth, c) {
                (..=0, _) => break,
                (1, '{' | ',') => drop(names.insert(name(&path[at + 1..]))),
                _ => {}
            }
        }
    }
    names.remove("");
    names
}

/// What remains when modules that import nothing, or that nothing imports, are removed again and again.
fn in_cycles(mut imports: Imports) -> Imports {
    loop {
        let before = imports.clone();
        imports.values_mut().for_each(|names| names.retain(|name| before.contains_key(name)));
        imports.retain(|module, names| !names.is_empty() && before.values().any(|names| names.contains(module)));
        if imports == before {
            return imports;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn imports_are_found_in_paths_and_braces() {
        let text = "// crate::no\nuse crate::{a, b::{x, y},\n c};\nfn f() { crate::d::g(e, h) }";
        assert_eq!(Vec::from_iter(imported(text)), ["a", "b", "c", "d"]);
    }

    #[test]
    fn only_the_modules_of_a_cycle_are_named() {
        let graph = |edges: &[(&str, &str)]| {
            let mut imports = Imports::new();
            for (from, to) in edges {
                imports.entry((*from).to_owned()).or_default().insert((*to).to_owned());
            }
            Vec::from_iter(in_cycles(imports).into_keys())
        };
        assert!(graph(&[("a", "b"), ("b", "c"), ("a", "c")]).is_empty());
        assert_eq!(graph(&[("top", "a"), ("a", "b"), ("b", "a"), ("b", "leaf")]), ["a", "b"]);
    }
}
