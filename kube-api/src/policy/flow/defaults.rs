//! The objects that every cluster has, as upstream defines them.

use serde_json::{Value, json};

use super::{GROUP, LEVELS, SCHEMAS};
use crate::catalog::view::KindName;

/// An object that every cluster has.
#[derive(Debug)]
pub(super) struct Default {
    pub(super) kind: KindName,
    pub(super) name: &'static str,
    /// Whether nobody may change what it says.
    pub(super) is_mandatory: bool,
    pub(super) object: Value,
}

/// Levels that queue: name, shares, percent that may be lent, and queues, cards in a hand and requests in a queue.
const QUEUING: [(&str, u32, u32, [u32; 3]); 6] = [
    ("system", 30, 33, [64, 6, 50]),
    ("node-high", 40, 25, [64, 6, 50]),
    ("leader-election", 10, 0, [16, 4, 50]),
    ("workload-high", 40, 50, [128, 6, 50]),
    ("workload-low", 100, 90, [128, 6, 50]),
    ("global-default", 20, 50, [128, 6, 50]),
];

const EVERYBODY: &[&str] = &["group system:unauthenticated", "group system:authenticated"];
const SYSTEM_ACCOUNTS: &str = "account kube-system/*";
const MANAGER: &str = "user system:kube-controller-manager";
const SCHEDULER: &str = "user system:kube-scheduler";

/// What a schema is about.
#[derive(Clone, Copy)]
enum About {
    Everything,
    Probes,
    Election,
    Nodes,
}

/// Name, level, precedence, what tells flows apart, whose requests, and which.
type Line = (&'static str, &'static str, u32, &'static str, &'static [&'static str], About);

const FLOWS: [Line; 11] = [
    ("exempt", "exempt", 1, "", &["group system:masters"], About::Everything),
    ("probes", "exempt", 2, "", EVERYBODY, About::Probes),
    (
        "system-leader-election",
        "leader-election",
        100,
        "ByUser",
        &[MANAGER, SCHEDULER, SYSTEM_ACCOUNTS],
        About::Election,
    ),
    ("system-node-high", "node-high", 400, "ByUser", &["group system:nodes"], About::Nodes),
    ("system-nodes", "system", 500, "ByUser", &["group system:nodes"], About::Everything),
    ("kube-controller-manager", "workload-high", 800, "ByNamespace", &[MANAGER], About::Everything),
    ("kube-scheduler", "workload-high", 800, "ByNamespace", &[SCHEDULER], About::Everything),
    (
        "kube-system-service-accounts",
        "workload-high",
        900,
        "ByNamespace",
        &[SYSTEM_ACCOUNTS],
        About::Everything,
    ),
    (
        "service-accounts",
        "workload-low",
        9000,
        "ByUser",
        &["group system:serviceaccounts"],
        About::Everything,
    ),
    ("global-default", "global-default", 9900, "ByUser", EVERYBODY, About::Everything),
    ("catch-all", "catch-all", 10_000, "ByUser", EVERYBODY, About::Everything),
];

/// All of them.
pub(super) fn defaults() -> Vec<Default> {
    let exempt = json!({"type": "Exempt", "exempt": {"nominalConcurrencyShares": 0, "lendablePercent": 0}});
    let reject = json!({"type": "Reject"});
    let mut defaults = vec![level("exempt", &exempt), level("catch-all", &limited(5, 0, &reject))];
    defaults.extend(QUEUING.map(|(name, shares, lendable, [queues, hand, length])| {
        let queuing = json!({"queues": queues, "handSize": hand, "queueLengthLimit": length});
        level(name, &limited(shares, lendable, &json!({"type": "Queue", "queuing": queuing})))
    }));
    defaults.extend(FLOWS.map(schema));
    defaults
}

fn limited(shares: u32, lendable: u32, response: &Value) -> Value {
    let limited =
        json!({"nominalConcurrencyShares": shares, "lendablePercent": lendable, "limitResponse": response});
    json!({"type": "Limited", "limited": limited})
}

fn level(name: &'static str, spec: &Value) -> Default {
    object(LEVELS, "PriorityLevelConfiguration", name, spec)
}

fn schema((name, level, precedence, by, subjects, about): Line) -> Default {
    let mut rule = rules(about);
    rule["subjects"] = subjects.iter().map(|subject| self::subject(subject)).collect();
    let mut spec = json!({
        "priorityLevelConfiguration": {"name": level}, "matchingPrecedence": precedence, "rules": [rule],
    });
    if !by.is_empty() {
        spec["distinguisherMethod"] = json!({"type": by});
    }
    object(SCHEMAS, "FlowSchema", name, &spec)
}

fn object(kind: KindName, called: &str, name: &'static str, spec: &Value) -> Default {
    let object = json!({
        "apiVersion": format!("{GROUP}/v1"), "kind": called, "spec": spec,
        "metadata": {"name": name, "annotations": {"apf.kubernetes.io/autoupdate-spec": "true"}},
    });
    Default { kind, name, is_mandatory: matches!(name, "exempt" | "catch-all"), object }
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

fn rules(about: About) -> Value {
    let leases = |verbs: &[&str]| json!({"verbs": verbs, "apiGroups": ["coordination.k8s.io"], "resources": ["leases"], "namespaces": ["*"]});
    match about {
        About::Everything => json!({
            "resourceRules": [{"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"], "clusterScope": true, "namespaces": ["*"]}],
            "nonResourceRules": [{"verbs": ["*"], "nonResourceURLs": ["*"]}],
        }),
        About::Probes => {
            json!({"nonResourceRules": [{"verbs": ["get"], "nonResourceURLs": ["/healthz", "/readyz", "/livez"]}]})
        }
        About::Election => json!({"resourceRules": [leases(&["get", "create", "update"])]}),
        About::Nodes => json!({"resourceRules": [
            {"verbs": ["*"], "apiGroups": [""], "resources": ["nodes", "nodes/status"], "clusterScope": true, "namespaces": ["*"]},
            leases(&["*"]),
        ]}),
    }
}
