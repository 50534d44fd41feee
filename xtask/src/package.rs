//! `cargo xtask package`: a tarball and a Debian package for this machine's architecture.
//!
//! Both hold the program, the files of `deploy/`, and the man pages and completions that the program itself generates.
//! Neither needs root. Owners, modes and times are fixed, so one program and one commit always give the same bytes.

pub mod licenses;

use crate::setup::target;
use crate::shell::{Outcome, cargo, command, execute, is_installed, output, root};
use clap::{Args, ValueEnum};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Used unless `DEBFULLNAME` and `DEBEMAIL` name the person who packages.
const MAINTAINER: (&str, &str) = ("The Polder developers", "polder@packages.invalid");

#[derive(Args)]
pub struct Options {
    /// The Cargo profile to build with
    #[arg(long, value_name = "NAME", default_value = "dist")]
    profile: String,
    /// Package this program and build nothing
    #[arg(long, value_name = "PATH", conflicts_with = "profile")]
    binary: Option<PathBuf>,
    /// The packages to make
    #[arg(long, value_delimiter = ',', default_value = "tar,deb")]
    format: Vec<Format>,
    /// Where the packages go [default: target/packages]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
}

#[derive(Clone, Copy, ValueEnum)]
enum Format {
    /// A tarball to unpack anywhere, or into /usr/local
    Tar,
    /// A Debian package
    Deb,
}

impl Format {
    /// The programs that it takes, each with its Debian package.
    fn tools(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Format::Tar => &[("tar", "tar"), ("gzip", "gzip")],
            Format::Deb => &[("dpkg-deb", "dpkg"), ("dpkg-shlibdeps", "dpkg-dev"), ("gzip", "gzip")],
        }
    }
}

/// What is packaged.
struct Release {
    binary: PathBuf,
    version: String,
    /// The time of every packaged file, in seconds since 1970.
    timestamp: String,
}

impl Options {
    /// Both packages of a program that is already built.
    pub fn of_binary(binary: &Path, out: &Path) -> Options {
        let format = Format::value_variants().to_vec();
        Options { profile: String::new(), binary: Some(binary.to_owned()), format, out: Some(out.to_owned()) }
    }
}

/// Builds the packages and `SHA256SUMS`, and prints their paths.
pub fn run(options: &Options) -> Outcome {
    options.format.iter().flat_map(|format| format.tools()).try_for_each(|(tool, package)| require(tool, package))?;
    let binary = match &options.binary {
        Some(path) => fs::canonicalize(path).map_err(at(path))?,
        None => build(&options.profile)?,
    };
    let release = Release { version: version_of(&binary)?, binary, timestamp: timestamp() };
    let out = options.out.clone().unwrap_or_else(|| target().join("packages"));
    let out = fs::create_dir_all(&out).and_then(|()| fs::canonicalize(&out)).map_err(at(&out))?;

    let mut names = Vec::new();
    for format in &options.format {
        let stage = Stage::create(out.join(format!(".stage-{}", std::process::id())))?;
        names.push(match format {
            Format::Tar => tarball(&release, &stage.0, &out)?,
            Format::Deb => debian_package(&release, &stage.0, &out)?,
        });
    }
    write(&out.join("SHA256SUMS"), output(command("sha256sum", &names).current_dir(&out))?)?;
    names.iter().for_each(|name| println!("{}", out.join(name).display()));
    Ok(())
}

pub fn require(tool: &str, package: &str) -> Outcome {
    if is_installed(tool) {
        return Ok(());
    }
    Err(format!("{tool} is missing; install it with: sudo apt-get install {package}"))
}

/// Builds the program and returns its path.
pub fn build(profile: &str) -> Outcome<PathBuf> {
    built_binary(&mut build_command(profile))
}

/// The command that builds the program, for [`built_binary`].
pub fn build_command(profile: &str) -> Command {
    let mut build = cargo("build --locked --package polder --message-format json-render-diagnostics");
    if let Some(commit) = last_commit("%h") {
        build.env("POLDER_GIT_HASH", commit);
    }
    build.args(["--profile", profile]);
    build
}

/// Runs a [`build_command`] and returns the program's path.
pub fn built_binary(build: &mut Command) -> Outcome<PathBuf> {
    let messages = output(build)?;
    let mut messages = messages.lines().filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok());
    let executable = messages.find_map(|message| message["executable"].as_str().map(PathBuf::from));
    executable.ok_or_else(|| "cargo built no executable".to_owned())
}

pub fn version_of(binary: &Path) -> Outcome<String> {
    let printed = output(Command::new(binary).arg("--version"))?;
    match printed.split_whitespace().collect::<Vec<_>>()[..] {
        ["polder", version, ..] => Ok(version.to_owned()),
        _ => Err(format!("{} is not polder: --version printed {printed:?}", binary.display())),
    }
}

