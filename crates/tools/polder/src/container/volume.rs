//! The folder that a container keeps.
//!
//! ```text
//!   data/               the node's data directory
//!   certs/              node.crt, node.key; ca.crt, ca.key, crl.pem (*)
//!   password            root's (*)
//!   default-password    the one that the user `default` was last given
//!   setup.lock          locked until that user has it
//!   .config/polder/     the profile of commands in the container, whose HOME is the volume
//! ```
//!
//! (*) In a cluster, these are in the same places of a folder that all nodes read.

use crate::admin::Failure;
use crate::cli::VolumeArgs;
use rustix::fs::{Access, access};
use rustix::process::{getegid, geteuid};
use std::fs::{self, File, TryLockError};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

const SETUP_LOCK: &str = "setup.lock";

/// The paths within a container's volume.
#[derive(Clone, Debug)]
pub struct Volume {
    root: PathBuf,
    shared: Option<PathBuf>,
}

impl Volume {
    pub fn new(args: &VolumeArgs) -> Volume {
        Volume { root: args.volume.clone(), shared: args.secrets.clone() }
    }

    /// The folder of the secrets as the volume of the command that creates them.
    pub fn for_preparing(self) -> Volume {
        Volume { root: self.shared.unwrap_or(self.root), shared: None }
    }

    /// Whether the CA and the password belong to a cluster, so that this node must not create them.
    pub fn shares_secrets(&self) -> bool {
        self.shared.is_some()
    }

    pub fn root(&self) -> &Path {
        &self.root
    }

    pub fn data(&self) -> PathBuf {
        self.root.join("data")
    }

    pub fn certs(&self) -> PathBuf {
        self.root.join("certs")
    }

    /// The folder with the CA's files.
    pub fn ca(&self) -> PathBuf {
        self.secrets().join("certs")
    }

    pub fn password(&self) -> PathBuf {
        self.secrets().join("password")
    }

    pub fn default_password(&self) -> PathBuf {
        self.root.join("default-password")
    }

    pub fn profiles(&self) -> PathBuf {
        self.root.join(".config/polder")
    }

    fn secrets(&self) -> &Path {
        self.shared.as_ref().unwrap_or(&self.root)
    }

    /// Whether a secret has to be created. Fails if it is missing from a shared folder.
    pub fn lacks(&self, secret: &Path) -> Result<bool, Failure> {
        match secret.try_exists() {
            Ok(false) if self.shares_secrets() => Err(Failure::usage(format!(
                "there is no {}\n    run `polder container prepare` on the volume that POLDER_SECRETS names first",
                secret.display()
            ))),
            Ok(exists) => Ok(!exists),
            Err(error) => Err(Failure::usage(format!("{}: {error}", secret.display()))),
        }
    }

    /// Checks that the volume can be written, and keeps other containers out of it until the result is dropped.
    pub fn claim(&self) -> Result<File, Failure> {
        let unusable = |error: std::io::Error| Failure::usage(format!("the volume {}: {error}", self.root.display()));
        server::create_private_dir(&self.root).map_err(unusable)?;
        let entries = fs::read_dir(&self.root).into_iter().flatten().flatten().map(|entry| entry.path());
        let own = entries.filter(|path| [self.data(), self.certs()].contains(path));
        std::iter::once(self.root.clone()).chain(own).try_for_each(|folder| check_writable(&folder))?;
        let folder = File::open(&self.root).map_err(unusable)?;
        match folder.try_lock() {
            Err(TryLockError::WouldBlock) => Err(Failure::failed(format!(
                "another container uses the volume {}\n    stop it, or give each node its own volume",
                self.root.display()
            ))),
            // Some network file systems lock no folders. The node still locks its data directory.
            Ok(()) | Err(TryLockError::Error(_)) => Ok(folder),
        }
    }

    /// Makes [`is_setting_up`] true until the result is dropped or the process ends.
    pub fn begin_setup(&self) -> Result<File, Failure> {
        let path = self.root.join(SETUP_LOCK);
        let locked = File::create(&path).and_then(|file| file.lock().map(|()| file));
        locked.map_err(|error| Failure::failed(format!("{}: {error}", path.display())))
    }
}

/// Whether the node of a volume has yet to give the default user its password.
pub fn is_setting_up(volume: &Path) -> bool {
    File::open(volume.join(SETUP_LOCK))
        .is_ok_and(|file| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)))
}

fn check_writable(folder: &Path) -> Result<(), Failure> {
    let Err(error) = access(folder, Access::READ_OK | Access::WRITE_OK | Access::EXEC_OK) else { return Ok(()) };
    let (user, group) = (geteuid().as_raw(), getegid().as_raw());
    let remedy = match folder.metadata() {
        _ if error == rustix::io::Errno::ROFS => "mount a volume there, without `ro`".to_owned(),
        Ok(found) if found.uid() != user => format!(
            "it belongs to {}:{}; on the host, run `sudo chown -R {user}:{group} FOLDER` on the mounted folder, \
             or start the container with --user and the folder's owner, or use a named volume",
            found.uid(),
            found.gid()
        ),
        _ => "check the folder's mode; under SELinux, mount it with `:Z`".to_owned(),
    };
    Err(Failure::usage(format!("user {user} cannot write to {}: {error}\n    {remedy}", folder.display())))
}
