//! The copy of the workspace in which the core is broken. Only changed files are written, so that cargo rebuilds only their crates.

use crate::shell::{Outcome, root};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// What a mutant's build may read of the workspace.
const COPIED: &[&str] = &["Cargo.toml", "Cargo.lock", ".cargo", "crates", "fuzz", "tests", "xtask"];

/// The text of the edited files, by their path in the workspace.
pub type Edited<'a> = BTreeMap<&'a Path, String>;

/// Makes the copy equal to the workspace, except for the `edited` files. Returns its root.
pub fn update(edited: &Edited<'_>) -> Outcome<PathBuf> {
    let tree = root().join("target/mutants/tree");
    fs::create_dir_all(&tree).map_err(|e| format!("{}: {e}", tree.display()))?;
    for name in COPIED {
        mirror(&root(), &tree, Path::new(name), edited).map_err(|e| format!("copying {name}: {e}"))?;
    }
    Ok(tree)
}

/// Copies the file or directory `path` from the root `from` to the root `to`, and removes what `from` no longer has.
fn mirror(from: &Path, to: &Path, path: &Path, edited: &Edited<'_>) -> io::Result<()> {
    let (source, copy) = (from.join(path), to.join(path));
    if !source.is_dir() {
        let wanted = edited.get(path).map_or_else(|| fs::read(&source), |text| Ok(text.clone().into_bytes()))?;
        if !fs::read(&copy).is_ok_and(|held| held == wanted) {
            fs::write(&copy, wanted)?;
        }
        return fs::set_permissions(&copy, source.metadata()?.permissions());
    }
    fs::create_dir_all(&copy)?;
    for entry in fs::read_dir(&copy)? {
        let entry = entry?;
        match entry.path() {
            _ if source.join(entry.file_name()).exists() => {}
            stale if stale.is_dir() => fs::remove_dir_all(stale)?,
            stale => fs::remove_file(stale)?,
        }
    }
    fs::read_dir(&source)?.try_for_each(|entry| mirror(from, to, &path.join(entry?.file_name()), edited))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::SystemTime;

    #[test]
    fn only_changed_files_are_written_and_stale_ones_are_removed() {
        let scratch = tempfile::tempdir().unwrap();
        let (from, to) = (scratch.path().join("from"), scratch.path().join("to"));
        fs::create_dir_all(from.join("src")).unwrap();
        for name in ["src/same", "src/edited", "src/gone"] {
            fs::write(from.join(name), "old").unwrap();
        }
        mirror(&from, &to, Path::new("src"), &Edited::new()).unwrap();
        fs::File::open(to.join("src/same")).unwrap().set_modified(SystemTime::UNIX_EPOCH).unwrap();
        fs::remove_file(from.join("src/gone")).unwrap();
        mirror(&from, &to, Path::new("src"), &Edited::from([(Path::new("src/edited"), "new".into())])).unwrap();
        assert_eq!(to.join("src/same").metadata().unwrap().modified().unwrap(), SystemTime::UNIX_EPOCH);
        assert_eq!(fs::read_to_string(to.join("src/edited")).unwrap(), "new");
        assert!(!to.join("src/gone").exists());
    }
}
