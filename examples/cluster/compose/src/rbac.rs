//! The RBAC roles that the built-in components need in addition to the Kubernetes default roles.

use std::time::Duration;

use k8s_openapi::api::authorization::v1::{ResourceAttributes, SubjectAccessReview, SubjectAccessReviewSpec};
use k8s_openapi::api::rbac::v1::{
    ClusterRole, ClusterRoleBinding, PolicyRule, Role, RoleBinding, RoleRef, Subject,
};
use kube::api::{DeleteParams, DynamicObject, ObjectMeta};
use kube::{Api, Client, ResourceExt};
use kube_ctrl_informer::Field;
use serde::Deserialize;
use serde_json::to_value;

use crate::Failure;
use crate::objects::{all, apply};

const RBAC_GROUP: &str = "rbac.authorization.k8s.io";
/// The maximum number of SubjectAccessReview polls while waiting for a new permission to take effect.
const MAX_ACCESS_REVIEW_POLLS: usize = 2_000;
const ACCESS_REVIEW_INTERVAL: Duration = Duration::from_millis(5);

/// The name of the ClusterRole with which earlier releases combined the permissions of all controllers.
const ALL_CONTROLLERS_ROLE: &str = "controllers-of-one-process";

/// Lets `cloud-controller-manager` hold its Lease as `system:kube-controller-manager`, whose default role covers only
/// the Lease of that name.
///
/// # Errors
/// Returns an error if an API request fails.
pub async fn grant_cloud_controller_lease(admin: &Client) -> Result<(), Failure> {
    let mut lease = rule(&["get", "update"], "coordination.k8s.io", &["leases"]);
    lease.resource_names = Some(strings(&["cloud-controller-manager"]));

    let mut user = subject("User", "system:kube-controller-manager");
    user.api_group = Some(RBAC_GROUP.to_owned());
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
        delete_if_exists(&api, ALL_CONTROLLERS_ROLE).await?;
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
    let update = ["get", "list", "patch", "update", "watch"];
    let manage = ["create", "delete", "get", "list", "patch", "update", "watch"];
    let rules = [
        rule(&manage, "", &["persistentvolumes"]),
        rule(&update, "", &["persistentvolumeclaims", "persistentvolumeclaims/status"]),
        rule(&["get", "list", "watch"], "", &["nodes", "pods"]),
        // Without `get` and `create`, access to `nodes/proxy` does not allow exec.
        rule(&["update", "delete"], "", &["nodes/proxy"]),
        rule(&["get", "list", "watch"], "storage.k8s.io", &["storageclasses"]),
        rule(&["create", "patch", "update"], "", &["events"]),
    ];
    grant(admin, PROVISIONER, &rules, &account_subject(PROVISIONER)).await?;
    wait_until_allowed(admin, &account_user(PROVISIONER), "create", "persistentvolumes").await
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
    grant(admin, "system:network-policies", &rules, &account_subject(POLICIES)).await?;
    wait_until_allowed(admin, &account_user(POLICIES), "watch", "pods").await
}

/// The ServiceAccount in `kube-system` of the ingress controller, which serves Ingresses and Gateways.
pub const INGRESS: &str = "ingress";

/// Gateway API resources that the ingress controller watches. This list must stay as it is, since during an upgrade a
/// machine of an earlier release resets a role that lacks that exact rule.
pub(crate) const GATEWAY_RESOURCES: [&str; 5] =
    ["gatewayclasses", "gateways", "httproutes", "grpcroutes", "referencegrants"];
/// The other Gateway API resources that it watches, which get a rule of their own.
pub(crate) const MORE_GATEWAY_RESOURCES: [&str; 5] =
    ["listenersets", "tlsroutes", "tcproutes", "udproutes", "backendtlspolicies"];

/// Allows the ingress controller to watch Ingresses, Gateways and the objects that they reference, including
/// TLS Secrets, and to write statuses and Events.
///
/// # Errors
/// Returns an error if an API request fails or the permissions do not take effect.
pub async fn grant_ingress(admin: &Client) -> Result<(), Failure> {
    let ingresses = "networking.k8s.io";
    let gateways = "gateway.networking.k8s.io";
    let statuses = ["gatewayclasses/status", "gateways/status", "httproutes/status", "grpcroutes/status"];
    let more_statuses = MORE_GATEWAY_RESOURCES.map(|resource| format!("{resource}/status"));
    let rules = [
        rule(&LIST_WATCH, "", &["services", "secrets", "namespaces"]),
        rule(&LIST_WATCH, "", &["configmaps"]),
        rule(&LIST_WATCH, "", &["pods"]),
        rule(&LIST_WATCH, "discovery.k8s.io", &["endpointslices"]),
        rule(&LIST_WATCH, ingresses, &["ingresses", "ingressclasses", "networkpolicies"]),
        rule(&["patch"], ingresses, &["ingresses/status"]),
        rule(&LIST_WATCH, gateways, &GATEWAY_RESOURCES),
        rule(&LIST_WATCH, gateways, &MORE_GATEWAY_RESOURCES),
        rule(&["patch"], gateways, &statuses),
        rule(&["patch"], gateways, &more_statuses.each_ref().map(String::as_str)),
        rule(&["create", "patch"], "", &["events"]),
    ];
    grant(admin, "system:ingress", &rules, &account_subject(INGRESS)).await?;
    wait_until_allowed(admin, &account_user(INGRESS), "watch", "secrets").await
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
    grant(admin, "system:coredns", &rules, &account_subject("coredns")).await?;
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
    let read_metrics = rule(&["get", "list", "watch"], "metrics.k8s.io", &["pods", "nodes"]);
    let mut reader = cluster_role("cluster:aggregated-metrics-reader", vec![read_metrics]);
    for target in ["admin", "edit", "view"] {
        reader.labels_mut().insert(format!("{RBAC_GROUP}/aggregate-to-{target}"), "true".to_owned());
    }
    apply(&all::<ClusterRole>(admin), &to_value(reader)?).await?;

    let rules = [rule(&["get", "list"], "", &["nodes", "pods"]), rule(&["get"], "", &["nodes/proxy"])];
    grant(admin, "cluster:metrics", &rules, &account_subject("cluster-metrics")).await?;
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
            delete_if_exists(api, name).await?;
        }
    }
    Ok(())
}

