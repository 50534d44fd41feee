//! `cargo xtask release`: the steps from a checkout to a published release. The release workflow only calls them.
//!
//! ```text
//!   on each architecture       once, on all their files
//!   packages ─▶ image    ─▶    chart ─▶ sign ─▶ push ─▶ announce
//! ```
//!
//! Invariants: the steps share nothing but the files in one folder; only what `SHA256SUMS` lists is published; no step
//! runs unless all versions agree.

mod chart;
mod registry;
mod sbom;
mod signing;
mod versions;

use crate::image;
use crate::package::{self, at, require};
use crate::portability::check_glibc;
use crate::setup::target;
use crate::shell::{Outcome, command, execute, output};
use clap::{Args, ValueEnum};
use signing::Signer;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

const CHECKSUMS: &str = "SHA256SUMS";
const SIGNATURE: &str = "SHA256SUMS.sigstore.json";

#[derive(Args)]
pub struct Options {
    /// The steps to run
    #[arg(value_name = "STEP", default_values = ["packages", "image", "chart", "sign"])]
    steps: Vec<Step>,
    /// The release's tag, such as v1.2.3; it must agree with Cargo.toml, the chart and the changelog
    #[arg(long)]
    tag: Option<String>,
    /// Release this program and build nothing
    #[arg(long, value_name = "PATH")]
    binary: Option<PathBuf>,
    /// The image that provides the C library [default: the Dockerfile's]
    #[arg(long, value_name = "IMAGE")]
    base: Option<String>,
    /// The folder of the artifacts [default: target/artifacts]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// The architectures whose files are signed and published [default: this machine's]
    #[arg(long, value_name = "NAME,…", value_delimiter = ',', env = "RELEASE_ARCHITECTURES")]
    architectures: Vec<Architecture>,
    /// Sign with this key of `cosign generate-key-pair`, offline; its password is in COSIGN_PASSWORD
    #[arg(long, value_name = "PATH")]
    key: Option<PathBuf>,
    /// Sign with the pipeline's identity, through Sigstore's public CA and transparency log
    #[arg(long, conflicts_with = "key")]
    keyless: bool,
    /// Where the image and the chart go; the packaged chart then uses that image
    #[arg(long, value_name = "HOST/PATH", env = "RELEASE_REGISTRY")]
    registry: Option<String>,
    /// Reach the registry without TLS
    #[arg(long)]
    plain_http: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
enum Step {
    /// Only compare the versions, as every step does first
    Check,
    /// The tarball, the Debian package and the SBOM
    Packages,
    /// The image archive, from the tarball's program
    Image,
    /// The packaged Helm chart
    Chart,
    /// SHA256SUMS, and with --key or --keyless its signature
    Sign,
    /// One image for all architectures and the chart to the registry, both signed
    Push,
    /// The GitHub release, with the files and the changelog's section
    Announce,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
enum Architecture {
    #[value(name = "x86_64", alias = "amd64")]
    X86_64,
    #[value(alias = "arm64")]
    Aarch64,
}

impl Architecture {
    fn of_this_machine() -> Outcome<Architecture> {
        let name = std::env::consts::ARCH;
        Architecture::from_str(name, false).map_err(|_| format!("there are no releases for {name}"))
    }

    /// As Rust and `uname` have it.
    fn name(self) -> &'static str {
        match self {
            Architecture::X86_64 => "x86_64",
            Architecture::Aarch64 => "aarch64",
        }
    }

    /// As Debian and image registries have it.
    fn short_name(self) -> &'static str {
        match self {
            Architecture::X86_64 => "amd64",
            Architecture::Aarch64 => "arm64",
        }
    }
}

/// The files of one release.
struct Artifacts {
    folder: PathBuf,
    version: String,
    architectures: Vec<Architecture>,
}

impl Artifacts {
    fn name(&self, architecture: Architecture, extension: &str) -> String {
        format!("polder-{}-{}-linux.{extension}", self.version, architecture.name())
    }

    fn path(&self, architecture: Architecture, extension: &str) -> PathBuf {
        self.folder.join(self.name(architecture, extension))
    }

