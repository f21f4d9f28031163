//! Backup and restore of a cluster's data directory. Requires the `backup` feature of `kube-cluster`, which
//! re-exports this internal crate.
//!
//! A backup is one gzipped tar file, optionally encrypted with [age](https://age-encryption.org). It contains
//! an etcd snapshot (`store.db`), `pki/`, the settings, the static pod manifests, and `backup.json` with a
//! hash of each file. Images, logs and volume contents are not included.
//!
//! - [`Backup`] writes a backup from a snapshot, taken through the etcd API for a running store or with
//!   [`kube_store::snapshot::save`] for a stopped store.
//! - [`Restore`] unpacks and verifies a backup in a staging directory before it replaces the existing data.
//! - [`BackupFileName`] is the file name of a backup in a directory or bucket. [`Schedule`] decides when a backup is
//!   due and which backups have expired.
//! - `Bucket` (feature `s3`) copies backups to and from S3.
//!
//! ```no_run
//! # async fn example() -> kube_cluster_backup::Result<()> {
//! use kube_cluster_backup::{Backup, Restore, RestoreConfig};
//!
//! let now = jiff::Timestamp::now();
//! Backup::new("/var/lib/kube", "first", now).write("snapshot.db".as_ref(), "backup.tar.gz".as_ref())?;
//! let staged = Restore::stage("backup.tar.gz".as_ref(), "/srv/kube".as_ref(), &RestoreConfig::new(now)).await?;
//! println!("the old data is in {:?}", staged.install(&[])?);
//! # Ok(())
//! # }
//! ```

mod archive;
mod encryption;
mod error;
mod manifest;
mod restore;
mod revision;
#[cfg(any(feature = "s3", test))]
mod s3;
mod schedule;
mod settings_files;
mod staging_dir;
#[cfg(test)]
mod tests;
mod write;

#[doc(hidden)]
pub use archive::is_backup;
pub use encryption::Recipient;
pub use error::{Error, Result};
pub use manifest::Manifest;
pub use restore::{Restore, RestoreConfig};
#[doc(hidden)]
pub use revision::revision_bump;
#[cfg(any(feature = "s3", test))]
pub use s3::Bucket;
pub use schedule::{BackupFileName, BackupReason, Schedule};
#[doc(hidden)]
pub use staging_dir::PartialFile;
pub use write::Backup;
