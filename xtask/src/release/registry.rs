//! Publishing the image and the chart to an OCI registry. Needs no container engine.

use super::signing::{Signer, cosign};
use super::{Architecture, Artifacts, chart, sha256};
use crate::package::{at, copy, require, write};
use crate::shell::{Outcome, command, execute, output};
use serde_json::{Value, json};
use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

const INDEX_TYPE: &str = "application/vnd.oci.image.index.v1+json";
/// The annotation that names an image within an OCI layout.
const NAME: &str = "org.opencontainers.image.ref.name";

pub struct Registry {
    /// `HOST` or `HOST/PATH`.
    prefix: String,
    plain_http: bool,
}

impl Registry {
    pub fn parse(text: &str, plain_http: bool) -> Outcome<Registry> {
        let prefix = text.trim_end_matches('/');
        let host = prefix.split('/').next().unwrap_or_default();
        // Tools take a first part without a dot or a port for an account at their default registry.
        let is_valid = (host.contains(['.', ':']) || host == "localhost")
            && host.starts_with(|c: char| c.is_ascii_alphanumeric())
            && !prefix.contains("//")
            && prefix.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || "./:_-".contains(c));
        if !is_valid {
            return Err(format!("--registry {text:?}: write HOST/PATH in lower case, such as registry.example/team"));
        }
        Ok(Registry { prefix: prefix.to_owned(), plain_http })
    }

    /// The image's repository.
    pub fn image(&self) -> String {
        format!("{}/polder", self.prefix)
    }

    /// Pushes both under the release's version, signs them by digest, and prints their references.
    pub fn push(&self, artifacts: &Artifacts, signer: &Signer) -> Outcome {
        artifacts.check_signed()?;
        require("skopeo", "skopeo")?;
        let scratch = artifacts.scratch()?;
        let (scratch, version) = (scratch.0.as_path(), &artifacts.version);
        let layout = scratch.join("layout");
        merge_images(artifacts, &layout)?;
        let login = self.log_in(scratch)?;
        // The three tools share Docker's file of credentials.
        let logged_in = |mut tool: Command| {
            if login {
                let file = scratch.join("config.json");
                tool.env("DOCKER_CONFIG", scratch).env("REGISTRY_AUTH_FILE", &file).env("HELM_REGISTRY_CONFIG", &file);
            }
            tool
        };
        let sign = |repository: &str, digest: &str| -> Outcome {
            let reference = format!("{repository}@{digest}");
            let mut cosign = logged_in(signer.command("sign")?);
            execute(cosign.args(self.plain_http.then_some("--allow-http-registry")).arg(reference))?;
            println!("{repository}:{version}@{digest}");
            Ok(())
        };

        let digest_file = scratch.join("digest");
        let mut skopeo = logged_in(command("skopeo", ["copy", "--quiet", "--all", "--digestfile"]));
        skopeo.arg(&digest_file).args(self.plain_http.then_some("--dest-tls-verify=false"));
        let target = format!("docker://{}:{version}", self.image());
        execute(skopeo.arg(format!("oci:{}:all", layout.display())).arg(target))?;
        sign(&self.image(), fs::read_to_string(&digest_file).map_err(at(&digest_file))?.trim())?;

        let mut helm = logged_in(chart::helm()?);
        helm.arg("push").arg(artifacts.folder.join(artifacts.chart())).arg(format!("oci://{}/charts", self.prefix));
        let done = helm.args(self.plain_http.then_some("--plain-http")).output().map_err(|e| format!("helm: {e}"))?;
        // Which stream has the digest depends on Helm's version.
        let said = String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned();
        let digest = said.lines().find_map(|line| line.strip_prefix("Digest: ")).filter(|_| done.status.success());
        sign(&format!("{}/charts/polder", self.prefix), digest.ok_or(format!("`helm push` failed: {said}"))?)
    }

    /// Writes `config.json` into the folder if the environment has credentials. Otherwise the user's own logins apply.
    fn log_in(&self, folder: &Path) -> Outcome<bool> {
        let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
        let (user, password) = match (variable("RELEASE_REGISTRY_USER"), variable("RELEASE_REGISTRY_PASSWORD")) {
            (Some(user), Some(password)) => (user, password),
            (None, None) => return Ok(false),
            _ => return Err("set both RELEASE_REGISTRY_USER and RELEASE_REGISTRY_PASSWORD, or neither".to_owned()),
        };
        execute(command("chmod", ["700"]).arg(folder))?;
        let (host, file) = (self.prefix.split('/').next().unwrap_or_default(), folder.join("password"));
        write(&file, password)?;
        let mut login = cosign()?;
        login.args(["login", host, "--password-stdin", "--username", &user]).env("DOCKER_CONFIG", folder);
        output(login.stdin(File::open(&file).map_err(at(&file))?))?;
        Ok(true)
    }
}

/// Makes an OCI layout in which the name `all` is an index of every architecture's image.
fn merge_images(artifacts: &Artifacts, layout: &Path) -> Outcome {
    let mut manifests = Vec::new();
    for &architecture in &artifacts.architectures {
        manifests.push(add_image(&artifacts.path(architecture, "image.tar"), architecture, layout)?);
    }
    let index = json!({ "schemaVersion": 2, "mediaType": INDEX_TYPE, "manifests": manifests }).to_string();
    let file = layout.join("index.json");
    write(&file, &index)?;
    let hash = sha256(&file)?;
    copy(&file, &layout.join("blobs/sha256").join(&hash))?;
    let digest = format!("sha256:{hash}");
    let entry =
        json!({ "mediaType": INDEX_TYPE, "digest": digest, "size": index.len(), "annotations": { NAME: "all" } });
    write(&file, json!({ "schemaVersion": 2, "manifests": [entry] }).to_string())
}

/// Copies an image into the layout, and returns its entry for an index.
fn add_image(archive: &Path, architecture: Architecture, layout: &Path) -> Outcome<Value> {
    let (source, name) = (format!("docker-archive:{}", archive.display()), architecture.short_name());
    let found = output(&mut command("skopeo", ["inspect", "--format", "{{.Architecture}}", &source]))?;
    if found.trim() != name {
        return Err(format!("{} is an image for {}, not for {name}", archive.display(), found.trim()));
    }
    execute(&mut command("skopeo", ["copy", "--quiet", &source, &format!("oci:{}:{name}", layout.display())]))?;
    let file = layout.join("index.json");
    let index = fs::read_to_string(&file).map_err(at(&file))?;
    let index: Value = serde_json::from_str(&index).map_err(|error| format!("{}: {error}", file.display()))?;
    let entry = index["manifests"].as_array().into_iter().flatten().find(|entry| entry["annotations"][NAME] == name);
    let entry = entry.ok_or_else(|| format!("{} lacks the image for {name}", file.display()))?;
    Ok(json!({
        "mediaType": entry["mediaType"],
        "digest": entry["digest"],
        "size": entry["size"],
        "platform": { "os": "linux", "architecture": name },
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_registry_needs_a_host() {
        let image = |text| Registry::parse(text, false).map(|registry| registry.image());
        assert_eq!(image("registry.example/team/").as_deref(), Ok("registry.example/team/polder"));
        assert_eq!(image("127.0.0.1:5000").as_deref(), Ok("127.0.0.1:5000/polder"));
        for wrong in ["team", "https://registry.example", "registry.example/Team", "-x.example", "a.example/b c"] {
            assert!(image(wrong).is_err(), "{wrong}");
        }
    }
}
