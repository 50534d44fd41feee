//! Recognises misspelt names.

/// Whether `word` is `name`, or probably a misspelling of it.
pub fn resembles(word: &str, name: &str) -> bool {
    distance(word, name) <= allowed_distance(name)
}

/// How many typing errors a word of this length may have and still be recognised.
pub fn allowed_distance(word: &str) -> usize {
    1 + word.len() / 4
}

/// Levenshtein distance over bytes, ignoring case; the inputs are short keys.
pub fn distance(a: &str, b: &str) -> usize {
    let mut row: Vec<usize> = (0..=b.len()).collect();
    for (i, x) in a.bytes().enumerate() {
        let mut diagonal = row[0];
        row[0] = i + 1;
        for (j, y) in b.bytes().enumerate() {
            let replaced = diagonal + usize::from(!x.eq_ignore_ascii_case(&y));
            diagonal = row[j + 1];
            row[j + 1] = replaced.min(row[j] + 1).min(diagonal + 1);
        }
    }
    row[b.len()]
}
