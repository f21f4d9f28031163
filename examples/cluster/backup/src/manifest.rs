use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// The newest layout of a backup that this release reads.
pub(super) const FORMAT: u32 = 1;
pub(super) const MANIFEST: &str = "backup.json";
pub(super) const SNAPSHOT: &str = "store.db";

/// What a backup says of itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Manifest {
    pub(super) format: u32,
    /// When it was taken.
    pub created: Timestamp,
    /// The node on which it was taken.
    pub node: String,
    /// The release that wrote it.
    pub version: String,
    /// The SHA-256 of each file, by its path in the archive.
    pub files: BTreeMap<String, String>,
}
