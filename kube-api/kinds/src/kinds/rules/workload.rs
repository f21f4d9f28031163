//! Kinds that hold a pod template and keep replicas of it.

use kube_api_schema::pointer::Reach;
use serde_json::Value;

use super::{Rules, pod, warnings};

fn default_template(object: &mut Value) {
    pod::default_template(object, "/spec/template");
}

pub(super) fn with_template() -> Rules {
    Rules { default: default_template, pods: "/spec/template", warnings: warnings::template, ..Rules::NONE }
}

pub(super) fn deployment() -> Rules {
    Rules { status: |new, old| super::restore(new, old, "metadata", "labels"), ..with_template() }
}

pub(super) fn daemon_set() -> Rules {
    Rules { create: |set| set_generation(set, 1), update: count_templates, ..with_template() }
}

/// Tells how often the template of a daemon set has changed; controllers of old read it.
const GENERATION: &str = "deprecated.daemonset.template.generation";

fn set_generation(set: &mut Value, generation: i64) {
    if let Some(annotations) = super::object_at(set, &["metadata", "annotations"]) {
        annotations.insert(GENERATION.to_owned(), generation.to_string().into());
    }
}

fn count_templates(new: &mut Value, old: &Value) {
    let annotations = old.at("/metadata/annotations");
    let before = annotations.and_then(|annotations| annotations.get(GENERATION)?.as_str()?.parse().ok());
    let changed = new.at("/spec/template") != old.at("/spec/template");
    set_generation(new, before.unwrap_or(1).max(1) + i64::from(changed));
}

pub(super) fn replication_controller() -> Rules {
    Rules { default: default_controller, pods: "/spec/template", warnings: warnings::template, ..Rules::NONE }
}

/// Selector and labels default to the template's labels.
fn default_controller(object: &mut Value) {
    default_template(object);
    let Some(labels) = object.at("/spec/template/metadata/labels").filter(|l| l.is_object()).cloned() else {
        return;
    };
    for (path, key) in [("spec", "selector"), ("metadata", "labels")] {
        if let Some(map) = super::object_at(object, &[path])
            && map.get(key).and_then(Value::as_object).is_none_or(serde_json::Map::is_empty)
        {
            map.insert(key.to_owned(), labels.clone());
        }
    }
}
