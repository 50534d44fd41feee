//! Backups: their format, the job that writes them, and reading them back.
