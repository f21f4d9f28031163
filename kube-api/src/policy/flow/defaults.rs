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

/// A default priority level that queues the requests for which it has no seats.
struct QueuingLevel {
    name: &'static str,
    shares: u32,
    lendable_percent: u32,
    queues: u32,
    hand_size: u32,
}

struct DefaultFlowSchema {
    name: &'static str,
    priority_level: &'static str,
    precedence: u32,
    distinguisher: Option<&'static str>,
    subjects: &'static [Subject],
    requests: Requests,
}

enum Subject {
    User(&'static str),
    Group(&'static str),
    /// All ServiceAccounts in this namespace.
    ServiceAccounts(&'static str),
}

/// The requests that a default FlowSchema matches.
enum Requests {
    All,
    Probes,
    LeaderElection,
    NodeHealth,
}

const QUEUE_LENGTH_LIMIT: u32 = 50;
const CATCH_ALL_SHARES: u32 = 5;

const QUEUING_LEVELS: [QueuingLevel; 6] = [
    QueuingLevel { name: "system", shares: 30, lendable_percent: 33, queues: 64, hand_size: 6 },
    QueuingLevel { name: "node-high", shares: 40, lendable_percent: 25, queues: 64, hand_size: 6 },
    QueuingLevel { name: "leader-election", shares: 10, lendable_percent: 0, queues: 16, hand_size: 4 },
    QueuingLevel { name: "workload-high", shares: 40, lendable_percent: 50, queues: 128, hand_size: 6 },
    QueuingLevel { name: "workload-low", shares: 100, lendable_percent: 90, queues: 128, hand_size: 6 },
    QueuingLevel { name: "global-default", shares: 20, lendable_percent: 50, queues: 128, hand_size: 6 },
];

const ALL_USERS: &[Subject] =
    &[Subject::Group("system:unauthenticated"), Subject::Group("system:authenticated")];
const NODES: Subject = Subject::Group("system:nodes");
const SYSTEM_ACCOUNTS: Subject = Subject::ServiceAccounts("kube-system");
const CONTROLLER_MANAGER: Subject = Subject::User("system:kube-controller-manager");
const SCHEDULER: Subject = Subject::User("system:kube-scheduler");

const FLOW_SCHEMAS: [DefaultFlowSchema; 11] = [
    DefaultFlowSchema {
        name: "exempt",
        priority_level: "exempt",
        precedence: 1,
        distinguisher: None,
        subjects: &[Subject::Group("system:masters")],
        requests: Requests::All,
    },
    DefaultFlowSchema {
        name: "probes",
        priority_level: "exempt",
        precedence: 2,
        distinguisher: None,
        subjects: ALL_USERS,
        requests: Requests::Probes,
    },
    DefaultFlowSchema {
        name: "system-leader-election",
        priority_level: "leader-election",
        precedence: 100,
        distinguisher: Some("ByUser"),
        subjects: &[CONTROLLER_MANAGER, SCHEDULER, SYSTEM_ACCOUNTS],
        requests: Requests::LeaderElection,
    },
    DefaultFlowSchema {
        name: "system-node-high",
        priority_level: "node-high",
        precedence: 400,
        distinguisher: Some("ByUser"),
        subjects: &[NODES],
        requests: Requests::NodeHealth,
    },
    DefaultFlowSchema {
        name: "system-nodes",
        priority_level: "system",
        precedence: 500,
        distinguisher: Some("ByUser"),
        subjects: &[NODES],
        requests: Requests::All,
    },
    DefaultFlowSchema {
        name: "kube-controller-manager",
        priority_level: "workload-high",
        precedence: 800,
        distinguisher: Some("ByNamespace"),
        subjects: &[CONTROLLER_MANAGER],
        requests: Requests::All,
    },
    DefaultFlowSchema {
        name: "kube-scheduler",
        priority_level: "workload-high",
        precedence: 800,
        distinguisher: Some("ByNamespace"),
        subjects: &[SCHEDULER],
        requests: Requests::All,
    },
    DefaultFlowSchema {
        name: "kube-system-service-accounts",
        priority_level: "workload-high",
        precedence: 900,
        distinguisher: Some("ByNamespace"),
        subjects: &[SYSTEM_ACCOUNTS],
        requests: Requests::All,
    },
    DefaultFlowSchema {
        name: "service-accounts",
        priority_level: "workload-low",
        precedence: 9000,
        distinguisher: Some("ByUser"),
        subjects: &[Subject::Group("system:serviceaccounts")],
        requests: Requests::All,
    },
    DefaultFlowSchema {
        name: "global-default",
        priority_level: "global-default",
        precedence: 9900,
        distinguisher: Some("ByUser"),
        subjects: ALL_USERS,
        requests: Requests::All,
    },
    DefaultFlowSchema {
        name: "catch-all",
        priority_level: "catch-all",
        precedence: 10_000,
        distinguisher: Some("ByUser"),
        subjects: ALL_USERS,
        requests: Requests::All,
    },
];

/// Returns all default priority levels and FlowSchemas.
pub(super) fn defaults() -> Vec<BootstrapFlowObject> {
    let exempt = json!({"type": "Exempt", "exempt": {"nominalConcurrencyShares": 0, "lendablePercent": 0}});
    let catch_all = limited_spec(CATCH_ALL_SHARES, 0, &json!({"type": "Reject"}));

    let mut defaults = vec![priority_level("exempt", &exempt), priority_level("catch-all", &catch_all)];
    defaults.extend(QUEUING_LEVELS.iter().map(QueuingLevel::to_object));
    defaults.extend(FLOW_SCHEMAS.iter().map(DefaultFlowSchema::to_object));
    defaults
}

impl QueuingLevel {
    fn to_object(&self) -> BootstrapFlowObject {
        let response = json!({
            "type": "Queue",
            "queuing": {"queues": self.queues, "handSize": self.hand_size, "queueLengthLimit": QUEUE_LENGTH_LIMIT},
        });
        priority_level(self.name, &limited_spec(self.shares, self.lendable_percent, &response))
    }
}

impl DefaultFlowSchema {
    fn to_object(&self) -> BootstrapFlowObject {
        let mut rule = self.requests.to_rule();
        rule["subjects"] = self.subjects.iter().map(Subject::to_json).collect();

        let mut spec = json!({
            "priorityLevelConfiguration": {"name": self.priority_level},
            "matchingPrecedence": self.precedence,
            "rules": [rule],
        });
        if let Some(distinguisher) = self.distinguisher {
            spec["distinguisherMethod"] = json!({"type": distinguisher});
        }
        object(SCHEMAS, "FlowSchema", self.name, &spec)
    }
}

impl Subject {
    fn to_json(&self) -> Value {
        match self {
            Self::User(name) => json!({"kind": "User", "user": {"name": name}}),
            Self::Group(name) => json!({"kind": "Group", "group": {"name": name}}),
            Self::ServiceAccounts(namespace) => {
                json!({"kind": "ServiceAccount", "serviceAccount": {"namespace": namespace, "name": "*"}})
            }
        }
    }
}

impl Requests {
    /// Returns a FlowSchema rule without subjects.
    fn to_rule(&self) -> Value {
        match self {
            Self::All => json!({
                "resourceRules": [cluster_wide_rule("*", &["*"])],
                "nonResourceRules": [{"verbs": ["*"], "nonResourceURLs": ["*"]}],
            }),
            Self::Probes => json!({
                "nonResourceRules": [{"verbs": ["get"], "nonResourceURLs": ["/healthz", "/readyz", "/livez"]}],
            }),
            Self::LeaderElection => json!({"resourceRules": [lease_rule(&["get", "create", "update"])]}),
            Self::NodeHealth => json!({
                "resourceRules": [cluster_wide_rule("", &["nodes", "nodes/status"]), lease_rule(&["*"])],
            }),
        }
    }
}

/// Builds a rule for every verb on these resources, at cluster scope and in all namespaces.
fn cluster_wide_rule(group: &str, resources: &[&str]) -> Value {
    json!({
        "verbs": ["*"],
        "apiGroups": [group],
        "resources": resources,
        "clusterScope": true,
        "namespaces": ["*"],
    })
}

fn lease_rule(verbs: &[&str]) -> Value {
    json!({"verbs": verbs, "apiGroups": ["coordination.k8s.io"], "resources": ["leases"], "namespaces": ["*"]})
}

fn limited_spec(shares: u32, lendable_percent: u32, limit_response: &Value) -> Value {
    json!({
        "type": "Limited",
        "limited": {
            "nominalConcurrencyShares": shares,
            "lendablePercent": lendable_percent,
            "limitResponse": limit_response,
        },
    })
}

fn priority_level(name: &'static str, spec: &Value) -> BootstrapFlowObject {
    object(LEVELS, "PriorityLevelConfiguration", name, spec)
}

fn object(
    kind: StaticGroupResource,
    kind_name: &str,
    name: &'static str,
    spec: &Value,
) -> BootstrapFlowObject {
    let object = json!({
        "apiVersion": format!("{GROUP}/v1"),
        "kind": kind_name,
        "spec": spec,
        "metadata": {"name": name, "annotations": {"apf.kubernetes.io/autoupdate-spec": "true"}},
    });
    BootstrapFlowObject { kind, name, is_mandatory: matches!(name, "exempt" | "catch-all"), object }
}
