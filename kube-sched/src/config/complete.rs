//! Expands a scheduler configuration with all defaults, as upstream displays it.

use std::collections::BTreeSet;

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
    // `multiPoint` and `preScore` can enable plugins too, although they are no extension points of the framework.
    let sets = ExtensionPoint::ALL
        .iter()
        .map(|point| point.set(&profile.plugins))
        .chain([&profile.plugins.multi_point, &profile.plugins.pre_score]);
    let names: BTreeSet<_> = sets.flat_map(|set| &set.enabled).map(|entry| entry.name.as_str()).collect();

    let mut configs = Vec::new();
    for name in names {
        let configured = profile.plugin_args(name).and_then(Value::as_object);
        let args = match (default_args(name), configured) {
            (Some(defaults), configured) => merge_args(name, defaults, configured),
            // The defaults of other plugins are unknown, so their arguments are shown as they were given.
            (None, Some(configured)) => Value::Object(configured.clone()),
            (None, None) => continue,
        };
        configs.push(PluginConfigSection { name: name.to_owned(), args });
    }
    configs
}

/// Returns a plugin's default arguments, or `None` unless it is an in-tree plugin that takes arguments.
fn default_args(plugin: &str) -> Option<Value> {
    let resources = json!([{"name": "cpu", "weight": 1}, {"name": "memory", "weight": 1}]);
    let args = match plugin {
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
    };
    Some(args)
}

/// Overlays a plugin's default `args`, which are an object, with the configured fields, and adds their type.
fn merge_args(plugin: &str, mut args: Value, configured: Option<&Map<String, Value>>) -> Value {
    if let Some(configured) = configured {
        for (name, value) in configured {
            let mut value = value.clone();
            set_resource_defaults(&mut value, &args[name]);
            args[name] = value;
        }
    }

    args["apiVersion"] = API_VERSION.into();
    args["kind"] = format!("{plugin}Args").into();
    args
}

/// Replaces empty resource lists with the default list, and defaults missing or zero weights to 1.
fn set_resource_defaults(field: &mut Value, default: &Value) {
    match field {
        Value::Array(items) => {
            for item in items.iter_mut() {
                // Other lists, such as a shape or spread constraints, have items without a name.
                let is_resource = item.get("name").is_some();
                if is_resource && item["weight"].as_i64().unwrap_or(0) == 0 {
                    item["weight"] = 1.into();
                }
            }
            if items.is_empty()
                && let Some(default) = default.as_array()
            {
                items.clone_from(default);
            }
        }
        // A `scoringStrategy` has its resource list one level down.
        Value::Object(fields) if default.get("resources").is_some() => {
            let resources = fields.entry("resources").or_insert_with(|| json!([]));
            set_resource_defaults(resources, &default["resources"]);
        }
        _ => {}
    }
}
