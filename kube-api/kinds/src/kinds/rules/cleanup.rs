//! Cleans up incoming objects: drops fields that this API version does not use, and rounds quantities up to
//! milli-units.

use serde_json::Value;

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
use FieldCleanupAction::{KeepOnly, Omit, Round};
use kube_api_values::quantity::Quantity;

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
    rules.iter().for_each(|(path, edit)| apply_at_path(object, path, *edit));
}

fn apply_at_path(value: &mut Value, path: &[&str], edit: FieldCleanupAction) {
    match (value, path, edit) {
        (Value::Array(list), ..) => list.iter_mut().for_each(|element| apply_at_path(element, path, edit)),
        (value, [name, rest @ ..], _) => {
            value.get_mut(*name).into_iter().for_each(|next| apply_at_path(next, rest, edit))
        }
        (Value::Object(map), [], Omit(names)) => names.iter().for_each(|name| _ = map.remove(*name)),
        (Value::Object(map), [], KeepOnly(name)) => map.retain(|key, _| key == name),
        (Value::Object(map), [], Round(names)) => {
            let lists = map.iter_mut().filter(|(name, _)| names.contains(&name.as_str()));
            lists
                .filter_map(|(_, list)| list.as_object_mut())
                .flat_map(|list| list.values_mut())
                .for_each(round_up_to_millis);
        }
        _ => {}
    }
}

fn round_up_to_millis(value: &mut Value) {
    let sub_milli = value.as_str().filter(|amount| amount.ends_with(['u', 'n']));
    if let Some(amount) =
        sub_milli.and_then(|amount| amount.parse::<Quantity>().ok()).filter(|amount| amount.nanos() > 0)
    {
        *value = amount.with_nanos(i128::from(amount.millis()) * 1_000_000).to_string().into();
    }
}
