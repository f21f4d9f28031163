//! The schemas of statuses.

use serde_json::{Value, json};

use super::gateway::{address, route_kinds};
use super::reference::{LABEL_VALUE, controller_name, parent_reference, subdomain, subdomain_pattern};
use super::schema::{Schema, int32, keyed_list, list, non_empty, object, one_of, string, text, typed};

pub(super) fn gateway_class() -> Schema {
    pending(&["Accepted"])
        .field("supportedFeatures", keyed_list(64, "name", object().required("name", string())))
}

pub(super) fn gateway() -> Schema {
    listener_set()
        .field("addresses", list(16, address().required("value", non_empty(253))))
        .field("attachedListenerSets", int32())
}

pub(super) fn listener_set() -> Schema {
    let listener = object()
        .required("name", subdomain())
        .required("attachedRoutes", int32())
        .required("conditions", conditions())
        .field("supportedKinds", route_kinds());
    pending(&["Accepted", "Programmed"]).field("listeners", keyed_list(64, "name", listener))
}

pub(super) fn route() -> Schema {
    object().required("parents", list(32, controller_entry("parentRef")))
}

pub(super) fn policy() -> Schema {
    object().required("ancestors", list(16, controller_entry("ancestorRef")))
}

/// One controller's conditions for the parent or ancestor that `reference_field` names.
fn controller_entry(reference_field: &str) -> Schema {
    object()
        .required(reference_field, parent_reference())
        .required("controllerName", controller_name())
        .required("conditions", conditions().at_least_one())
}

/// A status whose conditions of these types are unknown until a controller writes them.
fn pending(types: &[&str]) -> Schema {
    let unknown: Value = types.iter().copied().map(pending_condition).collect();
    object()
        .defaults_to(json!({"conditions": unknown}))
        .field("conditions", conditions().defaults_to(unknown))
}

fn pending_condition(kind: &str) -> Value {
    json!({
        "type": kind,
        "status": "Unknown",
        "reason": "Pending",
        "message": "Waiting for controller",
        "lastTransitionTime": "1970-01-01T00:00:00Z",
    })
}

fn conditions() -> Schema {
    let condition = object()
        .required("type", text(316).matching(&format!("({}/)?{LABEL_VALUE}", subdomain_pattern())))
        .required("status", one_of(&["True", "False", "Unknown"]))
        .required("reason", non_empty(1024).matching("[A-Za-z]([A-Za-z0-9_,:]*[A-Za-z0-9_])?"))
        .required("message", text(32_768))
        .required("lastTransitionTime", string().with("format", "date-time"))
        .field("observedGeneration", typed("integer").with("format", "int64").with("minimum", 0));
    keyed_list(8, "type", condition)
}
