//! The arguments of `polder privacy erase`, `erasures` and `verify`.

use super::values::path;
use clap::Subcommand;
use std::path::PathBuf;

#[derive(Subcommand, Debug)]
pub enum ErasureCommand {
    /// Erase subjects from all replicas and backups, and wait for their certificates. This cannot be undone
    Erase {
        /// The subjects, as they stand in keys; at most 1,000
        #[arg(required = true, value_name = "SUBJECT")]
        subjects: Vec<String>,
        /// Return once the erasures are recorded; they go on in the cluster
        #[arg(long)]
        no_wait: bool,
    },
    /// List erasures and what they wait for, or print a certificate
    Erasures {
        /// Only those of this subject
        #[arg(long)]
        subject: Option<String>,
        /// Print the certificate of the erasure with this number
        #[arg(long, value_name = "ID", conflicts_with = "subject", value_parser = clap::value_parser!(u64).range(1..))]
        certificate: Option<u64>,
    },
    /// Verify a certificate of erasure, without a cluster
    Verify {
        /// The certificate, from `polder privacy erasures --certificate`
        #[arg(value_name = "FILE", value_parser = path())]
        file: PathBuf,
        /// The key that `polder audit key` prints, or a file with it
        #[arg(long, value_name = "KEY")]
        public_key: String,
    },
}