    fn chart(&self) -> String {
        format!("polder-{}.tgz", self.version)
    }

    /// The names of all files but the checksums and their signature.
    fn names(&self) -> Vec<String> {
        let mut names = vec![self.chart()];
        for &architecture in &self.architectures {
            names.extend(["tar.gz", "image.tar", "cdx.json"].map(|extension| self.name(architecture, extension)));
            names.push(package::debian_file_name(&self.version, architecture.short_name()));
        }
        names.sort();
        names
    }

    /// What `SHA256SUMS` has to hold.
    fn checksums(&self) -> Outcome<String> {
        let names = self.names();
        let missing: Vec<&str> = names.iter().map(String::as_str).filter(|n| !self.folder.join(n).is_file()).collect();
        if !missing.is_empty() {
            return Err(format!("{} lacks {}", self.folder.display(), missing.join(", ")));
        }
        output(command("sha256sum", &names).current_dir(&self.folder))
    }

    /// Fails unless the files are those that the step `sign` saw.
    fn check_signed(&self) -> Outcome {
        if !self.folder.join(SIGNATURE).is_file() {
            return Err("the artifacts are not signed; run the step `sign` with --key or --keyless".to_owned());
        }
        if fs::read_to_string(self.folder.join(CHECKSUMS)).ok() != Some(self.checksums()?) {
            return Err(format!("the artifacts differ from {CHECKSUMS}; nothing was published"));
        }
        Ok(())
    }

    /// Removes checksums that a changed file has outdated.
    fn remove_checksums(&self) -> Outcome {
        let files = [CHECKSUMS, SIGNATURE].map(|name| self.folder.join(name));
        files.iter().filter(|path| path.exists()).try_for_each(|path| fs::remove_file(path).map_err(at(path)))
    }

    fn scratch(&self) -> Outcome<package::Stage> {
        package::Stage::create(self.folder.join(format!(".release-{}", std::process::id())))
    }
}

/// Runs the chosen steps in their order.
pub fn run(options: &Options) -> Outcome {
    let versions::Checked { version, notes } = versions::check(options.tag.as_deref())?;
    let signer = Signer::new(options.key.as_deref(), options.keyless)?;
    // A pipeline passes an unset variable as an empty one.
    let registry = options.registry.as_deref().filter(|text| !text.is_empty());
    let registry = registry.map(|text| registry::Registry::parse(text, options.plain_http)).transpose()?;
    let has = |step| options.steps.contains(&step);
    let push = match (&registry, &signer) {
        _ if !has(Step::Push) => None,
        (Some(registry), Some(signer)) => Some((registry, signer)),
        _ => return Err("the step `push` needs --registry, and --key or --keyless".to_owned()),
    };
    if has(Step::Announce) && options.tag.is_none() {
        return Err("the step `announce` needs --tag".to_owned());
    }
    if options.steps == [Step::Check] {
        println!("the versions agree: {version}");
        return Ok(());
    }

    if has(Step::Image) {
        image::require_engine()?;
    }
    let artifacts = open(options, version)?;
    if has(Step::Packages) {
        packages(&artifacts, options)?;
    }
    if has(Step::Image) {
        image(&artifacts, options.base.as_deref())?;
    }
    if has(Step::Chart) {
        chart::package(&artifacts, registry.as_ref())?;
    }
    if has(Step::Sign) {
        sign(&artifacts, signer.as_ref())?;
    }
    if let Some((registry, signer)) = push {
        registry.push(&artifacts, signer)?;
    }
    if has(Step::Announce) {
        artifacts.check_signed()?;
        require("gh", "gh")?;
        execute(&mut announcement(&artifacts, &notes))?;
    }
    Ok(())
}

fn open(options: &Options, version: String) -> Outcome<Artifacts> {
    let folder = options.out.clone().unwrap_or_else(|| target().join("artifacts"));
    let folder = fs::create_dir_all(&folder).and_then(|()| fs::canonicalize(&folder)).map_err(at(&folder))?;
    let mut architectures = options.architectures.clone();
    if architectures.is_empty() {
        architectures.push(Architecture::of_this_machine()?);
    }
    architectures.sort();
    architectures.dedup();
    Ok(Artifacts { folder, version, architectures })
}

