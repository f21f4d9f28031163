//! Cleans up incoming objects: drops fields that this API version does not use, and rounds quantities up to
//! milli-units.

use kube_api_values::quantity::Quantity;
use serde_json::{Map, Value};

use FieldCleanupAction::{KeepOnly, Omit, Round};

const NANOS_PER_MILLI: i128 = 1_000_000;

/// A field path, which descends through lists, and the edit to apply to each object at that path.
pub(super) type FieldNormalizationRule = (&'static [&'static str], FieldCleanupAction);

#[derive(Clone, Copy)]
pub(super) enum FieldCleanupAction {
    /// Removes these fields.
    Omit(&'static [&'static str]),
    /// Removes all fields except this one.
    KeepOnly(&'static str),
    /// Rounds the quantities in these resource lists up to milli-units.
    Round(&'static [&'static str]),
}

const ROUND_RESOURCES: FieldCleanupAction = Round(&["limits", "requests"]);

/// The rules that normalize fields, relative to the `spec` of a pod or pod template.
pub(super) const POD_SPEC: &[FieldNormalizationRule] = &[
    (&["containers", "resources"], ROUND_RESOURCES),
    (&["initContainers", "resources"], ROUND_RESOURCES),
    (&["resources"], ROUND_RESOURCES),
];

pub(super) fn rules_for(group: &str, kind: &str) -> &'static [FieldNormalizationRule] {
    match (group, kind) {
        ("", "LimitRange") => &[(&["spec", "limits"], Round(&["max", "min", "default", "defaultRequest"]))],
        ("", "Node") => &[
            (&["spec"], Omit(&["configSource"])),
            (&["status"], Omit(&["config"])),
            (&["status"], Round(&["capacity", "allocatable"])),
        ],
        ("", "PersistentVolume") => &[(&["spec"], Round(&["capacity"]))],
        ("", "PersistentVolumeClaim") => {
            &[(&["spec", "resources"], ROUND_RESOURCES), (&["status"], Round(&["capacity"]))]
        }
        ("", "ResourceQuota") => &[(&["spec"], Round(&["hard"]))],
        ("", "ServiceAccount") => &[(&["secrets"], KeepOnly("name"))],
        // Drop the `apiVersion` and `kind` of `volumeClaimTemplates`; defaulting then sets the correct values.
        ("apps", "StatefulSet") => &[(&["spec", "volumeClaimTemplates"], Omit(&["apiVersion", "kind"]))],
        ("discovery.k8s.io", "EndpointSlice") => &[(&["endpoints"], Omit(&["deprecatedTopology"]))],
        _ => &[],
    }
}

pub(super) fn apply(rules: &[FieldNormalizationRule], object: &mut Value) {
    for (path, action) in rules {
        apply_at_path(object, path, *action);
    }
}

fn apply_at_path(value: &mut Value, path: &[&str], action: FieldCleanupAction) {
    match (value, path) {
        (Value::Array(items), _) => {
            for item in items {
                apply_at_path(item, path, action);
            }
        }
        (Value::Object(map), [name, rest @ ..]) => {
            if let Some(field) = map.get_mut(*name) {
                apply_at_path(field, rest, action);
            }
        }
        (Value::Object(map), []) => apply_action(map, action),
        _ => {}
    }
}

fn apply_action(map: &mut Map<String, Value>, action: FieldCleanupAction) {
    match action {
        Omit(names) => {
            for name in names {
                map.remove(*name);
            }
        }
        KeepOnly(name) => map.retain(|key, _| key == name),
        Round(names) => {
            for (name, field) in map {
                if names.contains(&name.as_str())
                    && let Value::Object(resources) = field
                {
                    for quantity in resources.values_mut() {
                        round_up_to_millis(quantity);
                    }
                }
            }
        }
    }
}

fn round_up_to_millis(value: &mut Value) {
    // Only quantities in micro- or nano-units are parsed, which spares nearly all of them.
    if let Some(text) = value.as_str()
        && text.ends_with(['u', 'n'])
        && let Ok(quantity) = text.parse::<Quantity>()
        && quantity.nanos() > 0
    {
        let rounded = quantity.with_nanos(i128::from(quantity.millis()) * NANOS_PER_MILLI);
        *value = rounded.to_string().into();
    }
}
