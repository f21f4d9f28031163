//! The rules for workloads that run replicas of a pod template.

use kube_api_schema::pointer::JsonLookupExt;
use serde_json::Value;

use super::{BuiltinRules, pod, warnings};

/// The annotation that counts changes of a DaemonSet's template; legacy controllers read it.
const TEMPLATE_GENERATION_ANNOTATION: &str = "deprecated.daemonset.template.generation";

fn default_template(object: &mut Value) {
    pod::default_template(object, "/spec/template");
}

pub(super) fn with_template() -> BuiltinRules {
    BuiltinRules {
        set_defaults: default_template,
        pod_pointer: Some("/spec/template"),
        warnings: warnings::workload,
        spec_warnings: Some(warnings::workload_spec),
        ..BuiltinRules::NONE
    }
}

pub(super) fn deployment() -> BuiltinRules {
    BuiltinRules {
        on_status_update: |new, old| super::restore(new, old, "metadata", "labels"),
        ..with_template()
    }
}

pub(super) fn daemon_set() -> BuiltinRules {
    BuiltinRules {
        on_create: |set| {
            let generation = template_generation(set);
            set_template_generation(set, generation);
        },
        on_update: update_template_generation,
        ..with_template()
    }
}

fn set_template_generation(set: &mut Value, generation: i64) {
    if let Some(annotations) = super::object_at(set, &["metadata", "annotations"]) {
        annotations.insert(TEMPLATE_GENERATION_ANNOTATION.to_owned(), generation.to_string().into());
    }
}

fn template_generation(set: &Value) -> i64 {
    let annotation = set["metadata"]["annotations"][TEMPLATE_GENERATION_ANNOTATION].as_str();
    annotation.and_then(|text| text.parse::<i64>().ok()).unwrap_or(1).max(1)
}

fn update_template_generation(new: &mut Value, old: &Value) {
    let mut generation = template_generation(old);
    if new.at("/spec/template") != old.at("/spec/template") {
        generation = generation.saturating_add(1);
    }
    set_template_generation(new, generation);
}

pub(super) fn replication_controller() -> BuiltinRules {
    BuiltinRules { set_defaults: default_replication_controller, ..with_template() }
}

/// Defaults a ReplicationController's selector and labels to its template's labels.
fn default_replication_controller(object: &mut Value) {
    default_template(object);

    let Some(labels @ Value::Object(_)) = object.at("/spec/template/metadata/labels").cloned() else {
        return;
    };
    default_map(object, "spec", "selector", &labels);
    default_map(object, "metadata", "labels", &labels);
}

/// Sets a map in `spec` or `metadata` if it is absent or empty.
fn default_map(object: &mut Value, section: &str, key: &str, default: &Value) {
    if let Some(section) = super::object_at(object, &[section])
        && section.get(key).and_then(Value::as_object).is_none_or(serde_json::Map::is_empty)
    {
        section.insert(key.to_owned(), default.clone());
    }
}
