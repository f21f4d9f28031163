//! Image manifests, image indexes, and the descriptors in them.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::platform::Platform;

/// A reference to a blob or a manifest by its digest.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(in crate::image) struct Descriptor {
    /// The digest as the document gives it. It must be validated before it becomes part of a path.
    pub(in crate::image) digest: String,
    /// The size of the content, in bytes.
    pub(in crate::image) size: Option<u64>,
    pub(in crate::image) annotations: BTreeMap<String, String>,
    /// The platform of a manifest. Only the entries of an index have one.
    platform: Option<Platform>,
}

impl Descriptor {
    /// Ranks an index entry like [`Platform::rank`]. One without a platform is the last resort.
    fn rank(&self) -> Option<usize> {
        match &self.platform {
            Some(platform) => platform.rank(),
            None => Some(usize::MAX),
        }
    }
}

/// The manifest of an image for one platform.
#[derive(Debug, Clone)]
pub(in crate::image) struct ImageManifest {
    pub(in crate::image) config: Descriptor,
    /// The layers, from the lowest to the topmost.
    pub(in crate::image) layers: Vec<Descriptor>,
}

/// A list of manifests or of further indexes. Docker calls it a manifest list.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(in crate::image) struct ImageIndex {
    manifests: Vec<Descriptor>,
}

impl ImageIndex {
    /// Returns the entry that best matches the host platform.
    pub(in crate::image) fn best_manifest(&self) -> Option<&Descriptor> {
        self.compatible_manifests().first().copied()
    }

    /// Returns the entries that can run on the host, best match first and those without a platform last.
    pub(in crate::image) fn compatible_manifests(&self) -> Vec<&Descriptor> {
        let mut compatible: Vec<_> = self.manifests.iter().filter(|entry| entry.rank().is_some()).collect();
        compatible.sort_by_key(|entry| entry.rank());
        compatible
    }
}

/// The document behind a tag, or behind an entry of an index.
#[derive(Debug, Clone)]
pub(in crate::image) enum ManifestOrIndex {
    Manifest(ImageManifest),
    Index(ImageIndex),
}

/// The JSON form of a [`ManifestOrIndex`], with the fields of both. `mediaType` is optional, so only the fields tell
/// which of the two it is.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(in crate::image) struct RawManifest {
    pub(in crate::image) schema_version: u32,
    config: Option<Descriptor>,
    layers: Vec<Descriptor>,
    manifests: Vec<Descriptor>,
}

impl RawManifest {
    /// Returns whether the document could be read both as a manifest and as an index.
    pub(in crate::image) fn is_ambiguous(&self) -> bool {
        self.config.is_some() && !self.manifests.is_empty()
    }

    /// Returns a manifest if the document has a config, and otherwise an index.
    pub(in crate::image) fn classify(self) -> ManifestOrIndex {
        match self.config {
            Some(config) => ManifestOrIndex::Manifest(ImageManifest { config, layers: self.layers }),
            None => ManifestOrIndex::Index(ImageIndex { manifests: self.manifests }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::image::document::decode;

    #[test]
    fn manifest_ignores_null_fields() {
        let json =
            br#"{"manifests": null, "layers": [{"digest": "d", "annotations": null, "platform": null}]}"#;
        assert_eq!(decode::<RawManifest>(json).unwrap().layers[0].digest, "d");
    }

    #[test]
    fn manifest_of_many_tiny_values_is_refused() {
        let json = format!(r#"{{"layers": [{}{{}}]}}"#, "{},".repeat(100_000));
        let error = decode::<RawManifest>(json.as_bytes()).unwrap_err();
        assert_eq!(error.to_string(), "the document has more than 64000 values");
    }
}