/// `SOURCE_DATE_EPOCH`, else the time of the last commit, else the present.
fn timestamp() -> String {
    let now = || std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs().to_string();
    std::env::var("SOURCE_DATE_EPOCH").ok().or_else(|| last_commit("%ct")).unwrap_or_else(now)
}

/// A field of `git log --format`; `None` outside a Git checkout.
pub fn last_commit(field: &str) -> Option<String> {
    let done = command("git", ["log", "-1", &format!("--format={field}")]).output().ok()?;
    done.status.success().then(|| String::from_utf8_lossy(&done.stdout).trim().to_owned())
}

/// Makes the tarball and returns its file name.
fn tarball(release: &Release, stage: &Path, out: &Path) -> Outcome<String> {
    let folder = format!("polder-{}-{}-{}", release.version, std::env::consts::ARCH, std::env::consts::OS);
    let prefix = stage.join(&folder);
    install(release, &prefix, "/usr/local", "site-functions")?;
    copy(&root().join("deploy/polder.toml"), &prefix.join("share/doc/polder/polder.toml"))?;
    copy(&root().join("LICENSE"), &prefix.join("share/doc/polder/LICENSE"))?;
    normalize_modes(stage)?;

    let name = format!("{folder}.tar.gz");
    let mut tar = command("tar", ["--create", "--gzip", "--sort=name", "--owner=0", "--group=0", "--numeric-owner"]);
    tar.arg(format!("--mtime=@{}", release.timestamp)).arg("--file").arg(out.join(&name)).arg(folder);
    execute(tar.current_dir(stage))?;
    Ok(name)
}

/// Makes the Debian package and returns its file name.
fn debian_package(release: &Release, stage: &Path, out: &Path) -> Outcome<String> {
    let tree = stage.join("debian/polder");
    let (usr, control) = (tree.join("usr"), tree.join("DEBIAN"));
    let (version, maintainer) = (debian_version(&release.version), maintainer());
    let in_tree = |program: &str, words: &[&str]| output(command(program, words).current_dir(&tree));

    install(release, &usr, "/usr", "vendor-completions")?;
    copy(&root().join("deploy/polder.toml"), &tree.join("etc/polder/polder.toml"))?;
    copy(&root().join("deploy/debian/copyright"), &usr.join("share/doc/polder/copyright"))?;
    let date = in_tree("date", &["--utc", "--rfc-email", &format!("--date=@{}", release.timestamp)])?;
    let changelog =
        format!("polder ({version}) stable; urgency=medium\n\n  * Polder {version}.\n\n -- {maintainer}  {date}");
    write(&usr.join("share/doc/polder/changelog"), changelog)?;
    in_tree("gzip", &["--best", "--no-name", "--recursive", "usr/share/man", "usr/share/doc/polder/changelog"])?;

    let files = in_tree("find", &["usr", "-type", "f"])?;
    let mut files: Vec<&str> = files.lines().collect();
    files.sort_unstable();
    write(&control.join("md5sums"), in_tree("md5sum", &files)?)?;
    write(&control.join("conffiles"), "/etc/polder/polder.toml\n")?;
    for script in ["postinst", "prerm", "postrm"] {
        copy(&root().join("deploy/debian").join(script), &control.join(script))?;
    }
    let sizes = files.iter().map(|file| fs::metadata(tree.join(file)).map_or(0, |about| about.len().div_ceil(1024)));
    let architecture = in_tree("dpkg", &["--print-architecture"])?.trim().to_owned();
    let fields = read("deploy/debian/control")?
        .replace("@VERSION@", &version)
        .replace("@ARCHITECTURE@", &architecture)
        .replace("@MAINTAINER@", &maintainer)
        .replace("@INSTALLED_KIB@", &sizes.sum::<u64>().to_string())
        .replace("@LIBRARIES@", &library_dependencies(stage, &usr.join("bin/polder"))?);
    write(&control.join("control"), fields)?;
    normalize_modes(&tree)?;

    let name = debian_file_name(&release.version, &architecture);
    let mut dpkg = command("dpkg-deb", ["--root-owner-group", "-Zxz", "--build"]);
    output(dpkg.arg(&tree).arg(out.join(&name)).env("SOURCE_DATE_EPOCH", &release.timestamp))?;
    Ok(name)
}

/// The files of `deploy/` for Prometheus and Grafana.
const MONITORING_FILES: [&str; 5] = [
    "prometheus/prometheus.yml",
    "prometheus/alerts.yml",
    "grafana/overview.json",
    "grafana/replication.json",
    "grafana/namespaces.json",
];

