//! Signatures with cosign.

use crate::package::at;
use crate::setup::conda;
use crate::shell::{Outcome, output};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

pub enum Signer {
    /// A key file. No service is contacted, so the signature is in no transparency log.
    Key(PathBuf),
    /// A certificate for the identity that the pipeline proves with OIDC.
    Keyless,
}

impl Signer {
    /// `None` if the flags ask for no signature.
    pub fn new(key: Option<&Path>, keyless: bool) -> Outcome<Option<Signer>> {
        let key = key.map(|path| path.canonicalize().map_err(at(path))).transpose()?;
        Ok(key.map(Signer::Key).or(keyless.then_some(Signer::Keyless)))
    }

    /// Writes a Sigstore bundle with the file's signature.
    pub fn sign_file(&self, file: &Path, bundle: &Path) -> Outcome {
        output(self.command("sign-blob")?.arg("--bundle").arg(bundle).arg(file)).map(drop)
    }

    /// `cosign sign` or `cosign sign-blob`, without its subject.
    pub fn command(&self, subcommand: &str) -> Outcome<Command> {
        let mut cosign = cosign()?;
        // It may ask for the key's password.
        cosign.args([subcommand, "--yes"]).stdin(Stdio::inherit());
        if let Signer::Key(path) = self {
            cosign.args(["--use-signing-config=false", "--tlog-upload=false", "--key"]).arg(path);
        }
        Ok(cosign)
    }
}

/// The pinned cosign.
pub fn cosign() -> Outcome<Command> {
    conda::COSIGN.install()?;
    Ok(Command::new(conda::COSIGN.program("cosign")))
}
