//! Commands that are printed for pasting into a shell.

use std::ffi::OsStr;

/// One word of a POSIX shell, in quotes only if it needs them.
pub fn quote(word: impl AsRef<OsStr>) -> String {
    let word = word.as_ref().to_string_lossy();
    if !word.is_empty() && word.chars().all(|c| c.is_alphanumeric() || "-_./:@,+=".contains(c)) {
        word.into_owned()
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_quoted_only_where_needed() {
        assert_eq!(["./a/b.crt", "my data", "it's", ""].map(quote), ["./a/b.crt", "'my data'", r"'it'\''s'", "''"]);
    }
}
