//! The config of an image, which has its platform, its layers' IDs and the defaults for its containers.

use serde::Deserialize;
use serde::de::Error as _;
use serde_json::{Map, Value};

use super::json;
use super::platform::Platform;
use crate::image::record::ImageConfig;
use crate::image::registry::is_digest;

/// The maximum number of values in an image config, which may list each port of a range twice.
const MAX_CONFIG_VALUES: usize = 300_000;
/// The JSON field names of [`ImageConfig`].
const CONFIG_FIELDS: [&str; 8] =
    ["User", "Env", "Entrypoint", "Cmd", "WorkingDir", "StopSignal", "ExposedPorts", "Volumes"];

/// An OCI image config file.
#[derive(Debug, Deserialize)]
pub(in crate::image) struct ImageConfigFile {
    #[serde(default)]
    pub(in crate::image) config: ImageConfig,
    pub(in crate::image) rootfs: RootFs,
}

/// The `rootfs` section of an image config.
#[derive(Debug, Deserialize)]
pub(in crate::image) struct RootFs {
    /// The digests of the uncompressed layers, from the lowest to the topmost.
    #[serde(default)]
    pub(in crate::image) diff_ids: Vec<String>,
}

impl ImageConfigFile {
    /// Parses an image config.
    ///
    /// # Errors
    /// Fails if the document is malformed or too large, or if a diff ID is not a SHA-256 digest.
    pub(in crate::image) fn parse(bytes: &[u8]) -> serde_json::Result<Self> {
        let mut document = json::parse(bytes, MAX_CONFIG_VALUES)?;
        if let Some(Value::Object(config)) = document.get_mut("config") {
            normalize_field_names(config);
        }

        let mut file: Self = serde_json::from_value(document)?;
        file.config.limit_size()?;
        file.rootfs.validate()?;
        Ok(file)
    }
}

impl RootFs {
    /// Requires the diff IDs to be digests, because they become directory names.
    fn validate(&self) -> serde_json::Result<()> {
        for id in &self.diff_ids {
            if !id.starts_with("sha256:") || !is_digest(id) {
                return Err(serde_json::Error::custom(format!("diff id {id:?} is not a SHA-256 digest")));
            }
        }
        Ok(())
    }
}

/// Returns the platform that an image config names, if the host cannot run it.
pub(in crate::image) fn foreign_platform(config: &[u8]) -> Option<String> {
    // A malformed config is reported when the image is unpacked.
    let document = json::parse(config, MAX_CONFIG_VALUES).ok()?;
    let platform: Platform = serde_json::from_value(document).ok()?;
    if platform.may_run() { None } else { Some(platform.to_string()) }
}

/// Spells the keys as [`ImageConfig`] expects them. Go matches field names in any case, and some images rely on it.
fn normalize_field_names(config: &mut Map<String, Value>) {
    for (key, value) in std::mem::take(config) {
        let field = CONFIG_FIELDS.into_iter().find(|field| field.eq_ignore_ascii_case(&key));
        config.insert(field.map_or(key, str::to_owned), value);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn parse_config(config: &Value) -> serde_json::Result<ImageConfig> {
        let file = json!({"config": config, "rootfs": {"diff_ids": null}});
        Ok(ImageConfigFile::parse(file.to_string().as_bytes())?.config)
    }

    #[test]
    fn image_config_ignores_nulls_and_field_name_case() {
        assert_eq!(parse_config(&Value::Null).unwrap(), ImageConfig::default());

        let given = json!({"User": null, "WorkingDir": null, "cmd": ["run"], "Volumes": {"/data": null}});
        let config = parse_config(&given).unwrap();
        assert_eq!(config.cmd, ["run"]);
        assert!(config.volumes.contains_key("/data"), "{config:?}");
    }

    #[test]
    fn diff_id_must_be_sha256_digest() {
        for id in ["..", "sha256:../tmp", ""] {
            let file = json!({"rootfs": {"diff_ids": [id]}});
            assert!(ImageConfigFile::parse(file.to_string().as_bytes()).is_err(), "{id}");
        }
    }

    #[test]
    fn image_config_may_expose_all_ports() {
        let ports: Value = (1..65_536).map(|port| (format!("{port}/udp"), json!({}))).collect();
        let config = parse_config(&json!({"ExposedPorts": ports})).unwrap();
        assert_eq!(config.exposed_ports.len(), 1000);
    }

    #[test]
    fn image_config_limits_size_of_settings() {
        let config = parse_config(&json!({"Env": vec!["NAME=value"; 5000]})).unwrap();
        assert_eq!(config.env.len(), 5000);

        let error = parse_config(&json!({"Env": vec!["A="; 10_000]})).unwrap_err();
        assert!(error.to_string().ends_with("larger than the limit of 512 KiB"), "{error}");
    }
}
