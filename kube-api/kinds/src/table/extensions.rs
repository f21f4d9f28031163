//! The columns of kinds that extend the server, hand out devices, addresses and room, or say who is served first.

use serde_json::Value;

use super::cells::{AGE, NAME, string};
use super::printer::{Cell, Heading, Missing};
use super::words::{joined, list, text};

use Cell::{At, By, Count};
use kube_api_schema::pointer::Reach;

const EMPTY: Missing = Missing::Text("");
const NONE: Missing = Missing::Text("<none>");

const fn count(name: &'static str, pointer: &'static str) -> Heading {
    (name, "integer", 0, Count(pointer))
}

/// The columns of a kind; empty: name and age only.
pub(super) fn headings(kind: &str) -> Vec<Heading> {
    match kind {
        "MutatingWebhookConfiguration" | "ValidatingWebhookConfiguration" => {
            vec![NAME, count("Webhooks", "/webhooks"), AGE]
        }
        "ValidatingAdmissionPolicy" => policy(count("Validations", "/spec/validations")),
        "MutatingAdmissionPolicy" => policy(count("Mutations", "/spec/mutations")),
        "ValidatingAdmissionPolicyBinding" | "MutatingAdmissionPolicyBinding" => vec![
            NAME,
            string("PolicyName", At("/spec/policyName", EMPTY)),
            string("ParamRef", By(|o, _| param_ref(o).into())),
            AGE,
        ],
        "APIService" => vec![
            NAME,
            string("Service", By(|o, _| service(o).into())),
            string("Available", By(|o, _| available(o).into())),
            AGE,
        ],
        "IPAddress" => vec![NAME, string("ParentRef", By(|o, _| parent(o).into()))],
        "ServiceCIDR" => vec![NAME, string("CIDRs", By(|o, _| joined(o, "/spec/cidrs", "", ""))), AGE],
        "VolumeAttributesClass" => vec![NAME, string("DriverName", At("/driverName", EMPTY)), AGE],

        "ResourceClaim" => vec![NAME, string("State", By(|o, _| claim_state(o).into())), AGE],
        "ResourceSlice" => vec![
            NAME,
            string("Node", At("/spec/nodeName", EMPTY)),
            string("Driver", At("/spec/driver", EMPTY)),
            string("Pool", At("/spec/pool/name", EMPTY)),
            AGE,
        ],
        "ComponentStatus" => vec![
            NAME,
            string("Status", By(|o, _| health(o).into())),
            string("Message", At("/conditions/0/message", EMPTY)),
            string("Error", At("/conditions/0/error", EMPTY)),
        ],
        _ => priority(kind),
    }
}

fn priority(kind: &str) -> Vec<Heading> {
    let queuing = |name, pointer| string(name, At(pointer, NONE));
    match kind {
        "FlowSchema" => vec![
            NAME,
            string("PriorityLevel", At("/spec/priorityLevelConfiguration/name", EMPTY)),
            string("MatchingPrecedence", At("/spec/matchingPrecedence", Missing::Zero)),
            string("DistinguisherMethod", At("/spec/distinguisherMethod/type", NONE)),
            AGE,
            string(
                "MissingPL",
                By(|o, _| condition(o, "Dangling").map_or("?", |c| text(c, "/status")).into()),
            ),
        ],
        "PriorityLevelConfiguration" => vec![
            NAME,
            string("Type", At("/spec/type", EMPTY)),
            queuing("NominalConcurrencyShares", "/spec/limited/nominalConcurrencyShares"),
            queuing("Queues", "/spec/limited/limitResponse/queuing/queues"),
            queuing("HandSize", "/spec/limited/limitResponse/queuing/handSize"),
            queuing("QueueLengthLimit", "/spec/limited/limitResponse/queuing/queueLengthLimit"),
            AGE,
        ],
        _ => Vec::new(),
    }
}

fn policy(rules: Heading) -> Vec<Heading> {
    vec![NAME, rules, string("ParamKind", By(|o, _| param_kind(o).into())), AGE]
}

fn param_kind(policy: &Value) -> String {
    match policy.at("/spec/paramKind") {
        Some(kind) => format!("{}/{}", text(kind, "/apiVersion"), text(kind, "/kind")),
        None => "<unset>".to_owned(),
    }
}

fn param_ref(binding: &Value) -> String {
    let (name, namespace) = (text(binding, "/spec/paramRef/name"), text(binding, "/spec/paramRef/namespace"));
    match (name, binding.at("/spec/paramRef/selector")) {
        ("", Some(selector)) => {
            super::words::selector(Some(selector)).as_str().unwrap_or_default().to_owned()
        }
        ("", None) => "<unset>".to_owned(),
        // Whether the parameters have namespaces cannot be told from here.
        _ if namespace.is_empty() => format!("*/{name}"),
        _ => format!("{namespace}/{name}"),
    }
}

fn condition<'v>(object: &'v Value, ty: &str) -> Option<&'v Value> {
    list(object, "/status/conditions").iter().find(|condition| text(condition, "/type") == ty)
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

/// `services/default/kubernetes`.
fn parent(address: &Value) -> String {
    let of = |key: &str| text(address, &format!("/spec/parentRef/{key}"));
    if address.at("/spec/parentRef").is_none() {
        return "<none>".to_owned();
    }
    let dot = if of("group").is_empty() { "" } else { "." };
    let resource = format!("{}{dot}{}", of("resource"), of("group")).to_lowercase();
    let parts = [resource.as_str(), of("namespace"), of("name")];
    parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("/")
}

fn claim_state(claim: &Value) -> String {
    let deleted = claim.at("/metadata/deletionTimestamp").is_some();
    let allocated = claim.at("/status/allocation").is_some();
    let reserved = allocated && !list(claim, "/status/reservedFor").is_empty();
    let states = [
        (deleted, "deleted"),
        (!deleted && !allocated, "pending"),
        (allocated, "allocated"),
        (reserved, "reserved"),
    ];
    let states = states.into_iter().filter(|(is, _)| *is).map(|(_, state)| state);
    states.collect::<Vec<_>>().join(",")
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
