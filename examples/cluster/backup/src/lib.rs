//! Internal crate, which `kube-cluster` re-exports as `backup` (feature `backup`): backup and restore of a cluster's data
//! directory.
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
//! - [`ClusterTrash`] lists, restores and purges the deleted volumes that the nodes keep.
//! - [`NamespaceKeeper`] keeps the objects of a deleted namespace that had volumes. [`NamespaceReader`] reads a
//!   namespace from such a file or from a backup, and [`NamespaceRestore`] creates it in a running cluster.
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
mod namespace;
mod restore;
mod revision;
#[cfg(any(feature = "s3", test))]
mod s3;
mod schedule;
mod settings_files;
mod staging_dir;
#[cfg(test)]
mod tests;
mod trash;
mod write;

pub use encryption::Recipient;
pub use error::{Error, Result};
pub use manifest::Manifest;
pub use namespace::{
    KeptNamespace, NamespaceContents, NamespaceKeeper, NamespaceReader, NamespaceRestore,
    NamespaceRestoreProgress, NamespaceRestoreReport, SavedObject, UnreadableObject,
};
pub use restore::{Restore, RestoreConfig};
#[cfg(any(feature = "s3", test))]
pub use s3::Bucket;
pub use schedule::{BackupFileName, BackupReason, Schedule};
pub use trash::{ClusterTrash, DeletedVolume, TrashListing};
pub use write::Backup;

/// Items for this project's other crates. They are not API, and may change in any release.
#[doc(hidden)]
pub mod internal {
    pub use crate::archive::is_backup;
    pub use crate::revision::revision_bump;
    pub use crate::staging_dir::PartialFile;
}
