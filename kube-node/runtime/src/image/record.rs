//! What is kept about an image.

use std::collections::{BTreeMap, BTreeSet};

use kube_node_seam::ImageStatus;
use serde::{Deserialize, Serialize};

/// How a container of an image runs unless told otherwise (OCI image configuration, `config`).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ImageConfig {
    /// `uid`, `user`, `uid:gid` or `user:group`; empty means root.
    pub user: String,
    /// `NAME=value`.
    #[serde(deserialize_with = "nullable")]
    pub env: Vec<String>,
    /// Program and first arguments.
    #[serde(deserialize_with = "nullable")]
    pub entrypoint: Vec<String>,
    /// Further arguments, which a pod's `args` replace.
    #[serde(deserialize_with = "nullable")]
    pub cmd: Vec<String>,
    /// Working directory; empty means `/`.
    pub working_dir: String,
    /// Signal that asks the program to stop; empty means SIGTERM.
    pub stop_signal: String,
    /// Documentation of ports, as in `8080/tcp`.
    #[serde(deserialize_with = "nullable")]
    pub exposed_ports: BTreeMap<String, serde_json::Value>,
    /// The paths that the image declares with `VOLUME`, as keys, spelled as in the image; the values mean nothing.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "BTreeMap::is_empty")]
    pub volumes: BTreeMap<String, serde_json::Value>,
}

fn nullable<'de, D: serde::Deserializer<'de>, T: Default + Deserialize<'de>>(
    from: D,
) -> std::result::Result<T, D::Error> {
    Option::<T>::deserialize(from).map(Option::unwrap_or_default)
}

/// An image that is completely there.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Image {
    /// The digest of its configuration, `sha256:…`.
    pub id: String,
    /// Its names with tag.
    pub tags: BTreeSet<String>,
    /// Its names with digest.
    pub digests: BTreeSet<String>,
    /// Its layers, the lowest first, each by its chain ID (OCI image specification): the digest of the uncompressed archive for the lowest
    /// one, of the chain ID beneath and the archive's digest for the others. [`ImageStore::layer_name`](super::ImageStore::layer_name) makes a folder's name of it.
    pub layers: Vec<String>,
    /// Bytes of its layers, uncompressed.
    pub size: u64,
    /// How its containers run.
    pub config: ImageConfig,
    /// Whether it was imported, so that no registry may have it and garbage collection must leave it alone.
    #[serde(default)]
    pub imported: bool,
}

impl Image {
    pub(super) fn status(&self) -> ImageStatus {
        ImageStatus {
            id: self.id.clone(),
            repo_tags: self.tags.iter().cloned().collect(),
            repo_digests: self.digests.iter().cloned().collect(),
            size: self.size,
            user: self.config.user.clone(),
            pinned: self.imported
                || (self.tags.iter().all(|tag| tag.starts_with("localhost/")) && !self.tags.is_empty()),
        }
    }
}
