//! Compiles all mutants into one program, as mutant schemata.
//!
//! A function that a mutant edits begins with the edited copy of its body, which runs only if `POLDER_MUTANT` names that mutant.
//! Functions are found by their indentation, which rustfmt guarantees.

use super::Mutant;
use crate::shell::Outcome;
use std::collections::BTreeMap;
use std::ops::Range;

/// The environment variable that selects a mutant.
pub const VARIABLE: &str = "POLDER_MUTANT";

/// The `source` of `file` with every mutant that edits it.
pub fn weave(file: &str, source: &str, mutants: &[&Mutant]) -> Outcome<String> {
    // The edited bodies, by their offset and mutant.
    let mut copies: BTreeMap<(usize, &str), String> = BTreeMap::new();
    for mutant in mutants {
        let named = |why| format!("mutant {}: {why}", mutant.name);
        for edit in mutant.edits.iter().filter(|edit| edit.file == file) {
            let body = enclosing_body(source, edit.locate(source).map_err(named)?)
                .ok_or_else(|| named(format!("its text is not inside one function body of {file}")))?;
            let copy = copies.entry((body.start, &mutant.name)).or_insert_with(|| source[body].to_owned());
            copy.replace_range(edit.locate(copy).map_err(named)?, &edit.replace);
        }
    }
    let mut woven = source.to_owned();
    for ((offset, name), body) in copies.iter().rev() {
        woven.insert_str(*offset, &format!("if {} {{ return {{\n{body}}}; }}\n", is_selected(name)));
    }
    Ok(woven)
}

/// An expression that is true while the mutant is selected.
fn is_selected(name: &str) -> String {
    let read = format!("|| ::std::env::var({VARIABLE:?}).is_ok_and(|name| name == {name:?})");
    format!("({{ static ON: ::std::sync::LazyLock<bool> = ::std::sync::LazyLock::new({read}); *ON }})")
}

/// The lines between the braces of the outermost function around `text`.
fn enclosing_body(source: &str, text: Range<usize>) -> Option<Range<usize>> {
    source[..text.start].match_indices("fn ").find_map(|(at, _)| {
        let prefix = source[..at].rsplit('\n').next()?;
        if !prefix.split_whitespace().all(|word| word.starts_with("pub") || word.ends_with(')') || word == "async") {
            return None;
        }
        let indent = &prefix[..prefix.len() - prefix.trim_start().len()];
        let start = at + source[at..].find("{\n")? + 2;
        let end = start + source[start..].find(&format!("\n{indent}}}\n"))? + 1;
        let has_body = ![";\n", "}\n"].iter().any(|ending| source[at..start].contains(ending));
        (has_body && start <= text.start && text.end <= end).then_some(start..end)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mutants::Edit;

    const SOURCE: &str = "fn empty() {}\nimpl A {\n    const LIMIT: u8 = 9;\n    pub fn f(\n        x: [u8; 4],\n    ) -> u8 {\n        1 + 2\n    }\n}\n";

    fn mutant(name: &str, edits: &[(&str, &str)]) -> Mutant {
        let edit = |&(find, to): &(&str, &str)| Edit { file: "a.rs".into(), find: find.into(), replace: to.into() };
        Mutant {
            name: name.into(),
            breaks: String::new(),
            layer: None,
            seed_offset: 0,
            needs: Vec::new(),
            edits: edits.iter().map(edit).collect(),
        }
    }

    #[test]
    fn each_mutant_gets_a_body_with_only_its_own_edits() {
        let (a, b) = (mutant("a", &[("1", "5"), ("2", "6")]), mutant("b", &[("+", "*")]));
        let copy = |name, body| format!("if {} {{ return {{\n        {body}\n}}; }}\n", is_selected(name));
        let bodies = format!("{}{}        1 + 2", copy("a", "5 + 6"), copy("b", "1 * 2"));
        assert_eq!(weave("a.rs", SOURCE, &[&a, &b]).unwrap(), SOURCE.replace("        1 + 2", &bodies));
        assert_eq!(weave("b.rs", SOURCE, &[&a, &b]).unwrap(), SOURCE);
    }

    #[test]
    fn an_edit_outside_a_body_is_refused() {
        for find in ["9", "x: [u8; 4]"] {
            let error = weave("a.rs", SOURCE, &[&mutant("a", &[(find, "")])]).unwrap_err();
            assert_eq!(error, "mutant a: its text is not inside one function body of a.rs");
        }
    }
}
