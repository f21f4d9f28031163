//! Rights that the programs here need beside those of Kubernetes' own roles.

use std::time::Duration;

use k8s_openapi::api::rbac::v1::{ClusterRole, ClusterRoleBinding};
use kube::Client;
use kube::api::{DeleteParams, DynamicObject, ListParams};
use serde_json::{Value, json};

use crate::Failure;
use crate::objects::{all, apply};

const GROUP: &str = "rbac.authorization.k8s.io";
/// How often it is looked whether a right counts.
const PATIENCE: usize = 2_000;

/// The role with the permissions of all controllers.
const CONTROLLERS: &str = "controllers-of-one-process";

/// Lets the user `system:kube-controller-manager` do what all controllers may do. It has the right to make tokens for the service accounts that
/// its controllers act as, and needs their roles where it acts as itself, as earlier versions do.
///
/// # Errors
/// If the API server refuses it.
pub async fn grant_controllers(admin: &Client) -> Result<(), Failure> {
    let roles = all::<ClusterRole>(admin).list(&ListParams::default()).await?;
    let of_controllers = roles.items.into_iter().filter(|role| {
        role.metadata.name.as_ref().is_some_and(|name| name.starts_with("system:controller:"))
    });
    let mut rules: Vec<Value> = Vec::new();
    for role in of_controllers {
        for rule in role.data["rules"].as_array().into_iter().flatten() {
            if !rules.contains(rule) {
                rules.push(rule.clone());
            }
        }
    }
    let user = json!({"apiGroup": GROUP, "kind": "User", "name": "system:kube-controller-manager"});
    grant(admin, CONTROLLERS, &rules, &user).await
}

/// Takes these permissions away, if they were given.
///
/// # Errors
/// If the API server refuses it.
pub async fn revoke_controllers(admin: &Client) -> Result<(), Failure> {
    for api in [all::<ClusterRoleBinding>(admin), all::<ClusterRole>(admin)] {
        if api.get_metadata_opt(CONTROLLERS).await?.is_none() {
            continue;
        }
        match api.delete(CONTROLLERS, &DeleteParams::default()).await {
            Err(kube::Error::Api(status)) if status.code == 404 => {}
            deleted => drop(deleted?),
        }
    }
    Ok(())
}

/// The account in `kube-system` that makes volumes of folders.
pub const PROVISIONER: &str = "local-path-provisioner";

/// Lets the provisioner of local paths do its work. Kubernetes has no role for it, as it has for its own controllers.
///
/// # Errors
/// If the API server refuses it.
pub async fn grant_provisioner(admin: &Client) -> Result<(), Failure> {
    let write = ["create", "delete", "get", "list", "patch", "update", "watch"];
    let rules = [
        rule(&write, "", &["persistentvolumes"]),
        rule(&write[2..], "", &["persistentvolumeclaims", "persistentvolumeclaims/status"]),
        rule(&["get", "list", "watch"], "", &["nodes", "pods"]),
        // Without `get` and `create` that opens no shell.
        rule(&["update", "delete"], "", &["nodes/proxy"]),
        rule(&["get", "list", "watch"], "storage.k8s.io", &["storageclasses"]),
        rule(&["create", "patch", "update"], "", &["events"]),
    ];
    let account = json!({"kind": "ServiceAccount", "name": PROVISIONER, "namespace": "kube-system"});
    grant(admin, PROVISIONER, &rules, &account).await?;
    let user = format!("system:serviceaccount:kube-system:{PROVISIONER}");
    until_allowed(admin, &user, "create", "persistentvolumes").await
}

/// The account in `kube-system` that keeps network policies in force.
pub const POLICIES: &str = "network-policies";

/// Lets it see pods, their policies, and where built-in DNS and ingress answer.
///
/// # Errors
/// If the API server refuses it.
pub async fn grant_policies(admin: &Client) -> Result<(), Failure> {
    let rules = [
        rule(&FOLLOW, "", &["pods"]),
        rule(&["get", "list", "watch"], "", &["namespaces"]),
        rule(&FOLLOW, "networking.k8s.io", &["networkpolicies"]),
        rule(&FOLLOW, "discovery.k8s.io", &["endpointslices"]),
    ];
    let account = json!({"kind": "ServiceAccount", "name": POLICIES, "namespace": "kube-system"});
    grant(admin, "system:network-policies", &rules, &account).await?;
    let user = format!("system:serviceaccount:kube-system:{POLICIES}");
    until_allowed(admin, &user, "watch", "pods").await
}

/// The account in `kube-system` that serves Ingresses and Gateways.
pub const INGRESS: &str = "ingress";

/// Lets it see these with all that they name, certificates among them, and write their statuses and events.
///
/// # Errors
/// If the API server refuses it.
pub async fn grant_ingress(admin: &Client) -> Result<(), Failure> {
    let (ingresses, gateways) = ("networking.k8s.io", "gateway.networking.k8s.io");
    let of_gateways = ["gatewayclasses", "gateways", "httproutes", "grpcroutes", "referencegrants"];
    let statuses = ["gatewayclasses/status", "gateways/status", "httproutes/status", "grpcroutes/status"];
    let rules = [
        rule(&FOLLOW, "", &["services", "secrets", "namespaces"]),
        rule(&FOLLOW, "discovery.k8s.io", &["endpointslices"]),
        rule(&FOLLOW, ingresses, &["ingresses", "ingressclasses", "networkpolicies"]),
        rule(&["patch"], ingresses, &["ingresses/status"]),
        rule(&FOLLOW, gateways, &of_gateways),
        rule(&["patch"], gateways, &statuses),
        rule(&["create", "patch"], "", &["events"]),
    ];
    let account = json!({"kind": "ServiceAccount", "name": INGRESS, "namespace": "kube-system"});
    grant(admin, "system:ingress", &rules, &account).await?;
    let user = format!("system:serviceaccount:kube-system:{INGRESS}");
    until_allowed(admin, &user, "watch", "secrets").await
}

