//! What the deletion of a subject's keys covers, rule by rule. Previews and certificates use the same sentences.

use erasure::{Coverage, Subject};
use privacy::{Pattern, Target, bare};

/// Rules that a certificate names in each of its two lists. It counts the others.
const RULES_NAMED_MAX: usize = 16;

/// The keys that a user may expect a rule to match, and that it does not match for any subject.
#[must_use]
pub fn gaps_of_rule(text: &str, namespace: &str) -> Vec<String> {
    let Ok(pattern) = Pattern::parse(text) else { return Vec::new() };
    let rule = format!("{text} in namespace {namespace}");
    let literal = pattern.literal_placeholder().map(|word| {
        format!("Keys like {rule} that have other text in place of {word}, which is literal: only * is a wildcard.")
    });
    let ambiguous = pattern.ambiguous_delimiter().map(|delimiter| {
        format!(
            "Keys like {rule} in which the text for the last * contains {delimiter:?}: the rule may take part of that text \
             for the subject. If you have such keys, name what follows the subject in the rule."
        )
    });
    literal.into_iter().chain(ambiguous).collect()
}

/// What the rules of these targets cover for a subject, without a limit on the sentences.
#[must_use]
pub fn of_rules(targets: &[Target], subject: &str) -> Coverage {
    let mut coverage = Coverage::default();
    for Target { namespace, patterns, .. } in targets.chunk_by(|a, b| a.namespace == b.namespace).map(|all| &all[0]) {
        for text in patterns {
            let pattern = Pattern::parse(text).ok().filter(|pattern| pattern.admits(bare(subject.as_bytes())));
            let Some(pattern) = pattern else {
                let why = if text.contains("{subject:") {
                    "does not have its shape"
                } else {
                    "contains its delimiter; state a shape, as in {subject:email}"
                };
                coverage.not_covered.push(format!(
                    "Keys like {text} in namespace {namespace}: the rule cannot match this subject, which {why}."
                ));
                continue;
            };
            if pattern.literal_placeholder().is_none() {
                coverage.covered.push(format!("Keys that match {text} in namespace {namespace}."));
            }
            coverage.not_covered.extend(gaps_of_rule(text, namespace));
        }
    }
    coverage
}

/// What a deletion from these targets covers.
pub(crate) fn of_deletion(targets: &[Target], subject: &Subject) -> Coverage {
    let Coverage { mut covered, mut not_covered } = of_rules(targets, &subject.name);
    if covered.len() > RULES_NAMED_MAX {
        let more = covered.drain(RULES_NAMED_MAX..).count();
        covered.push(format!("Keys that match {more} other privacy rules."));
    }
    if not_covered.len() > RULES_NAMED_MAX {
        let more = not_covered.drain(RULES_NAMED_MAX..).count();
        not_covered.push(format!("Keys that other privacy rules miss in {more} such ways; a dry run lists them."));
    }
    let scope = subject.namespace.as_ref().map_or("all namespaces".to_owned(), |name| format!("namespace {name}"));
    covered.push(format!("The subject's sessions and tagged keys, in {scope}."));
    not_covered.extend(subject.namespace.as_ref().map(|name| format!("All namespaces other than {name}.")));
    let tagged = "What backups stored of a tagged key while it had no tag, or while a rule gave it to another subject.";
    not_covered.push(tagged.to_owned());
    Coverage { covered, not_covered }
}
