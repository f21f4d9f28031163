//! The RBAC roles that the built-in components need in addition to the Kubernetes default roles.

use std::time::Duration;

use k8s_openapi::api::rbac::v1::{ClusterRole, ClusterRoleBinding};
use kube::Client;
use kube::api::{DeleteParams, DynamicObject};
use serde_json::{Value, json};

use crate::Failure;
use crate::objects::{all, apply};

const RBAC_GROUP: &str = "rbac.authorization.k8s.io";
/// The maximum number of SubjectAccessReview polls while waiting for a new permission to take effect.
const MAX_ACCESS_REVIEW_POLLS: usize = 2_000;

/// The name of the ClusterRole with which earlier releases combined the permissions of all controllers.
const ALL_CONTROLLERS_ROLE: &str = "controllers-of-one-process";

/// Lets `cloud-controller-manager` hold its Lease as `system:kube-controller-manager`, whose default role covers only
/// the Lease of that name.
///
/// # Errors
/// Returns an error if an API request fails.
pub async fn grant_cloud_controller_lease(admin: &Client) -> Result<(), Failure> {
    let mut lease = rule(&["get", "update"], "coordination.k8s.io", &["leases"]);
    lease["resourceNames"] = json!(["cloud-controller-manager"]);

    let user = json!({"apiGroup": RBAC_GROUP, "kind": "User", "name": "system:kube-controller-manager"});
    grant(admin, "cluster:cloud-controller-manager-lease", &[lease], &user).await
}

/// Revokes the combined controller permissions from `system:kube-controller-manager`, if they were granted.
///
/// # Errors
/// Returns an error if an API request fails.
pub async fn revoke_controllers(admin: &Client) -> Result<(), Failure> {
    for api in [all::<ClusterRoleBinding>(admin), all::<ClusterRole>(admin)] {
        if api.get_metadata_opt(ALL_CONTROLLERS_ROLE).await?.is_none() {
            continue;
        }
        match api.delete(ALL_CONTROLLERS_ROLE, &DeleteParams::default()).await {
            Err(kube::Error::Api(status)) if status.code == 404 => {}
            deleted => drop(deleted?),
        }
    }
    Ok(())
}

/// The ServiceAccount in `kube-system` of the local-path volume provisioner.
pub const PROVISIONER: &str = "local-path-provisioner";

/// Grants the local-path provisioner its permissions. Unlike the built-in controllers, it has no default role
/// in Kubernetes.
///
/// # Errors
/// Returns an error if an API request fails or the permissions do not take effect.
pub(crate) async fn grant_provisioner(admin: &Client) -> Result<(), Failure> {
    let write = ["create", "delete", "get", "list", "patch", "update", "watch"];
    let rules = [
        rule(&write, "", &["persistentvolumes"]),
        rule(&write[2..], "", &["persistentvolumeclaims", "persistentvolumeclaims/status"]),
        rule(&["get", "list", "watch"], "", &["nodes", "pods"]),
        // Without `get` and `create`, access to `nodes/proxy` does not allow exec.
        rule(&["update", "delete"], "", &["nodes/proxy"]),
        rule(&["get", "list", "watch"], "storage.k8s.io", &["storageclasses"]),
        rule(&["create", "patch", "update"], "", &["events"]),
    ];
    let account = json!({"kind": "ServiceAccount", "name": PROVISIONER, "namespace": "kube-system"});
    grant(admin, PROVISIONER, &rules, &account).await?;
    let user = format!("system:serviceaccount:kube-system:{PROVISIONER}");
    wait_until_allowed(admin, &user, "create", "persistentvolumes").await
}

/// The ServiceAccount in `kube-system` of the NetworkPolicy enforcer.
pub(crate) const POLICIES: &str = "network-policies";

/// Allows the NetworkPolicy enforcer to watch pods, namespaces, NetworkPolicies, and the Nodes and
/// EndpointSlices that locate built-in DNS and ingress, and to write Events.
///
/// # Errors
/// Returns an error if an API request fails or the permissions do not take effect.
pub(crate) async fn grant_policies(admin: &Client) -> Result<(), Failure> {
    let rules = [
        rule(&LIST_WATCH, "", &["pods"]),
        rule(&LIST_WATCH, "", &["nodes"]),
        rule(&["get", "list", "watch"], "", &["namespaces"]),
        rule(&LIST_WATCH, "networking.k8s.io", &["networkpolicies"]),
        rule(&LIST_WATCH, "discovery.k8s.io", &["endpointslices"]),
        rule(&["create", "patch"], "", &["events"]),
    ];
    let account = json!({"kind": "ServiceAccount", "name": POLICIES, "namespace": "kube-system"});
    grant(admin, "system:network-policies", &rules, &account).await?;
    let user = format!("system:serviceaccount:kube-system:{POLICIES}");
    wait_until_allowed(admin, &user, "watch", "pods").await
}

