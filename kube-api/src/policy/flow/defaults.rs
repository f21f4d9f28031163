//! The default FlowSchemas and PriorityLevelConfigurations, matching upstream's.

use serde_json::{Value, json};

use super::{GROUP, LEVELS, SCHEMAS};
use crate::catalog::view::StaticGroupResource;

/// A default FlowSchema or PriorityLevelConfiguration.
#[derive(Debug)]
pub(super) struct BootstrapFlowObject {
    pub(super) kind: StaticGroupResource,
    pub(super) name: &'static str,
    /// Whether the object is mandatory, so that its spec cannot be changed.
    pub(super) is_mandatory: bool,
    pub(super) object: Value,
}

/// The queuing priority levels: name, shares, lendable percent, and `[queues, handSize, queueLengthLimit]`.
const QUEUING_LEVELS: [(&str, u32, u32, [u32; 3]); 6] = [
    ("system", 30, 33, [64, 6, 50]),
    ("node-high", 40, 25, [64, 6, 50]),
    ("leader-election", 10, 0, [16, 4, 50]),
    ("workload-high", 40, 50, [128, 6, 50]),
    ("workload-low", 100, 90, [128, 6, 50]),
    ("global-default", 20, 50, [128, 6, 50]),
];

const ALL_USERS: &[&str] = &["group system:unauthenticated", "group system:authenticated"];
const SYSTEM_ACCOUNTS: &str = "account kube-system/*";
const CONTROLLER_MANAGER: &str = "user system:kube-controller-manager";
const SCHEDULER: &str = "user system:kube-scheduler";

/// The requests that a default FlowSchema matches.
#[derive(Clone, Copy)]
enum DefaultFlowSchemaRules {
    Everything,
    Probes,
    LeaderElection,
    Nodes,
}

