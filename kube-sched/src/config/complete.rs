//! Expands a scheduler configuration with all defaults, as upstream displays it.

use serde_json::{Map, Value, json};

use super::document::{API_VERSION, KubeSchedulerConfiguration, KubeSchedulerProfile, PluginConfigSection};
use super::extension_point::ExtensionPoint;
use super::profile::multi_point_plugins;
use crate::internal::{
    DefaultPreemption, InterPodAffinity, NodeAffinity, NodeResourcesBalancedAllocation, NodeResourcesFit,
    PodTopologySpread, VolumeBinding,
};
use crate::plugins::DynamicResources;

/// Fills in the default plugins and plugin arguments of every profile.
pub(super) fn complete(document: &mut KubeSchedulerConfiguration) {
    for profile in &mut document.profiles {
        profile.plugins.multi_point.enabled = multi_point_plugins(profile);
        profile.plugin_config = plugin_configs(profile);
    }
}

/// Returns the defaulted arguments of each enabled plugin, sorted by plugin name.
fn plugin_configs(profile: &KubeSchedulerProfile) -> Vec<PluginConfigSection> {
    let sets = ExtensionPoint::ALL.iter().map(|point| point.set(&profile.plugins));
    let sets = sets.chain([&profile.plugins.multi_point, &profile.plugins.pre_score]);
    let mut names: Vec<_> = sets.flat_map(|set| &set.enabled).map(|entry| entry.name.as_str()).collect();
    names.sort_unstable();
    names.dedup();
    let complete = |name: &str| {
        let configured = profile.plugin_config.iter().find(|config| config.name == name);
        let configured = configured.and_then(|config| config.args.as_object());
        let args = match (default_args(name), configured) {
            (Some(defaults), configured) => merge_args(name, defaults, configured),
            (None, configured) => Value::Object(configured?.clone()),
        };
        Some(PluginConfigSection { name: name.to_owned(), args })
    };
    names.into_iter().filter_map(complete).collect()
}

/// Returns a plugin's default arguments, or `None` if the plugin takes no arguments.
fn default_args(plugin: &str) -> Option<Value> {
    let resources = json!([{"name": "cpu", "weight": 1}, {"name": "memory", "weight": 1}]);
    Some(match plugin {
        DefaultPreemption::NAME => {
            json!({"minCandidateNodesPercentage": 10, "minCandidateNodesAbsolute": 100})
        }
        DynamicResources::NAME => json!({"filterTimeout": "10s"}),
        InterPodAffinity::NAME => {
            json!({"hardPodAffinityWeight": 1, "ignorePreferredTermsOfExistingPods": false})
        }
        NodeAffinity::NAME => json!({}),
        NodeResourcesBalancedAllocation::NAME => json!({"resources": resources}),
        NodeResourcesFit::NAME => {
            json!({"scoringStrategy": {"resources": resources, "type": "LeastAllocated"}})
        }
        PodTopologySpread::NAME => json!({"defaultingType": "System"}),
        VolumeBinding::NAME => json!({"bindTimeoutSeconds": 600}),
        _ => return None,
    })
}

fn merge_args(plugin: &str, mut args: Value, configured: Option<&Map<String, Value>>) -> Value {
    if let Some(fields) = args.as_object_mut() {
        for (name, value) in configured.into_iter().flatten() {
            let default = fields.insert(name.clone(), value.clone()).unwrap_or_default();
            if let Some(field) = fields.get_mut(name) {
                set_resource_defaults(field, &default);
            }
        }
        fields.insert("apiVersion".to_owned(), API_VERSION.into());
        fields.insert("kind".to_owned(), format!("{plugin}Args").into());
    }
    args
}

/// Replaces empty resource lists with the default list, and defaults missing or zero weights to 1.
fn set_resource_defaults(field: &mut Value, default: &Value) {
    match field {
        Value::Array(items) => {
            let is_resource = |item: &&mut Value| item.get("name").is_some();
            for item in items.iter_mut().filter(is_resource) {
                if item["weight"].as_i64().unwrap_or_default() == 0 {
                    item["weight"] = 1.into();
                }
            }
            if let (true, Some(default)) = (items.is_empty(), default.as_array()) {
                items.clone_from(default);
            }
        }
        Value::Object(fields) if default.get("resources").is_some() => {
            let resources = fields.entry("resources").or_insert_with(|| json!([]));
            set_resource_defaults(resources, &default["resources"]);
        }
        _ => {}
    }
}