/// The ServiceAccount in `kube-system` of the ingress controller, which serves Ingresses and Gateways.
pub const INGRESS: &str = "ingress";

/// The Gateway API resources that the ingress controller watches, for one rule each. The first list must stay as it
/// is, since during an upgrade a machine of an earlier release resets a role that lacks that exact rule.
pub(crate) const GATEWAY_RESOURCES: [[&str; 5]; 2] = [
    ["gatewayclasses", "gateways", "httproutes", "grpcroutes", "referencegrants"],
    ["listenersets", "tlsroutes", "tcproutes", "udproutes", "backendtlspolicies"],
];

/// Allows the ingress controller to watch Ingresses, Gateways and the objects that they reference, including
/// TLS Secrets, and to write statuses and Events.
///
/// # Errors
/// Returns an error if an API request fails or the permissions do not take effect.
pub async fn grant_ingress(admin: &Client) -> Result<(), Failure> {
    let ingresses = "networking.k8s.io";
    let gateways = "gateway.networking.k8s.io";
    let statuses = ["gatewayclasses/status", "gateways/status", "httproutes/status", "grpcroutes/status"];
    let more_statuses = GATEWAY_RESOURCES[1].map(|resource| format!("{resource}/status"));
    let rules = [
        rule(&LIST_WATCH, "", &["services", "secrets", "namespaces"]),
        rule(&LIST_WATCH, "", &["configmaps"]),
        rule(&LIST_WATCH, "", &["pods"]),
        rule(&LIST_WATCH, "discovery.k8s.io", &["endpointslices"]),
        rule(&LIST_WATCH, ingresses, &["ingresses", "ingressclasses", "networkpolicies"]),
        rule(&["patch"], ingresses, &["ingresses/status"]),
        rule(&LIST_WATCH, gateways, &GATEWAY_RESOURCES[0]),
        rule(&LIST_WATCH, gateways, &GATEWAY_RESOURCES[1]),
        rule(&["patch"], gateways, &statuses),
        rule(&["patch"], gateways, &more_statuses.each_ref().map(String::as_str)),
        rule(&["create", "patch"], "", &["events"]),
    ];
    let account = json!({"kind": "ServiceAccount", "name": INGRESS, "namespace": "kube-system"});
    grant(admin, "system:ingress", &rules, &account).await?;
    let user = format!("system:serviceaccount:kube-system:{INGRESS}");
    wait_until_allowed(admin, &user, "watch", "secrets").await
}

/// The user name of the ServiceAccount that cluster DNS runs as.
pub(crate) const DNS_ACCOUNT: &str = "system:serviceaccount:kube-system:coredns";

/// Grants cluster DNS the same ClusterRole as `kubeadm` does, and permission to write Events.
///
/// # Errors
/// Returns an error if an API request fails or the permissions do not take effect.
pub(crate) async fn grant_dns(admin: &Client) -> Result<(), Failure> {
    let rules = [
        rule(&LIST_WATCH, "", &["endpoints", "services", "pods", "namespaces"]),
        rule(&LIST_WATCH, "discovery.k8s.io", &["endpointslices"]),
        rule(&["create", "patch"], "", &["events"]),
    ];
    let account = json!({"kind": "ServiceAccount", "name": "coredns", "namespace": "kube-system"});
    grant(admin, "system:coredns", &rules, &account).await?;
    wait_until_allowed(admin, DNS_ACCOUNT, "watch", "services").await
}

/// The user name of the ServiceAccount that scrapes resource metrics from the kubelets.
pub(crate) const METRICS_ACCOUNT: &str = "system:serviceaccount:kube-system:cluster-metrics";