/// Puts what both packages hold into `prefix`, which the target machine has at `installed_at`. zsh looks for completions
/// in a different folder under each prefix.
fn install(release: &Release, prefix: &Path, installed_at: &str, zsh_folder: &str) -> Outcome {
    copy(&release.binary, &prefix.join("bin/polder"))?;
    let unit = read("deploy/systemd/polder.service")?.replace("=/usr/bin/", &format!("={installed_at}/bin/"));
    write(&prefix.join("lib/systemd/system/polder.service"), unit)?;
    copy(&root().join("docs/start/install.md"), &prefix.join("share/doc/polder/install.md"))?;
    copy(&root().join("CHANGELOG.md"), &prefix.join("share/doc/polder/CHANGELOG.md"))?;
    write(&prefix.join("share/doc/polder/THIRD-PARTY-LICENSES"), licenses::third_party()?)?;
    for file in MONITORING_FILES {
        copy(&root().join("deploy").join(file), &prefix.join("share/polder").join(file))?;
    }
    execute(Command::new(&release.binary).arg("man").arg(prefix.join("share/man/man1")))?;
    for (shell, path) in [
        ("bash", "share/bash-completion/completions/polder"),
        ("fish", "share/fish/vendor_completions.d/polder.fish"),
        ("zsh", &format!("share/zsh/{zsh_folder}/_polder")),
    ] {
        write(&prefix.join(path), output(Command::new(&release.binary).args(["completions", shell]))?)?;
    }
    Ok(())
}

/// The packages of the shared libraries that the program links, with the least versions that have its symbols.
fn library_dependencies(stage: &Path, binary: &Path) -> Outcome<String> {
    // dpkg-shlibdeps only runs in a source package.
    write(&stage.join("debian/control"), "Source: polder\n\nPackage: polder\nArchitecture: any\n")?;
    let printed = output(command("dpkg-shlibdeps", ["-O"]).arg(binary).current_dir(stage))?;
    Ok(printed.trim().trim_start_matches("shlibs:Depends=").to_owned())
}

/// The name has no `~`, which GitHub would replace in a release's files.
pub fn debian_file_name(version: &str, architecture: &str) -> String {
    format!("polder_{version}_{architecture}.deb")
}

/// A pre-release sorts before its release: SemVer writes that with `-`, Debian with `~`.
fn debian_version(version: &str) -> String {
    version.replace('-', "~")
}

fn maintainer() -> String {
    let variable = |name: &str, default: &str| std::env::var(name).unwrap_or_else(|_| default.to_owned());
    format!("{} <{}>", variable("DEBFULLNAME", MAINTAINER.0), variable("DEBEMAIL", MAINTAINER.1))
}

/// 0755 for folders and programs and 0644 for other files, whatever the umask.
fn normalize_modes(tree: &Path) -> Outcome {
    execute(command("chmod", ["-R", "u=rwX,go=rX,a-s"]).arg(tree))
}

/// The folder in which a package is assembled; removed when dropped.
pub struct Stage(pub PathBuf);

impl Stage {
    pub fn create(path: PathBuf) -> Outcome<Stage> {
        fs::create_dir(&path).map_err(at(&path))?;
        Ok(Stage(path))
    }
}

impl Drop for Stage {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

pub fn read(path: &str) -> Outcome<String> {
    let path = root().join(path);
    fs::read_to_string(&path).map_err(at(&path))
}

pub fn write(path: &Path, contents: impl AsRef<[u8]>) -> Outcome {
    create_parent(path)?;
    fs::write(path, contents).map_err(at(path))
}

pub fn copy(from: &Path, to: &Path) -> Outcome {
    create_parent(to)?;
    fs::copy(from, to).map(drop).map_err(|error| format!("copying {} to {}: {error}", from.display(), to.display()))
}

fn create_parent(path: &Path) -> Outcome {
    path.parent().map_or(Ok(()), fs::create_dir_all).map_err(at(path))
}

pub fn at(path: &Path) -> impl Fn(std::io::Error) -> String {
    move |error| format!("{}: {error}", path.display())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_tool_is_named_with_its_install_command() {
        let why = require("no-such-packaging-tool", "dpkg-dev").expect_err("the tool does not exist");
        assert_eq!(why, "no-such-packaging-tool is missing; install it with: sudo apt-get install dpkg-dev");
    }

    #[test]
    fn a_prerelease_gets_a_tilde() {
        assert_eq!(["1.2.0", "1.2.0-rc.1"].map(debian_version), ["1.2.0", "1.2.0~rc.1"]);
    }
}
