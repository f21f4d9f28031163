//! The admission flags of kube-apiserver.

use std::path::{Path, PathBuf};

use clap::{ArgAction, Args};
use kube_api::admission::{AdmissionConfig, PodSecurityConfig};
use kube_api::decode::{MediaType, decode};
use kube_cluster_compose::Failure;
use serde::Deserialize;
use serde_json::Value;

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
    /// Path to an AdmissionConfiguration file. Only the PodSecurity plugin can be configured.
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

fn read<T: serde::de::DeserializeOwned>(path: &Path) -> Result<T, Failure> {
    let with_path = |error: &dyn std::fmt::Display| format!("{}: {error}", path.display());
    let text = std::fs::read(path).map(kube_api_compat::text::to_utf8).map_err(|error| with_path(&error))?;
    let read = decode(&text, MediaType::Yaml).map_err(|error| with_path(&error))?;
    Ok(serde_json::from_value(read.value).map_err(|error| with_path(&error))?)
}

impl AdmissionFlags {
    pub(crate) fn config(&self) -> AdmissionConfig {
        let mut config = AdmissionConfig::default();
        config.enable.clone_from(&self.enable_admission_plugins);
        config.disable.clone_from(&self.disable_admission_plugins);
        config.allow_privileged = self.allow_privileged;
        config.not_ready_seconds = self.default_not_ready_toleration_seconds;
        config.unreachable_seconds = self.default_unreachable_toleration_seconds;
        config
    }

    /// Returns the PodSecurity defaults and exemptions from the admission configuration file.
    ///
    /// # Errors
    /// Fails if the file is invalid or configures any other plugin, because ignoring that would allow what
    /// the plugin forbids.
    pub(crate) fn pod_security(&self) -> Result<PodSecurityConfig, Failure> {
        let mut standards = PodSecurityConfig::default();
        let Some(path) = &self.admission_control_config_file else { return Ok(standards) };
        for PluginConfiguration { name, path: plugin_path, configuration } in
            read::<AdmissionConfiguration>(path)?.plugins
        {
            if name != "PodSecurity" {
                return Err(
                    format!("{}: there is no configuration of the plugin {name}", path.display()).into()
                );
            }
            // As upstream, a plugin's `path` is relative to the admission configuration file.
            let plugin_config: PodSecurityConfiguration = match configuration {
                Some(inline) => serde_json::from_value(inline)?,
                None => read(&path.parent().unwrap_or(Path::new("")).join(plugin_path))?,
            };
            let label = |(mode, level)| (format!("pod-security.kubernetes.io/{mode}"), level);
            standards.defaults = plugin_config.defaults.into_iter().map(label).collect();
            standards.exempt_namespaces = plugin_config.exemptions.namespaces;
            standards.exempt_users = plugin_config.exemptions.usernames;
            standards.exempt_runtime_classes = plugin_config.exemptions.runtime_classes;
        }
        Ok(standards)
    }
}
