//! The JSON documents of the OCI image specification, and Docker's older ones, which look the same: only the fields that matter here.

mod platform;

use std::collections::BTreeMap;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use self::platform::Platform;
pub(super) use self::platform::architecture;
use super::record::ImageConfig;

/// The largest manifest or configuration that is read, in bytes.
pub(super) const MAX_DOCUMENT: u64 = 4 << 20;
/// The fields of [`ImageConfig`].
const CONFIG_FIELDS: [&str; 8] =
    ["User", "Env", "Entrypoint", "Cmd", "WorkingDir", "StopSignal", "ExposedPorts", "Volumes"];

/// A descriptor, or a whole index or manifest.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Document {
    pub(super) schema_version: u32,
    pub(super) digest: String,
    pub(super) size: Option<u64>,
    pub(super) annotations: BTreeMap<String, String>,
    platform: Option<Platform>,
    pub(super) manifests: Vec<Document>,
    pub(super) config: Option<Box<Document>>,
    pub(super) layers: Vec<Document>,
}

impl Document {
    /// Of an index, the best manifest for this machine.
    pub(super) fn for_this_machine(&self) -> Option<&Self> {
        self.usable_here().first().copied()
    }

    /// Of an index, the manifests that run here, the best first and those that name no platform last.
    pub(super) fn usable_here(&self) -> Vec<&Self> {
        let rank = |entry: &Self| entry.platform.as_ref().map_or(Some(usize::MAX), Platform::rank);
        let mut usable: Vec<&Self> = self.manifests.iter().filter(|entry| rank(entry).is_some()).collect();
        usable.sort_by_key(|entry| rank(entry));
        usable
    }
}

/// An image configuration.
#[derive(Debug, Deserialize)]
pub(super) struct ConfigFile {
    #[serde(default)]
    pub(super) config: ImageConfig,
    pub(super) rootfs: RootFs,
}

/// What an image configuration says about layers.
#[derive(Debug, Deserialize)]
pub(super) struct RootFs {
    #[serde(default)]
    pub(super) diff_ids: Vec<String>,
}

impl ConfigFile {
    /// Takes `cmd` for `Cmd`, as Go does. Diff ids become names of folders, so they have to be digests.
    pub(super) fn parse(bytes: &[u8]) -> serde_json::Result<Self> {
        let mut json: Value = decode(bytes)?;
        if let Some(Value::Object(config)) = json.get_mut("config") {
            let spell = |key: String| {
                CONFIG_FIELDS
                    .iter()
                    .find(|field| field.eq_ignore_ascii_case(&key))
                    .map_or(key, |field| (*field).to_owned())
            };
            *config = std::mem::take(config).into_iter().map(|(key, value)| (spell(key), value)).collect();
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

/// Reads JSON in which `null` stands for a field that is absent, as Go writes empty lists and maps.
pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> serde_json::Result<T> {
    let mut json = serde_json::from_slice(bytes)?;
    drop_nulls(&mut json);
    serde_json::from_value(json)
}

fn drop_nulls(json: &mut Value) {
    match json {
        Value::Array(items) => items.iter_mut().for_each(drop_nulls),
        Value::Object(fields) => fields.retain(|key, value| {
            // These are sets: their keys count, whatever the values.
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
    fn null_is_absent_and_case_does_not_matter() {
        let manifest = br#"{"annotations": null, "manifests": null, "layers": [{"digest": "d", "annotations": null, "platform": null}]}"#;
        assert_eq!(decode::<Document>(manifest).unwrap().layers[0].digest, "d");
        let parse = |config| {
            ConfigFile::parse(json!({"config": config, "rootfs": {"diff_ids": null}}).to_string().as_bytes())
        };
        assert_eq!(parse(Value::Null).unwrap().config, ImageConfig::default());
        let config =
            parse(json!({"User": null, "WorkingDir": null, "cmd": ["run"], "Volumes": {"/data": null}}))
                .unwrap()
                .config;
        assert!(config.cmd == ["run"] && config.volumes.contains_key("/data"), "{config:?}");
    }

    #[test]
    fn a_diff_id_is_no_path() {
        for id in ["..", "sha256:../tmp", ""] {
            assert!(
                ConfigFile::parse(json!({"rootfs": {"diff_ids": [id]}}).to_string().as_bytes()).is_err(),
                "{id}"
            );
        }
    }
}
