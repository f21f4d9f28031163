//! What is not kept as it came: fields that mean nothing in this version, and amounts finer than a thousandth.

use serde_json::Value;

/// The way to objects, through lists where there are some, and what is done to each.
pub(super) type Line = (&'static [&'static str], Edit);

#[derive(Clone, Copy)]
pub(super) enum Edit {
    /// These fields are taken out.
    Omit(&'static [&'static str]),
    /// All fields but this are.
    Keep(&'static str),
    /// The amounts in these maps are rounded up.
    Round(&'static [&'static str]),
}
use Edit::{Keep, Omit, Round};
use kube_api_values::quantity::Quantity;

const RESOURCES: Edit = Round(&["limits", "requests"]);

/// Relative to a pod's or template's `spec`.
pub(super) const POD_SPEC: &[Line] = &[
    (&["containers", "resources"], RESOURCES),
    (&["initContainers", "resources"], RESOURCES),
    (&["resources"], RESOURCES),
];

pub(super) fn lines(group: &str, kind: &str) -> &'static [Line] {
    match (group, kind) {
        ("", "LimitRange") => &[(&["spec", "limits"], Round(&["max", "min", "default", "defaultRequest"]))],
        ("", "Node") => &[
            (&["spec"], Omit(&["configSource"])),
            (&["status"], Omit(&["config"])),
            (&["status"], Round(&["capacity", "allocatable"])),
        ],
        ("", "PersistentVolume") => &[(&["spec"], Round(&["capacity"]))],
        ("", "PersistentVolumeClaim") => {
            &[(&["spec", "resources"], RESOURCES), (&["status"], Round(&["capacity"]))]
        }
        ("", "ResourceQuota") => &[(&["spec"], Round(&["hard"]))],
        ("", "ServiceAccount") => &[(&["secrets"], Keep("name"))],
        // Defaults fill in the right ones.
        ("apps", "StatefulSet") => &[(&["spec", "volumeClaimTemplates"], Omit(&["apiVersion", "kind"]))],
        ("discovery.k8s.io", "EndpointSlice") => &[(&["endpoints"], Omit(&["deprecatedTopology"]))],
        _ => &[],
    }
}

pub(super) fn apply(lines: &[Line], object: &mut Value) {
    lines.iter().for_each(|(way, edit)| walk(object, way, *edit));
}

fn walk(value: &mut Value, way: &[&str], edit: Edit) {
    match (value, way, edit) {
        (Value::Array(list), ..) => list.iter_mut().for_each(|element| walk(element, way, edit)),
        (value, [name, rest @ ..], _) => {
            value.get_mut(*name).into_iter().for_each(|next| walk(next, rest, edit))
        }
        (Value::Object(map), [], Omit(names)) => names.iter().for_each(|name| _ = map.remove(*name)),
        (Value::Object(map), [], Keep(name)) => map.retain(|key, _| key == name),
        (Value::Object(map), [], Round(names)) => {
            let lists = map.iter_mut().filter(|(name, _)| names.contains(&name.as_str()));
            lists
                .filter_map(|(_, list)| list.as_object_mut())
                .flat_map(|list| list.values_mut())
                .for_each(round);
        }
        _ => {}
    }
}

fn round(value: &mut Value) {
    let fine = value.as_str().filter(|amount| amount.ends_with(['u', 'n']));
    if let Some(amount) =
        fine.and_then(|amount| amount.parse::<Quantity>().ok()).filter(|amount| amount.nanos() > 0)
    {
        *value = amount.with_nanos(i128::from(amount.millis()) * 1_000_000).to_string().into();
    }
}
