//! Writes the table of the files under `assets`, so that a new file needs no line of Rust.

use std::fmt::Write as _;
use std::hash::{DefaultHasher, Hasher as _};
use std::path::{Path, PathBuf};
use std::{env, error::Error, fs, io};

/// Files with another extension, such as an editor's backups, are left out.
const CONTENT_TYPES: [(&str, &str); 4] = [
    ("html", "text/html; charset=utf-8"),
    ("css", "text/css; charset=utf-8"),
    ("js", "text/javascript; charset=utf-8"),
    ("svg", "image/svg+xml"),
];

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=assets");
    let mut files = Vec::new();
    list(Path::new("assets"), &mut files)?;
    files.sort();
    let mut table = String::from("&[\n");
    for file in files {
        let extension = file.extension().unwrap_or_default();
        let Some((_, content_type)) = CONTENT_TYPES.iter().find(|(known, _)| extension == *known) else { continue };
        let path = file.strip_prefix("assets")?.to_str().ok_or("the name of an asset is not UTF-8")?;
        let mut hasher = DefaultHasher::new();
        hasher.write(&fs::read(&file)?);
        let etag = format!("\"{:016x}\"", hasher.finish());
        let body = format!(r#"include_bytes!(concat!(env!("CARGO_MANIFEST_DIR"), "/assets/", {path:?}))"#);
        writeln!(table, "Asset {{ path: {path:?}, content_type: {content_type:?}, etag: {etag:?}, body: {body} }},")?;
    }
    Ok(fs::write(Path::new(&env::var("OUT_DIR")?).join("assets.rs"), table + "]")?)
}

fn list(folder: &Path, files: &mut Vec<PathBuf>) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            list(&path, files)?;
        } else {
            files.push(path);
        }
    }
    Ok(())
}
