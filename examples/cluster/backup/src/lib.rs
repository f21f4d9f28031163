//! Backups of a cluster's data directory, and restore.
//!
//! A backup is one gzipped tar file, optionally encrypted with [age](https://age-encryption.org). It holds an etcd snapshot
//! (`store.db`), `pki/`, the settings, the static pod manifests, and `backup.json` with a hash of each file. Images, logs and the contents of volumes are no
//! part of it.
//!
//! - [`Backup`] writes one from a snapshot, which a running store gives through etcd's API and a stopped one through
//!   [`kube_store::snapshot::save`].
//! - [`Restore`] unpacks and checks one beside the data, and only then replaces the data.
//! - [`Name`] names the files of a folder or bucket; [`Schedule`] decides when one is due and which have expired.
//! - `Bucket` (feature `s3`) copies them to and from S3.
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
#[cfg(feature = "s3")]
mod s3;
mod schedule;
#[cfg(test)]
mod tests;
mod write;

pub use encryption::Recipient;
pub use error::{Error, Result};
pub use manifest::Manifest;
pub use restore::{Restore, RestoreConfig};
#[cfg(feature = "s3")]
pub use s3::Bucket;
pub use schedule::{Name, Reason, Schedule};
pub use write::Backup;