async fn delete_if_exists(api: &Api<DynamicObject>, name: &str) -> Result<(), Failure> {
    match api.delete(name, &DeleteParams::default()).await {
        Ok(_) => Ok(()),
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// The verbs that an informer needs.
pub(crate) const LIST_WATCH: [&str; 2] = ["list", "watch"];

/// Returns the rule that allows `verbs` on all objects of `resources`.
pub(crate) fn rule(verbs: &[&str], group: &str, resources: &[&str]) -> PolicyRule {
    PolicyRule {
        verbs: strings(verbs),
        api_groups: Some(strings(&[group])),
        resources: Some(strings(resources)),
        ..PolicyRule::default()
    }
}

pub(crate) fn strings(items: &[&str]) -> Vec<String> {
    items.iter().copied().map(String::from).collect()
}

/// Returns the subject of a binding. The API server fills in its API group.
pub(crate) fn subject(kind: &str, name: &str) -> Subject {
    Subject { kind: kind.to_owned(), name: name.to_owned(), ..Subject::default() }
}

/// Returns the subject of a binding for a ServiceAccount in `kube-system`.
pub(crate) fn account_subject(account: &str) -> Subject {
    Subject { namespace: Some("kube-system".to_owned()), ..subject("ServiceAccount", account) }
}

/// Returns the subject of a binding for all nodes.
pub(crate) fn nodes_subject() -> Subject {
    subject("Group", "system:nodes")
}

/// Returns the user name of a ServiceAccount in `kube-system`.
pub(crate) fn account_user(account: &str) -> String {
    format!("system:serviceaccount:kube-system:{account}")
}

pub(crate) fn role(name: &str, rules: Vec<PolicyRule>) -> Role {
    Role { metadata: named(name), rules: Some(rules) }
}

/// Returns the RoleBinding that grants the Role of the same name to `subjects`.
pub(crate) fn role_binding(name: &str, subjects: Vec<Subject>) -> RoleBinding {
    RoleBinding { metadata: named(name), role_ref: role_ref("Role", name), subjects: Some(subjects) }
}

fn cluster_role(name: &str, rules: Vec<PolicyRule>) -> ClusterRole {
    ClusterRole { metadata: named(name), rules: Some(rules), aggregation_rule: None }
}

fn role_ref(kind: &str, name: &str) -> RoleRef {
    RoleRef { api_group: Field::of(RBAC_GROUP.to_owned()), kind: kind.to_owned(), name: name.to_owned() }
}

fn named(name: &str) -> ObjectMeta {
    ObjectMeta { name: Some(name.to_owned()), ..ObjectMeta::default() }
}

/// Applies a ClusterRole with `rules`, and a ClusterRoleBinding that binds it to `subject`.
pub(crate) async fn grant(
    admin: &Client,
    name: &str,
    rules: &[PolicyRule],
    subject: &Subject,
) -> Result<(), Failure> {
    let role = to_value(cluster_role(name, rules.to_vec()))?;
    apply(&all::<ClusterRole>(admin), &role).await?;

    let binding = to_value(ClusterRoleBinding {
        metadata: named(name),
        role_ref: role_ref("ClusterRole", name),
        subjects: Some(vec![subject.clone()]),
    })?;
    apply(&all::<ClusterRoleBinding>(admin), &binding).await
}

/// The part of an answered SubjectAccessReview that holds the decision.
#[derive(Default, Deserialize)]
#[serde(default)]
struct AnsweredReview {
    status: ReviewStatus,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ReviewStatus {
    allowed: bool,
}

/// Polls a SubjectAccessReview until a newly granted permission takes effect, usually within a few milliseconds.
pub(crate) async fn wait_until_allowed(
    admin: &Client,
    user: &str,
    verb: &str,
    resource: &str,
) -> Result<(), Failure> {
    let attributes = ResourceAttributes {
        verb: Some(verb.to_owned()),
        resource: Some(resource.to_owned()),
        ..ResourceAttributes::default()
    };
    let spec = SubjectAccessReviewSpec {
        user: Some(user.to_owned()),
        resource_attributes: Some(attributes),
        ..SubjectAccessReviewSpec::default()
    };
    let review = serde_json::to_vec(&SubjectAccessReview { spec, ..SubjectAccessReview::default() })?;

    for _ in 0..MAX_ACCESS_REVIEW_POLLS {
        let request = http::Request::post("/apis/authorization.k8s.io/v1/subjectaccessreviews")
            .header(http::header::CONTENT_TYPE, "application/json")
            .body(review.clone())?;
        let answer: AnsweredReview = admin.request(request).await?;
        if answer.status.allowed {
            return Ok(());
        }
        tokio::time::sleep(ACCESS_REVIEW_INTERVAL).await;
    }
    Err(format!("{user} has no permission to {verb} {resource}").into())
}