fn packages(artifacts: &Artifacts, options: &Options) -> Outcome {
    let binary = match &options.binary {
        Some(path) => fs::canonicalize(path).map_err(at(path))?,
        None => package::build("dist")?,
    };
    let version = package::version_of(&binary)?;
    if version != artifacts.version {
        return Err(format!("{} has version {version}, and Cargo.toml {}", binary.display(), artifacts.version));
    }
    if options.tag.is_some() {
        check_glibc(&binary)?;
    }
    package::run(&package::Options::of_binary(&binary, &artifacts.folder))?;
    artifacts.remove_checksums()?;
    let path = artifacts.path(Architecture::of_this_machine()?, "cdx.json");
    package::write(&path, format!("{:#}\n", sbom::describe(&binary)?))?;
    println!("{}", path.display());
    Ok(())
}

fn image(artifacts: &Artifacts, base: Option<&str>) -> Outcome {
    let architecture = Architecture::of_this_machine()?;
    let tarball = artifacts.path(architecture, "tar.gz");
    if !tarball.is_file() {
        return Err(format!("{} is missing; run the step `packages` first", tarball.display()));
    }
    artifacts.remove_checksums()?;
    let archive = artifacts.path(architecture, "image.tar");
    let scratch = artifacts.scratch()?;
    execute(command("tar", ["--extract", "--strip-components=1", "--file"]).arg(&tarball).current_dir(&scratch.0))?;
    let (binary, base) = (Some(scratch.0.join("bin/polder")), base.map(str::to_owned));
    image::run(&image::Options { binary, base, save: Some(archive.clone()), ..Default::default() })?;
    println!("{}", archive.display());
    Ok(())
}

fn sign(artifacts: &Artifacts, signer: Option<&Signer>) -> Outcome {
    artifacts.remove_checksums()?;
    let (checksums, signature) = (artifacts.folder.join(CHECKSUMS), artifacts.folder.join(SIGNATURE));
    package::write(&checksums, artifacts.checksums()?)?;
    println!("{}", checksums.display());
    match signer {
        Some(signer) => signer.sign_file(&checksums, &signature).map(|()| println!("{}", signature.display())),
        None => {
            eprintln!("The checksums are not signed: that takes --key or --keyless.");
            Ok(())
        }
    }
}

fn announcement(artifacts: &Artifacts, notes: &str) -> Command {
    let version = &artifacts.version;
    let mut gh = command("gh", ["release", "create", &format!("v{version}"), "--verify-tag"]);
    gh.arg(format!("--title=Polder {version}")).arg(format!("--notes={notes}"));
    gh.args(version.contains('-').then_some("--prerelease"));
    let names = artifacts.names().into_iter().chain([CHECKSUMS, SIGNATURE].map(str::to_owned));
    gh.args(names.map(|name| artifacts.folder.join(name)));
    gh
}

/// A file's SHA-256 in hexadecimal.
fn sha256(file: &Path) -> Outcome<String> {
    let printed = output(Command::new("sha256sum").stdin(fs::File::open(file).map_err(at(file))?))?;
    Ok(printed.split(' ').next().unwrap_or_default().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_release_candidate_is_announced_as_such_with_all_its_files() {
        let words = |version: &str| -> Vec<String> {
            let architectures = vec![Architecture::X86_64, Architecture::Aarch64];
            let artifacts = Artifacts { folder: "/out".into(), version: version.to_owned(), architectures };
            announcement(&artifacts, "- new").get_args().map(|word| word.to_string_lossy().into_owned()).collect()
        };
        let candidate = words("1.0.0-rc.1");
        assert_eq!(candidate[..3], ["release", "create", "v1.0.0-rc.1"]);
        assert_eq!(candidate.iter().filter(|word| word.starts_with("/out/")).count(), 2 * 4 + 3);
        let prerelease = "--prerelease".to_owned();
        assert!(candidate.contains(&prerelease) && !words("1.0.0").contains(&prerelease));
    }
}