/// Grants the metrics scraper its permissions, and aggregates read access to metrics into the `admin`, `edit`
/// and `view` roles, as upstream's metrics-server does. The role names differ from metrics-server's, so that
/// it can be installed and removed independently.
///
/// # Errors
/// Returns an error if an API request fails or the permissions do not take effect.
pub async fn grant_metrics(admin: &Client) -> Result<(), Failure> {
    let name = "cluster:aggregated-metrics-reader";
    let labels = ["admin", "edit", "view"]
        .map(|role| (format!("{RBAC_GROUP}/aggregate-to-{role}"), Value::from("true")));
    let labels: serde_json::Map<_, _> = labels.into_iter().collect();
    let rules = [
        json!({"verbs": ["get", "list", "watch"], "apiGroups": ["metrics.k8s.io"], "resources": ["pods", "nodes"]}),
    ];
    let role = json!({"apiVersion": format!("{RBAC_GROUP}/v1"), "kind": "ClusterRole",
        "metadata": {"name": name, "labels": labels}, "rules": rules});
    apply(&all::<ClusterRole>(admin), &role).await?;
    let rules = [
        json!({"verbs": ["get", "list"], "apiGroups": [""], "resources": ["nodes", "pods"]}),
        json!({"verbs": ["get"], "apiGroups": [""], "resources": ["nodes/proxy"]}),
    ];
    let account = json!({"kind": "ServiceAccount", "name": "cluster-metrics", "namespace": "kube-system"});
    grant(admin, "cluster:metrics", &rules, &account).await?;
    wait_until_allowed(admin, METRICS_ACCOUNT, "list", "nodes").await
}

/// Deletes the roles that earlier releases created under the names of upstream's metrics-server. The roles of
/// a real metrics-server are recognized by their labels and kept.
pub async fn revoke_old_metrics(admin: &Client) -> Result<(), Failure> {
    let roles = all::<ClusterRole>(admin);
    let bindings = all::<ClusterRoleBinding>(admin);
    for (api, name) in [
        (&bindings, "system:metrics-server"),
        (&roles, "system:metrics-server"),
        (&roles, "system:aggregated-metrics-reader"),
    ] {
        let Some(DynamicObject { metadata, .. }) = api.get_opt(name).await? else { continue };
        let is_labelled = metadata.labels.iter().flatten().any(|(key, _)| !key.starts_with(RBAC_GROUP));
        if !is_labelled && metadata.annotations.is_none() {
            match api.delete(name, &DeleteParams::default()).await {
                Err(kube::Error::Api(status)) if status.code == 404 => {}
                deleted => drop(deleted?),
            }
        }
    }
    Ok(())
}

/// The verbs that an informer needs.
const LIST_WATCH: [&str; 2] = ["list", "watch"];

fn rule(verbs: &[&str], group: &str, resources: &[&str]) -> Value {
    json!({"verbs": verbs, "apiGroups": [group], "resources": resources})
}

/// Applies a ClusterRole with `rules`, and a ClusterRoleBinding that binds it to `subject`.
pub(crate) async fn grant(
    admin: &Client,
    name: &str,
    rules: &[Value],
    subject: &Value,
) -> Result<(), Failure> {
    let role = json!({"apiVersion": format!("{RBAC_GROUP}/v1"), "kind": "ClusterRole", "metadata": {"name": name}, "rules": rules});
    apply(&all::<ClusterRole>(admin), &role).await?;
    let role = json!({"apiGroup": RBAC_GROUP, "kind": "ClusterRole", "name": name});
    let binding = json!({"apiVersion": format!("{RBAC_GROUP}/v1"), "kind": "ClusterRoleBinding",
        "metadata": {"name": name}, "roleRef": role, "subjects": [subject]});
    apply(&all::<ClusterRoleBinding>(admin), &binding).await
}

/// Polls a SubjectAccessReview until a newly granted permission takes effect, usually within a few milliseconds.
pub(crate) async fn wait_until_allowed(
    admin: &Client,
    user: &str,
    verb: &str,
    resource: &str,
) -> Result<(), Failure> {
    let spec = json!({"user": user, "resourceAttributes": {"verb": verb, "resource": resource}});
    let review =
        json!({"apiVersion": "authorization.k8s.io/v1", "kind": "SubjectAccessReview", "spec": spec});
    for _ in 0..MAX_ACCESS_REVIEW_POLLS {
        let request = http::Request::post("/apis/authorization.k8s.io/v1/subjectaccessreviews")
            .header(http::header::CONTENT_TYPE, "application/json")
            .body(review.to_string().into_bytes())?;
        if admin.request::<Value>(request).await?["status"]["allowed"] == true {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    Err(format!("{user} has no permission to {verb} {resource}").into())
}
