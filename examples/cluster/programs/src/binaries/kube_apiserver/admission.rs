//! The admission flags of kube-apiserver.

use std::path::{Path, PathBuf};

use clap::{ArgAction, Args};
use kube_api::admission::{AdmissionConfig, PodSecurityConfig};
use kube_api_schema::decode::{MediaType, decode};
use kube_cluster_compose::Failure;
use serde::Deserialize;
use serde_json::Value;

use crate::flags::files::{in_file, read_text};

/// Flags that enable, disable and configure admission plugins.
#[derive(Args)]
pub(crate) struct AdmissionFlags {
    /// Whether pods may have privileged containers.
    #[arg(long, default_value_t = true, action = ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    allow_privileged: bool,
    /// Default tolerationSeconds of pods for a node that is not ready.
    #[arg(long, default_value_t = 300, value_name = "SECONDS")]
    default_not_ready_toleration_seconds: i64,
    /// Default tolerationSeconds of pods for an unreachable node.
    #[arg(long, default_value_t = 300, value_name = "SECONDS")]
    default_unreachable_toleration_seconds: i64,
    /// Admission plugins to enable in addition to upstream's defaults and NodeRestriction: AlwaysPullImages,
    /// DenyServiceExternalIPs, ExtendedResourceToleration, LimitPodHardAntiAffinityTopology.
    #[arg(long, value_delimiter = ',', value_name = "NAMES")]
    enable_admission_plugins: Vec<String>,
    /// Admission plugins to turn off.
    #[arg(long, value_delimiter = ',', value_name = "NAMES")]
    disable_admission_plugins: Vec<String>,
    /// Path to an AdmissionConfiguration file. It configures PodSecurity, and the staticManifestsDir of the
    /// webhook and policy plugins.
    #[arg(long, value_name = "FILE")]
    admission_control_config_file: Option<PathBuf>,
}

/// The contents of `--admission-control-config-file`.
#[derive(Deserialize)]
struct AdmissionConfiguration {
    #[serde(default)]
    plugins: Vec<PluginConfiguration>,
}

#[derive(Deserialize)]
struct PluginConfiguration {
    name: String,
    #[serde(default)]
    path: PathBuf,
    configuration: Option<Value>,
}

/// The PodSecurity admission plugin's `PodSecurityConfiguration`.
#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase", default)]
struct PodSecurityConfiguration {
    defaults: std::collections::BTreeMap<String, String>,
    exemptions: PodSecurityExemptions,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase", default)]
struct PodSecurityExemptions {
    usernames: Vec<String>,
    runtime_classes: Vec<String>,
    namespaces: Vec<String>,
}

/// The configuration of a webhook or policy plugin. Other fields, such as the webhooks' `kubeConfigFile`, are refused.
#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
struct ManifestsConfiguration {
    #[serde(rename = "apiVersion")]
    _api_version: String,
    #[serde(rename = "kind")]
    _kind: String,
    static_manifests_dir: PathBuf,
}

fn read<T: serde::de::DeserializeOwned>(path: &Path) -> Result<T, Failure> {
    let text = read_text(path)?;
    let decoded = decode(text.as_bytes(), MediaType::Yaml).map_err(|error| in_file(path, error))?;
    serde_json::from_value(decoded.value).map_err(|error| in_file(path, error))
}

impl AdmissionFlags {
    /// Returns the settings from the flags and the admission configuration file.
    ///
    /// # Errors
    /// Fails if the file is invalid or has a setting that is not supported, because ignoring that would allow what
    /// the setting forbids.
    pub(crate) fn config(&self) -> Result<(AdmissionConfig, PodSecurityConfig), Failure> {
        let mut config = self.flag_config();
        let mut standards = PodSecurityConfig::default();
        let Some(path) = &self.admission_control_config_file else { return Ok((config, standards)) };
        for plugin in read::<AdmissionConfiguration>(path)?.plugins {
            match plugin.name.as_str() {
                "PodSecurity" => standards = plugin.parse::<PodSecurityConfiguration>(path)?.into_config(),
                "MutatingAdmissionPolicy"
                | "MutatingAdmissionWebhook"
                | "ValidatingAdmissionPolicy"
                | "ValidatingAdmissionWebhook" => {
                    let directory = plugin.parse::<ManifestsConfiguration>(path)?.static_manifests_dir;
                    if !directory.is_empty() {
                        config.static_manifests.insert(plugin.name.clone(), directory);
                    }
                }
                name => return Err(in_file(path, format!("there is no configuration of the plugin {name}"))),
            }
        }
        Ok((config, standards))
    }

    fn flag_config(&self) -> AdmissionConfig {
        let mut config = AdmissionConfig::default();
        config.enable.clone_from(&self.enable_admission_plugins);
        config.disable.clone_from(&self.disable_admission_plugins);
        config.allow_privileged = self.allow_privileged;
        config.not_ready_seconds = self.default_not_ready_toleration_seconds;
        config.unreachable_seconds = self.default_unreachable_toleration_seconds;
        config
    }
}

impl PluginConfiguration {
    /// Parses the inline configuration, or the file at `path`, which is relative to the admission configuration `file`.
    fn parse<T: serde::de::DeserializeOwned>(&self, file: &Path) -> Result<T, Failure> {
        if let Some(inline) = &self.configuration {
            return T::deserialize(inline).map_err(|error| in_file(file, format!("{}: {error}", self.name)));
        }

        let directory = file.parent().unwrap_or(Path::new(""));
        read(&directory.join(&self.path))
    }
}

impl PodSecurityConfiguration {
    fn into_config(self) -> PodSecurityConfig {
        let mut standards = PodSecurityConfig::default();
        // The plugin takes its defaults in the form of namespace labels.
        standards.defaults = self
            .defaults
            .into_iter()
            .map(|(mode, level)| (format!("pod-security.kubernetes.io/{mode}"), level))
            .collect();
        standards.exempt_namespaces = self.exemptions.namespaces;
        standards.exempt_users = self.exemptions.usernames;
        standards.exempt_runtime_classes = self.exemptions.runtime_classes;
        standards
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use serde_json::json;

    use super::*;

    #[derive(Parser)]
    struct TestFlags {
        #[command(flatten)]
        admission: AdmissionFlags,
    }

    fn config(name: &str, configuration: &Value) -> Result<AdmissionConfig, Failure> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(
            &file,
            json!({"plugins": [{"name": name, "configuration": configuration}]}).to_string(),
        )
        .unwrap();
        let flag = format!("--admission-control-config-file={}", file.path().display());
        Ok(TestFlags::parse_from(["x", &flag]).admission.config()?.0)
    }

    #[test]
    fn admission_configuration_takes_manifest_directories_and_refuses_other_settings() {
        let name = "ValidatingAdmissionWebhook";
        let kind = "WebhookAdmissionConfiguration";
        let manifests =
            json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": kind, "staticManifestsDir": "/a"});
        assert_eq!(config(name, &manifests).unwrap().static_manifests[name], Path::new("/a"));
        assert!(
            config(name, &json!({"kubeConfigFile": "/a"}))
                .unwrap_err()
                .to_string()
                .contains("kubeConfigFile")
        );
        assert!(config("EventRateLimit", &manifests).is_err());
    }
}
