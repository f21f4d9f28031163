//! The JSON documents of the OCI image spec and their Docker equivalents, reduced to the fields that the
//! runtime uses.

mod platform;

use std::collections::BTreeMap;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use self::platform::Platform;
pub(super) use self::platform::architecture;
use super::record::ImageConfig;

/// The maximum size of a manifest or image config, in bytes.
pub(super) const MAX_DOCUMENT_BYTES: u64 = 4 << 20;
/// The JSON field names of [`ImageConfig`].
const CONFIG_FIELDS: [&str; 8] =
    ["User", "Env", "Entrypoint", "Cmd", "WorkingDir", "StopSignal", "ExposedPorts", "Volumes"];

/// An OCI descriptor, image index or manifest.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct ManifestOrIndex {
    pub(super) schema_version: u32,
    pub(super) digest: String,
    pub(super) size: Option<u64>,
    pub(super) annotations: BTreeMap<String, String>,
    platform: Option<Platform>,
    pub(super) manifests: Vec<ManifestOrIndex>,
    pub(super) config: Option<Box<ManifestOrIndex>>,
    pub(super) layers: Vec<ManifestOrIndex>,
}

impl ManifestOrIndex {
    /// Returns the manifest in this index that best matches the host platform.
    pub(super) fn best_manifest(&self) -> Option<&Self> {
        self.compatible_manifests().first().copied()
    }

    /// Returns the manifests in this index that can run on the host, best match first and those without a
    /// platform last.
    pub(super) fn compatible_manifests(&self) -> Vec<&Self> {
        let rank = |entry: &Self| entry.platform.as_ref().map_or(Some(usize::MAX), Platform::rank);
        let mut usable: Vec<&Self> = self.manifests.iter().filter(|entry| rank(entry).is_some()).collect();
        usable.sort_by_key(|entry| rank(entry));
        usable
    }
}

/// An OCI image config file.
#[derive(Debug, Deserialize)]
pub(super) struct ImageConfigFile {
    #[serde(default)]
    pub(super) config: ImageConfig,
    pub(super) rootfs: RootFs,
}

/// The `rootfs` section of an image config, which lists the layers.
#[derive(Debug, Deserialize)]
pub(super) struct RootFs {
    #[serde(default)]
    pub(super) diff_ids: Vec<String>,
}

impl ImageConfigFile {
    /// Parses an image config, matching `config` field names case-insensitively as Go does. Diff IDs must be
    /// digests, because they become directory names.
    pub(super) fn parse(bytes: &[u8]) -> serde_json::Result<Self> {
        let mut json: Value = decode(bytes)?;
        if let Some(Value::Object(config)) = json.get_mut("config") {
            let canonical_key = |key: String| {
                CONFIG_FIELDS
                    .iter()
                    .find(|field| field.eq_ignore_ascii_case(&key))
                    .map_or(key, |field| (*field).to_owned())
            };
            *config =
                std::mem::take(config).into_iter().map(|(key, value)| (canonical_key(key), value)).collect();
        }
        let file: Self = serde_json::from_value(json)?;
        match file
            .rootfs
            .diff_ids
            .iter()
            .find(|id| !id.starts_with("sha256:") || !super::registry::is_digest(id))
        {
            Some(id) => Err(serde::de::Error::custom(format!("diff id {id:?} is not a SHA-256 digest"))),
            None => Ok(file),
        }
    }
}

/// Returns the platform that an image config names, if the host cannot run it.
pub(super) fn foreign_platform(config: &[u8]) -> Option<String> {
    decode::<Platform>(config)
        .ok()
        .filter(|platform| !platform.may_run())
        .map(|platform| platform.to_string())
}

/// Decodes JSON, treating `null` fields as absent, because Go encodes nil slices and maps as `null`.
pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> serde_json::Result<T> {
    let mut json = serde_json::from_slice(bytes)?;
    drop_nulls(&mut json);
    serde_json::from_value(json)
}

fn drop_nulls(json: &mut Value) {
    match json {
        Value::Array(items) => items.iter_mut().for_each(drop_nulls),
        Value::Object(fields) => fields.retain(|key, value| {
            // `Volumes` and `ExposedPorts` are sets, so their keys are kept even if the values are `null`.
            if key != "Volumes" && key != "ExposedPorts" {
                drop_nulls(value);
            }
            !value.is_null()
        }),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn image_config_ignores_nulls_and_field_name_case() {
        let manifest = br#"{"annotations": null, "manifests": null, "layers": [{"digest": "d", "annotations": null, "platform": null}]}"#;
        assert_eq!(decode::<ManifestOrIndex>(manifest).unwrap().layers[0].digest, "d");
        let parse = |config| {
            ImageConfigFile::parse(
                json!({"config": config, "rootfs": {"diff_ids": null}}).to_string().as_bytes(),
            )
        };
        assert_eq!(parse(Value::Null).unwrap().config, ImageConfig::default());
        let config =
            parse(json!({"User": null, "WorkingDir": null, "cmd": ["run"], "Volumes": {"/data": null}}))
                .unwrap()
                .config;
        assert!(config.cmd == ["run"] && config.volumes.contains_key("/data"), "{config:?}");
    }

    #[test]
    fn diff_id_must_be_sha256_digest() {
        for id in ["..", "sha256:../tmp", ""] {
            assert!(
                ImageConfigFile::parse(json!({"rootfs": {"diff_ids": [id]}}).to_string().as_bytes()).is_err(),
                "{id}"
            );
        }
    }
}