/// The account that cluster DNS acts as.
pub const DNS_ACCOUNT: &str = "system:serviceaccount:kube-system:coredns";

/// Gives cluster DNS the role that `kubeadm` gives it.
///
/// # Errors
/// If the API server refuses it.
pub async fn grant_dns(admin: &Client) -> Result<(), Failure> {
    let rules = [
        rule(&FOLLOW, "", &["endpoints", "services", "pods", "namespaces"]),
        rule(&FOLLOW, "discovery.k8s.io", &["endpointslices"]),
    ];
    let account = json!({"kind": "ServiceAccount", "name": "coredns", "namespace": "kube-system"});
    grant(admin, "system:coredns", &rules, &account).await?;
    until_allowed(admin, DNS_ACCOUNT, "watch", "services").await
}

/// The account that asks the nodes what their pods use.
pub const METRICS_ACCOUNT: &str = "system:serviceaccount:kube-system:cluster-metrics";

/// Gives that account what it needs, and lets everybody see metrics who may see the pods, as upstream's metrics-server comes with.
/// The names are not that one's, so that it can be installed and removed.
///
/// # Errors
/// If the API server refuses it.
pub async fn grant_metrics(admin: &Client) -> Result<(), Failure> {
    let name = "cluster:aggregated-metrics-reader";
    let labels =
        ["admin", "edit", "view"].map(|role| (format!("{GROUP}/aggregate-to-{role}"), Value::from("true")));
    let labels: serde_json::Map<_, _> = labels.into_iter().collect();
    let rules = [
        json!({"verbs": ["get", "list", "watch"], "apiGroups": ["metrics.k8s.io"], "resources": ["pods", "nodes"]}),
    ];
    let role = json!({"apiVersion": format!("{GROUP}/v1"), "kind": "ClusterRole",
        "metadata": {"name": name, "labels": labels}, "rules": rules});
    apply(&all::<ClusterRole>(admin), &role).await?;
    let rules = [
        json!({"verbs": ["get", "list"], "apiGroups": [""], "resources": ["nodes", "pods"]}),
        json!({"verbs": ["get"], "apiGroups": [""], "resources": ["nodes/proxy"]}),
    ];
    let account = json!({"kind": "ServiceAccount", "name": "cluster-metrics", "namespace": "kube-system"});
    grant(admin, "cluster:metrics", &rules, &account).await?;
    until_allowed(admin, METRICS_ACCOUNT, "list", "nodes").await
}

/// Removes the roles that earlier versions made under the names of upstream's metrics-server, whose own have labels that name it.
#[doc(hidden)]
pub async fn revoke_old_metrics(admin: &Client) -> Result<(), Failure> {
    let (roles, bindings) = (all::<ClusterRole>(admin), all::<ClusterRoleBinding>(admin));
    for (api, name) in [
        (&bindings, "system:metrics-server"),
        (&roles, "system:metrics-server"),
        (&roles, "system:aggregated-metrics-reader"),
    ] {
        let Some(DynamicObject { metadata, .. }) = api.get_opt(name).await? else { continue };
        let is_labelled = metadata.labels.iter().flatten().any(|(key, _)| !key.starts_with(GROUP));
        if !is_labelled && metadata.annotations.is_none() {
            match api.delete(name, &DeleteParams::default()).await {
                Err(kube::Error::Api(status)) if status.code == 404 => {}
                deleted => drop(deleted?),
            }
        }
    }
    Ok(())
}

/// What a cache of objects needs.
const FOLLOW: [&str; 2] = ["list", "watch"];

fn rule(verbs: &[&str], group: &str, resources: &[&str]) -> Value {
    json!({"verbs": verbs, "apiGroups": [group], "resources": resources})
}

/// Gives `subject` a ClusterRole with these rules.
pub(crate) async fn grant(
    admin: &Client,
    name: &str,
    rules: &[Value],
    subject: &Value,
) -> Result<(), Failure> {
    let role = json!({"apiVersion": format!("{GROUP}/v1"), "kind": "ClusterRole", "metadata": {"name": name}, "rules": rules});
    apply(&all::<ClusterRole>(admin), &role).await?;
    let role = json!({"apiGroup": GROUP, "kind": "ClusterRole", "name": name});
    let binding = json!({"apiVersion": format!("{GROUP}/v1"), "kind": "ClusterRoleBinding",
        "metadata": {"name": name}, "roleRef": role, "subjects": [subject]});
    apply(&all::<ClusterRoleBinding>(admin), &binding).await
}

/// Waits until the server goes by what was granted, a few milliseconds.
pub(crate) async fn until_allowed(
    admin: &Client,
    user: &str,
    verb: &str,
    resource: &str,
) -> Result<(), Failure> {
    let asked = json!({"user": user, "resourceAttributes": {"verb": verb, "resource": resource}});
    let review =
        json!({"apiVersion": "authorization.k8s.io/v1", "kind": "SubjectAccessReview", "spec": asked});
    for _ in 0..PATIENCE {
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
