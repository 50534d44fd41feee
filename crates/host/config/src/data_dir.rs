//! The setting `data_dir`: expansion of `~`, and whether the directory can be used.

use super::error::{ConfigErrors, Origin, Report};
use super::source::{self, Sources};
use super::typed::Typed;
use std::path::{Path, PathBuf};

/// Why a leading `~` has no expansion. Displayed as the end of a sentence that begins with the path.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HomeError {
    /// `~name`.
    #[error("begins with `~name`, which is not expanded")]
    OtherUser,
    /// System services often have no `HOME`.
    #[error("begins with `~`, but HOME is not set")]
    NoHome,
}

/// Replaces a leading `~` with `home`. A path that exists as it is written stays as it is, so that data in a directory
/// that is really called `~` are not left behind.
///
/// # Errors
/// When the path begins with `~` and cannot be expanded.
pub fn expand_home(path: &Path, home: Option<&Path>) -> Result<PathBuf, HomeError> {
    if !path.as_os_str().as_encoded_bytes().starts_with(b"~") || path.exists() {
        return Ok(path.to_owned());
    }
    let rest = path.strip_prefix("~").map_err(|_| HomeError::OtherUser)?;
    Ok(home.filter(|home| home.is_absolute()).ok_or(HomeError::NoHome)?.join(rest))
}

/// Replaces a leading `$CONFIG_DIR` in a configuration file with that file's folder.
pub(super) fn expand_config_dir(path: PathBuf, origin: &Origin) -> PathBuf {
    match (origin, path.strip_prefix("$CONFIG_DIR")) {
        (Origin::File(file, _), Ok(rest)) if !path.exists() => {
            file.with_file_name(".").join(rest).components().collect()
        }
        _ => path,
    }
}

/// The data directory of a configuration whose other settings need not suit this machine.
///
/// # Errors
/// A source or a value cannot be read.
pub fn data_dir_of(sources: &Sources) -> Result<PathBuf, ConfigErrors> {
    let mut report = Report::default();
    let path = Typed::new(&source::gather(sources, &mut report), &mut report).data_dir;
    report.finish().map(|_| path)
}

/// Whether a node has run in this directory: it creates its engine only as a member of a cluster.
pub(super) fn has_data(path: &Path) -> bool {
    path.join(super::ENGINE_DIRECTORY).is_dir()
}

/// The path is what was meant, and it or the nearest directory above it that exists can be written. Nothing is created.
pub(super) fn check(path: &Path, origin: &Origin, report: &mut Report) {
    let text = path.to_string_lossy();
    if text.starts_with('~') {
        let what = format!("`data_dir`: {text:?} exists below the working directory, so `~` is not expanded");
        report.warning(origin, what, "stop the node and move the directory to use the home directory instead");
    } else if text.split('/').any(|part| part.starts_with('$')) && !path.exists() {
        let what = format!("`data_dir`: {text:?} has a variable, which is not expanded");
        report.error(origin, what, "write the full path, or ~/ for the home directory");
    } else if text.trim() != text || text.starts_with(['"', '\'']) {
        let what = format!("`data_dir`: {text:?} has blanks or quotes around it, which become part of the name");
        report.error_unless_running(origin, what, "remove them");
    }
    let here = Path::new(".");
    let existing = path.ancestors().map(|p| if p.as_os_str().is_empty() { here } else { p }).find(|p| p.exists());
    let existing = existing.unwrap_or(here);
    if !existing.is_dir() {
        let what = format!("`data_dir`: {} is not a directory", existing.display());
        return report.error(origin, what, "give the path of a directory, or one that can be created");
    }
    let access = rustix::fs::Access::READ_OK | rustix::fs::Access::WRITE_OK | rustix::fs::Access::EXEC_OK;
    if let Err(error) = rustix::fs::access(existing, access) {
        let what = format!("`data_dir`: {} cannot be written: {error}", existing.display());
        report.error(origin, what, "make Polder's user its owner, or choose another directory");
    }
}
