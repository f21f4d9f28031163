//! Table columns for admission, `APIService`, DRA, Service IP, volume attributes and flow control kinds.

use kube_api_schema::object::{list, text};
use kube_api_schema::pointer::JsonLookupExt;
use serde_json::Value;

use super::cell_format::{condition, joined};
use super::spec::CellSource::{Computed, Field};
use super::spec::{AGE, ColumnSpec, EMPTY, MissingCellValue, NAME, NONE, count, string};

/// Returns the columns of a kind, or `None` if it is not in this table.
pub(super) fn columns_for(kind: &str) -> Option<Vec<ColumnSpec>> {
    Some(match kind {
        "MutatingWebhookConfiguration" | "ValidatingWebhookConfiguration" => {
            vec![NAME, count("Webhooks", "/webhooks"), AGE]
        }
        "ValidatingAdmissionPolicy" => admission_policy_columns(count("Validations", "/spec/validations")),
        "MutatingAdmissionPolicy" => admission_policy_columns(count("Mutations", "/spec/mutations")),
        "ValidatingAdmissionPolicyBinding" | "MutatingAdmissionPolicyBinding" => vec![
            NAME,
            string("PolicyName", Field("/spec/policyName", EMPTY)),
            string("ParamRef", Computed(|o, _| param_ref(o).into())),
            AGE,
        ],
        "APIService" => vec![
            NAME,
            string("Service", Computed(|o, _| service(o).into())),
            string("Available", Computed(|o, _| available(o).into())),
            AGE,
        ],
        "IPAddress" => vec![NAME, string("ParentRef", Computed(|o, _| parent_ref(o).into()))],
        "ServiceCIDR" => vec![NAME, string("CIDRs", Computed(|o, _| joined(o, "/spec/cidrs", "", ""))), AGE],
        "VolumeAttributesClass" => vec![NAME, string("DriverName", Field("/driverName", EMPTY)), AGE],

        "ResourceClaim" => vec![NAME, string("State", Computed(|o, _| claim_state(o).into())), AGE],
        "ResourceSlice" => vec![
            NAME,
            string("Node", Field("/spec/nodeName", EMPTY)),
            string("Driver", Field("/spec/driver", EMPTY)),
            string("Pool", Field("/spec/pool/name", EMPTY)),
            AGE,
        ],
        "ComponentStatus" => vec![
            NAME,
            string("Status", Computed(|o, _| health(o).into())),
            string("Message", Field("/conditions/0/message", EMPTY)),
            string("Error", Field("/conditions/0/error", EMPTY)),
        ],
        _ => return None,
    })
}

pub(super) fn flow_control_columns(kind: &str) -> Option<Vec<ColumnSpec>> {
    let queuing = |name, pointer| string(name, Field(pointer, NONE));
    Some(match kind {
        "FlowSchema" => vec![
            NAME,
            string("PriorityLevel", Field("/spec/priorityLevelConfiguration/name", EMPTY)),
            string("MatchingPrecedence", Field("/spec/matchingPrecedence", MissingCellValue::Zero)),
            string("DistinguisherMethod", Field("/spec/distinguisherMethod/type", NONE)),
            AGE,
            string(
                "MissingPL",
                Computed(|o, _| condition(o, "Dangling").map_or("?", |c| text(c, "/status")).into()),
            ),
        ],
        "PriorityLevelConfiguration" => vec![
            NAME,
            string("Type", Field("/spec/type", EMPTY)),
            queuing("NominalConcurrencyShares", "/spec/limited/nominalConcurrencyShares"),
            queuing("Queues", "/spec/limited/limitResponse/queuing/queues"),
            queuing("HandSize", "/spec/limited/limitResponse/queuing/handSize"),
            queuing("QueueLengthLimit", "/spec/limited/limitResponse/queuing/queueLengthLimit"),
            AGE,
        ],
        _ => return None,
    })
}

fn admission_policy_columns(rules: ColumnSpec) -> Vec<ColumnSpec> {
    vec![NAME, rules, string("ParamKind", Computed(|o, _| param_kind(o).into())), AGE]
}

fn param_kind(policy: &Value) -> String {
    match policy.at("/spec/paramKind") {
        Some(kind) => format!("{}/{}", text(kind, "/apiVersion"), text(kind, "/kind")),
        None => "<unset>".to_owned(),
    }
}

fn param_ref(binding: &Value) -> String {
    let name = text(binding, "/spec/paramRef/name");
    let namespace = text(binding, "/spec/paramRef/namespace");
    match (name, binding.at("/spec/paramRef/selector")) {
        ("", Some(selector)) => {
            super::cell_format::selector(Some(selector)).as_str().unwrap_or_default().to_owned()
        }
        ("", None) => "<unset>".to_owned(),
        // An admission policy binding does not tell whether its `paramKind` is namespaced, so print `*` for a
        // missing namespace.
        _ if namespace.is_empty() => format!("*/{name}"),
        _ => format!("{namespace}/{name}"),
    }
}

fn service(object: &Value) -> String {
    match object.at("/spec/service") {
        Some(service) => format!("{}/{}", text(service, "/namespace"), text(service, "/name")),
        None => "Local".to_owned(),
    }
}

fn available(object: &Value) -> String {
    let Some(condition) = condition(object, "Available") else { return "Unknown".to_owned() };
    match (text(condition, "/status"), text(condition, "/reason")) {
        (status, reason) if status != "True" && !reason.is_empty() => format!("{status} ({reason})"),
        (status, _) => status.to_owned(),
    }
}

/// Formats an `IPAddress`'s `parentRef`, such as `services/default/kubernetes`.
fn parent_ref(address: &Value) -> String {
    let Some(parent) = address.at("/spec/parentRef") else { return "<none>".to_owned() };

    let resource = match text(parent, "/group") {
        "" => text(parent, "/resource").to_lowercase(),
        group => format!("{}.{group}", text(parent, "/resource")).to_lowercase(),
    };
    let parts = [resource.as_str(), text(parent, "/namespace"), text(parent, "/name")];
    parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("/")
}

fn claim_state(claim: &Value) -> String {
    let mut states = Vec::new();
    if claim.at("/metadata/deletionTimestamp").is_some() {
        states.push("deleted");
    }
    if claim.at("/status/allocation").is_some() {
        states.push("allocated");
        if !list(claim, "/status/reservedFor").is_empty() {
            states.push("reserved");
        }
    }

    if states.is_empty() { "pending".to_owned() } else { states.join(",") }
}

fn health(component: &Value) -> &'static str {
    let healthy =
        list(component, "/conditions").iter().find(|condition| text(condition, "/type") == "Healthy");
    match healthy.map(|condition| text(condition, "/status")) {
        Some("True") => "Healthy",
        Some(_) => "Unhealthy",
        None => "Unknown",
    }
}
