//! The metadata stored for each image.

use std::collections::{BTreeMap, BTreeSet};

use kube_node_seam::ImageStatus;
use serde::{Deserialize, Serialize};

/// The limit for the strings of an image's settings, in bytes. They stay in memory for as long as the image does.
const MAX_SETTINGS_BYTES: usize = 512 << 10;
/// The memory that a string takes beyond its text.
const STRING_OVERHEAD_BYTES: usize = 64;
const MAX_EXPOSED_PORTS: usize = 1000;

/// The default settings for an image's containers (the `config` section of an OCI image config).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ImageConfig {
    /// The user to run as: `uid`, `user`, `uid:gid` or `user:group`. Empty means root.
    pub user: String,
    /// Environment variables, as `NAME=value`.
    #[serde(deserialize_with = "nullable")]
    pub env: Vec<String>,
    /// The executable and its leading arguments.
    #[serde(deserialize_with = "nullable")]
    pub entrypoint: Vec<String>,
    /// The default arguments, which a container's `args` override.
    #[serde(deserialize_with = "nullable")]
    pub cmd: Vec<String>,
    /// The working directory. Empty means `/`.
    pub working_dir: String,
    /// The signal that stops the container. Empty means SIGTERM.
    pub stop_signal: String,
    /// The ports that the image exposes, such as `8080/tcp`. Informational only, and at most 1,000 of a
    /// pulled or imported image.
    #[serde(deserialize_with = "nullable")]
    pub exposed_ports: BTreeMap<String, serde_json::Value>,
    /// The image's `VOLUME` paths as keys, exactly as the image spells them. The values are unused.
    #[serde(deserialize_with = "nullable", skip_serializing_if = "BTreeMap::is_empty")]
    pub volumes: BTreeMap<String, serde_json::Value>,
}

impl ImageConfig {
    /// Drops what no container needs, and fails if the rest is too large.
    pub(super) fn limit_size(&mut self) -> serde_json::Result<()> {
        while self.exposed_ports.len() > MAX_EXPOSED_PORTS {
            self.exposed_ports.pop_last();
        }

        // Both maps are sets. Their values are never read, but an image could make them large.
        for value in self.exposed_ports.values_mut().chain(self.volumes.values_mut()) {
            *value = serde_json::Map::new().into();
        }

        if self.string_bytes() > MAX_SETTINGS_BYTES {
            return Err(serde::de::Error::custom(format!(
                "the environment, command and volumes are larger than the limit of {} KiB",
                MAX_SETTINGS_BYTES >> 10
            )));
        }
        Ok(())
    }

    /// Estimates the memory that all strings take.
    fn string_bytes(&self) -> usize {
        let lists = self.env.iter().chain(&self.entrypoint).chain(&self.cmd);
        let keys = self.exposed_ports.keys().chain(self.volumes.keys());
        let strings = lists.chain(keys).chain([&self.user, &self.working_dir, &self.stop_signal]);
        strings.map(|text| text.len() + STRING_OVERHEAD_BYTES).sum()
    }
}

/// Deserializes `null` as the default value, because Go programs write `null` for an empty list or map.
pub(crate) fn nullable<'de, D: serde::Deserializer<'de>, T: Default + Deserialize<'de>>(
    from: D,
) -> Result<T, D::Error> {
    Option::<T>::deserialize(from).map(Option::unwrap_or_default)
}

/// A fully downloaded and unpacked image.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Image {
    /// The image ID: the digest of its config, as `sha256:…`.
    pub id: String,
    /// The image's references by tag.
    pub tags: BTreeSet<String>,
    /// The image's references by digest.
    pub digests: BTreeSet<String>,
    /// The OCI chain IDs of the image's layers, lowest first. The lowest layer's chain ID is its diff ID;
    /// each other is the digest of its parent's chain ID and its own diff ID.
    /// [`ImageStore::layer_name`](super::ImageStore::layer_name) converts a chain ID to a directory name.
    pub layers: Vec<String>,
    /// The total uncompressed size of the layers, in bytes.
    pub size: u64,
    /// The default settings for the image's containers.
    pub config: ImageConfig,
    /// Whether the image was imported. It may not exist in any registry, so garbage collection must keep it.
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
            pinned: self.imported || self.has_only_local_tags(),
        }
    }

    /// Returns whether the image is tagged only as `localhost/…`, so that it could not be pulled again.
    fn has_only_local_tags(&self) -> bool {
        !self.tags.is_empty() && self.tags.iter().all(|tag| tag.starts_with("localhost/"))
    }
}
