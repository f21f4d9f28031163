//! Converts the `extenders` of a `KubeSchedulerConfiguration` to the scheduler's extender configuration.

use std::path::PathBuf;

use serde_json::{Value, json};

use super::document::{ExtenderSection, ExtenderTlsSection, KubeSchedulerProfile, PluginConfigSection};
use crate::internal::NodeResourcesFit;
use crate::{ExtenderConfig, ExtenderTls};

impl ExtenderSection {
    /// Returns the extender's managed resources that have `ignoredByScheduler` set.
    pub(super) fn ignored_resources(&self) -> impl Iterator<Item = String> {
        self.managed_resources
            .iter()
            .filter(|resource| resource.ignored_by_scheduler)
            .map(|resource| resource.name.clone())
    }
}

impl KubeSchedulerProfile {
    /// Adds `resources` to the `ignoredResources` of `NodeResourcesFit`.
    pub(super) fn add_ignored_resources(&mut self, resources: &[String]) {
        if resources.is_empty() {
            return;
        }

        let args = self.plugin_args_mut(NodeResourcesFit::NAME);
        if args.is_null() {
            *args = json!({});
        }

        // Arguments of another shape are left for the plugin to reject.
        let Some(fields) = args.as_object_mut() else { return };
        let Value::Array(ignored) = fields.entry("ignoredResources").or_insert_with(|| json!([])) else {
            return;
        };

        for resource in resources {
            let resource = Value::from(resource.as_str());
            if !ignored.contains(&resource) {
                ignored.push(resource);
            }
        }
    }

    /// Returns a plugin's arguments, after adding a `pluginConfig` entry for it if it has none.
    fn plugin_args_mut(&mut self, plugin: &str) -> &mut Value {
        let config = match self.plugin_config.iter().position(|config| config.name == plugin) {
            Some(index) => &mut self.plugin_config[index],
            None => self
                .plugin_config
                .push_mut(PluginConfigSection { name: plugin.to_owned(), args: Value::Null }),
        };
        &mut config.args
    }
}

impl From<ExtenderSection> for ExtenderConfig {
    fn from(section: ExtenderSection) -> Self {
        let http_timeout = if section.http_timeout.is_zero() {
            Self::default().http_timeout
        } else {
            section.http_timeout.unsigned_abs()
        };

        Self {
            url_prefix: section.url_prefix,
            filter_verb: section.filter_verb,
            prioritize_verb: section.prioritize_verb,
            preempt_verb: section.preempt_verb,
            bind_verb: section.bind_verb,
            weight: section.weight,
            http_timeout,
            node_cache_capable: section.node_cache_capable,
            managed_resources: section.managed_resources.into_iter().map(|resource| resource.name).collect(),
            ignorable: section.ignorable,
            tls: section.tls_config.map(Into::into),
        }
    }
}

impl From<ExtenderTlsSection> for ExtenderTls {
    fn from(section: ExtenderTlsSection) -> Self {
        Self {
            insecure: section.insecure,
            server_name: non_empty(section.server_name),
            cert_file: non_empty(section.cert_file).map(PathBuf::from),
            key_file: non_empty(section.key_file).map(PathBuf::from),
            ca_file: non_empty(section.ca_file).map(PathBuf::from),
            cert_data: non_empty(section.cert_data),
            key_data: non_empty(section.key_data),
            ca_data: non_empty(section.ca_data),
        }
    }
}

/// Returns `None` for an empty string, which in a configuration file means that the field is unset.
pub(super) fn non_empty(text: String) -> Option<String> {
    if text.is_empty() { None } else { Some(text) }
}
