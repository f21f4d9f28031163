//! The JSON documents of the OCI image spec and their Docker equivalents, reduced to the fields that the
//! runtime uses.

mod complexity;
mod platform;

use std::collections::BTreeMap;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

pub(super) use self::complexity::check_complexity;
use self::platform::Platform;
pub(super) use self::platform::architecture;
use super::record::ImageConfig;
use super::registry::is_digest;

/// The maximum nesting depth of image indexes.
pub(super) const MAX_INDEX_DEPTH: usize = 4;
/// The maximum size of a manifest or image config, in bytes.
pub(super) const MAX_DOCUMENT_BYTES: u64 = 4 << 20;
/// The maximum number of values in a manifest or index. An index of a thousand images has about 32,000.
const MAX_MANIFEST_VALUES: usize = 64_000;
/// The maximum number of values in an image config, which may list each port of a range twice.
const MAX_CONFIG_VALUES: usize = 300_000;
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
        let mut usable: Vec<&Self> = self.manifests.iter().filter(|entry| entry.rank().is_some()).collect();
        usable.sort_by_key(|entry| entry.rank());
        usable
    }

    /// Ranks an index entry like [`Platform::rank`]. One without a platform is the last resort.
    fn rank(&self) -> Option<usize> {
        match &self.platform {
            Some(platform) => platform.rank(),
            None => Some(usize::MAX),
        }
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
        let mut json: Value = decode_within(bytes, MAX_CONFIG_VALUES)?;
        if let Some(Value::Object(config)) = json.get_mut("config") {
            for (key, value) in std::mem::take(config) {
                config.insert(canonical_field_name(key), value);
            }
        }

        let mut file: Self = serde_json::from_value(json)?;
        file.config.limit_size()?;
        for id in &file.rootfs.diff_ids {
            if !id.starts_with("sha256:") || !is_digest(id) {
                return Err(serde::de::Error::custom(format!("diff id {id:?} is not a SHA-256 digest")));
            }
        }
        Ok(file)
    }
}

/// Returns the spelling of a key that [`ImageConfig`] expects. An unknown key stays as it is.
fn canonical_field_name(key: String) -> String {
    match CONFIG_FIELDS.into_iter().find(|field| field.eq_ignore_ascii_case(&key)) {
        Some(field) => field.to_owned(),
        None => key,
    }
}

/// Returns the platform that an image config names, if the host cannot run it.
pub(super) fn foreign_platform(config: &[u8]) -> Option<String> {
    // A malformed config is reported when the image is unpacked.
    let platform: Platform = decode_within(config, MAX_CONFIG_VALUES).ok()?;
    if platform.may_run() { None } else { Some(platform.to_string()) }
}

/// Decodes a manifest or index, treating `null` fields as absent, because Go encodes nil slices and maps as `null`.
pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> serde_json::Result<T> {
    decode_within(bytes, MAX_MANIFEST_VALUES)
}

fn decode_within<T: DeserializeOwned>(bytes: &[u8], max_values: usize) -> serde_json::Result<T> {
    check_complexity(bytes, max_values)?;
    let mut json = serde_json::from_slice(bytes)?;
    drop_nulls(&mut json);
    serde_json::from_value(json)
}

fn drop_nulls(json: &mut Value) {
    match json {
        Value::Array(items) => {
            for item in items {
                drop_nulls(item);
            }
        }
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

    #[test]
    fn manifest_of_many_tiny_values_is_refused() {
        let manifest = format!(r#"{{"layers": [{}{{}}]}}"#, "{},".repeat(100_000));
        let error = decode::<ManifestOrIndex>(manifest.as_bytes()).unwrap_err();
        assert_eq!(error.to_string(), "the document has more than 64000 values");
    }

    #[test]
    fn image_config_may_expose_all_ports_but_has_limited_settings() {
        let parse =
            |config| ImageConfigFile::parse(json!({"config": config, "rootfs": {}}).to_string().as_bytes());

        let ports = Value::from_iter((1..65_536).map(|port| (format!("{port}/udp"), json!({}))));
        assert_eq!(parse(json!({"ExposedPorts": ports})).unwrap().config.exposed_ports.len(), 1000);

        assert_eq!(parse(json!({"Env": vec!["NAME=value"; 5000]})).unwrap().config.env.len(), 5000);
        let error = parse(json!({"Env": vec!["A="; 10_000]})).unwrap_err();
        assert!(error.to_string().ends_with("larger than the limit of 512 KiB"), "{error}");
    }
}
