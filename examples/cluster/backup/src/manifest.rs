use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// The format version of a whole cluster's backup.
pub(super) const CLUSTER_FORMAT: u32 = 1;
/// The format version of a kept namespace. It is higher so that release 0.1.3 refuses to restore a cluster from one.
pub(super) const NAMESPACE_FORMAT: u32 = 2;
/// The newest backup format version that this release can read.
pub(super) const FORMAT_VERSION: u32 = NAMESPACE_FORMAT;
pub(super) const MANIFEST_FILE: &str = "backup.json";
pub(super) const SNAPSHOT_FILE: &str = "store.db";

/// A backup's metadata, stored in the archive as `backup.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Manifest {
    pub(super) format: u32,
    /// The time at which the backup was taken.
    pub created: Timestamp,
    /// The name of the node on which the backup was taken.
    pub node: String,
    /// The release that wrote the backup.
    pub version: String,
    /// The deleted namespace, if the file holds only that and not a whole cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// The SHA-256 of each file, keyed by its path in the archive.
    pub files: BTreeMap<String, String>,
}
