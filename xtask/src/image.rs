//! `cargo xtask image`: the container image for this machine's architecture.
//!
//! The program is compiled outside of Docker, or given. It reaches deploy/docker/Dockerfile in the folder `prebuilt` of a small
//! build context, which makes the Dockerfile skip its own compilation.

use crate::package::{self, Stage, at, copy, licenses, write};
use crate::setup::target;
use crate::shell::{Outcome, command, execute, root};
use clap::Args;
use std::fs;
use std::path::{Path, PathBuf};

/// The default of `ARG BASE` in the Dockerfile.
const BASE: &str = "debian:bookworm-slim";

#[derive(Args, Default)]
pub struct Options {
    /// Take this program and compile nothing [default: build the profile `dist`]
    #[arg(long, value_name = "PATH")]
    pub binary: Option<PathBuf>,
    /// The image's name [default: polder:VERSION]
    #[arg(long, value_name = "TAG")]
    pub tag: Option<String>,
    /// The Debian image that supplies glibc and the public CAs [default: debian:bookworm-slim]
    #[arg(long, value_name = "IMAGE")]
    pub base: Option<String>,
    /// Also write the image to this file, for `docker load`
    #[arg(long, value_name = "FILE")]
    pub save: Option<PathBuf>,
}

/// Builds the image with the engine that `docker` uses, and returns its tag.
pub fn run(options: &Options) -> Outcome<String> {
    require_engine()?;
    let binary = match &options.binary {
        Some(path) => fs::canonicalize(path).map_err(at(path))?,
        None => package::build("dist")?,
    };
    let version = package::version_of(&binary)?;
    let tag = options.tag.clone().unwrap_or_else(|| format!("polder:{version}"));
    fs::create_dir_all(target()).map_err(at(&target()))?;
    let context = Stage::create(target().join(format!(".image-{}", std::process::id())))?;
    fill_context(&context.0, &binary)?;

    let base = options.base.as_deref().unwrap_or(BASE);
    let mut build = command("docker", ["build", "--tag", &tag]);
    build.args(["--build-arg", &format!("BASE={base}"), "--build-arg", &format!("BUILDER={base}")]);
    build.args(["--label", &format!("org.opencontainers.image.version={version}")]);
    if let Some(commit) = package::last_commit("%H") {
        build.args(["--label", &format!("org.opencontainers.image.revision={commit}")]);
    }
    // Standard output is for the result.
    execute(build.arg(&context.0).stdout(std::io::stderr()))?;
    if let Some(file) = &options.save {
        let file = std::path::absolute(file).map_err(at(file))?;
        execute(command("docker", ["save", &tag, "--output"]).arg(file))?;
    }
    Ok(tag)
}

/// Fails before a build of many minutes would.
pub fn require_engine() -> Outcome {
    package::require("docker", "docker.io")?;
    let asked = command("docker", ["version"]).output().map_err(|error| format!("docker: {error}"))?;
    if asked.status.success() {
        return Ok(());
    }
    Err(format!("no Docker engine answers: {}", String::from_utf8_lossy(&asked.stderr).trim()))
}

fn fill_context(context: &Path, binary: &Path) -> Outcome {
    let documents = context.join("prebuilt/share/doc/polder");
    copy(&root().join("deploy/docker/Dockerfile"), &context.join("Dockerfile"))?;
    copy(binary, &context.join("prebuilt/bin/polder"))?;
    copy(&root().join("LICENSE"), &documents.join("LICENSE"))?;
    write(&documents.join("THIRD-PARTY-LICENSES"), licenses::third_party()?)
}