/// A default FlowSchema: name, priority level, precedence, distinguisher method, subjects and matched requests.
type DefaultFlowSchemaDef =
    (&'static str, &'static str, u32, &'static str, &'static [&'static str], DefaultFlowSchemaRules);

const FLOW_SCHEMAS: [DefaultFlowSchemaDef; 11] = [
    ("exempt", "exempt", 1, "", &["group system:masters"], DefaultFlowSchemaRules::Everything),
    ("probes", "exempt", 2, "", ALL_USERS, DefaultFlowSchemaRules::Probes),
    (
        "system-leader-election",
        "leader-election",
        100,
        "ByUser",
        &[CONTROLLER_MANAGER, SCHEDULER, SYSTEM_ACCOUNTS],
        DefaultFlowSchemaRules::LeaderElection,
    ),
    ("system-node-high", "node-high", 400, "ByUser", &["group system:nodes"], DefaultFlowSchemaRules::Nodes),
    ("system-nodes", "system", 500, "ByUser", &["group system:nodes"], DefaultFlowSchemaRules::Everything),
    (
        "kube-controller-manager",
        "workload-high",
        800,
        "ByNamespace",
        &[CONTROLLER_MANAGER],
        DefaultFlowSchemaRules::Everything,
    ),
    ("kube-scheduler", "workload-high", 800, "ByNamespace", &[SCHEDULER], DefaultFlowSchemaRules::Everything),
    (
        "kube-system-service-accounts",
        "workload-high",
        900,
        "ByNamespace",
        &[SYSTEM_ACCOUNTS],
        DefaultFlowSchemaRules::Everything,
    ),
    (
        "service-accounts",
        "workload-low",
        9000,
        "ByUser",
        &["group system:serviceaccounts"],
        DefaultFlowSchemaRules::Everything,
    ),
    ("global-default", "global-default", 9900, "ByUser", ALL_USERS, DefaultFlowSchemaRules::Everything),
    ("catch-all", "catch-all", 10_000, "ByUser", ALL_USERS, DefaultFlowSchemaRules::Everything),
];

/// Returns all default priority levels and FlowSchemas.
pub(super) fn defaults() -> Vec<BootstrapFlowObject> {
    let exempt = json!({"type": "Exempt", "exempt": {"nominalConcurrencyShares": 0, "lendablePercent": 0}});
    let reject = json!({"type": "Reject"});
    let mut defaults = vec![level("exempt", &exempt), level("catch-all", &limited(5, 0, &reject))];
    defaults.extend(QUEUING_LEVELS.map(|(name, shares, lendable, [queues, hand, length])| {
        let queuing = json!({"queues": queues, "handSize": hand, "queueLengthLimit": length});
        level(name, &limited(shares, lendable, &json!({"type": "Queue", "queuing": queuing})))
    }));
    defaults.extend(FLOW_SCHEMAS.map(schema));
    defaults
}

fn limited(shares: u32, lendable: u32, response: &Value) -> Value {
    let limited =
        json!({"nominalConcurrencyShares": shares, "lendablePercent": lendable, "limitResponse": response});
    json!({"type": "Limited", "limited": limited})
}

fn level(name: &'static str, spec: &Value) -> BootstrapFlowObject {
    object(LEVELS, "PriorityLevelConfiguration", name, spec)
}

fn schema(
    (name, level, precedence, distinguisher, subjects, matched): DefaultFlowSchemaDef,
) -> BootstrapFlowObject {
    let mut rule = rules(matched);
    rule["subjects"] = subjects.iter().map(|subject| self::subject(subject)).collect();
    let mut spec = json!({
        "priorityLevelConfiguration": {"name": level}, "matchingPrecedence": precedence, "rules": [rule],
    });
    if !distinguisher.is_empty() {
        spec["distinguisherMethod"] = json!({"type": distinguisher});
    }
    object(SCHEMAS, "FlowSchema", name, &spec)
}

fn object(
    kind: StaticGroupResource,
    kind_name: &str,
    name: &'static str,
    spec: &Value,
) -> BootstrapFlowObject {
    let object = json!({
        "apiVersion": format!("{GROUP}/v1"), "kind": kind_name, "spec": spec,
        "metadata": {"name": name, "annotations": {"apf.kubernetes.io/autoupdate-spec": "true"}},
    });
    BootstrapFlowObject { kind, name, is_mandatory: matches!(name, "exempt" | "catch-all"), object }
}

fn subject(text: &str) -> Value {
    match text.split_once(' ') {
        Some(("group", name)) => json!({"kind": "Group", "group": {"name": name}}),
        Some(("account", account)) => {
            let (namespace, name) = account.split_once('/').unwrap_or_default();
            json!({"kind": "ServiceAccount", "serviceAccount": {"namespace": namespace, "name": name}})
        }
        _ => json!({"kind": "User", "user": {"name": text.trim_start_matches("user ")}}),
    }
}

fn rules(matched: DefaultFlowSchemaRules) -> Value {
    let leases = |verbs: &[&str]| json!({"verbs": verbs, "apiGroups": ["coordination.k8s.io"], "resources": ["leases"], "namespaces": ["*"]});
    match matched {
        DefaultFlowSchemaRules::Everything => json!({
            "resourceRules": [{"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"], "clusterScope": true, "namespaces": ["*"]}],
            "nonResourceRules": [{"verbs": ["*"], "nonResourceURLs": ["*"]}],
        }),
        DefaultFlowSchemaRules::Probes => {
            json!({"nonResourceRules": [{"verbs": ["get"], "nonResourceURLs": ["/healthz", "/readyz", "/livez"]}]})
        }
        DefaultFlowSchemaRules::LeaderElection => {
            json!({"resourceRules": [leases(&["get", "create", "update"])]})
        }
        DefaultFlowSchemaRules::Nodes => json!({"resourceRules": [
            {"verbs": ["*"], "apiGroups": [""], "resources": ["nodes", "nodes/status"], "clusterScope": true, "namespaces": ["*"]},
            leases(&["*"]),
        ]}),
    }
}
