//! What proxies may do beyond the role `system:ingress`. A worker reads under its node's name, and of all Secrets only those that are served.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::{Failure, objects, rbac};
use k8s_openapi::api::rbac::v1::{Role, RoleBinding};
use kube::api::ListParams;
use kube::{Client, ResourceExt};
use kube_ctrl_informer::Key;
use serde_json::{Value, json};
use tokio::sync::watch;

const VERSION: &str = "rbac.authorization.k8s.io/v1";
/// The Role and its binding in each namespace.
const SECRETS: &str = "cluster:ingress-secrets";
/// After this time what failed is tried again, and what somebody changed is put right.
const AGAIN: [Duration; 2] = [Duration::from_secs(5), Duration::from_secs(60)];

fn nodes() -> Value {
    json!({"kind": "Group", "name": "system:nodes"})
}

fn role_and_binding(rules: &Value) -> [Value; 2] {
    let binding = json!({"apiVersion": VERSION, "kind": "RoleBinding", "metadata": {"name": SECRETS},
        "roleRef": {"kind": "Role", "name": SECRETS}, "subjects": [nodes()]});
    [json!({"apiVersion": VERSION, "kind": "Role", "metadata": {"name": SECRETS}, "rules": rules}), binding]
}

/// Lets the proxy make a load balancer for each Gateway.
pub(super) async fn gateway_addresses(admin: &Client) -> Result<(), Failure> {
    let rule = json!({"verbs": ["create", "patch", "delete"], "apiGroups": ["", "discovery.k8s.io"], "resources": ["services", "endpointslices"]});
    let account = json!({"kind": "ServiceAccount", "name": rbac::INGRESS, "namespace": "kube-system"});
    rbac::grant(admin, "cluster:gateway-addresses", &[rule], &account).await?;
    rbac::until_allowed(
        admin,
        &format!("system:serviceaccount:kube-system:{}", rbac::INGRESS),
        "create",
        "services",
    )
    .await
}

/// Lets nodes see Ingresses and Gateways. Services, EndpointSlices and namespaces they see for kube-proxy and DNS.
pub(super) async fn routes(admin: &Client) -> Result<(), Failure> {
    let rule = |group: &str, resources: &[&str]| json!({"verbs": ["list", "watch"], "apiGroups": [group], "resources": resources});
    let gateways = ["gatewayclasses", "gateways", "httproutes", "grpcroutes", "referencegrants"];
    let rules = [
        rule("networking.k8s.io", &["ingresses", "ingressclasses"]),
        rule("gateway.networking.k8s.io", &gateways),
    ];
    rbac::grant(admin, "cluster:nodes-serve-ingress", &rules, &nodes()).await
}

/// Lets nodes watch the Secrets that are `used`, while this machine leads and there are workers.
pub(super) async fn secrets(
    admin: Client,
    mut used: watch::Receiver<BTreeSet<Key>>,
    mut has_workers: watch::Receiver<Option<bool>>,
) {
    loop {
        let (all, workers) = (used.borrow_and_update().clone(), *has_workers.borrow_and_update());
        let mut failed = None;
        if let Some(workers) = workers {
            failed = write(&admin, if workers { all } else { BTreeSet::new() }).await.err();
        }
        let pause = AGAIN[usize::from(failed.is_none())];
        failed
            .into_iter()
            .for_each(|error| tracing::warn!(%error, "failed to let workers read the Secrets of Ingresses"));
        tokio::select! {
            Ok(()) = used.changed() => {}
            Ok(()) = has_workers.changed() => {}
            () = tokio::time::sleep(pause) => {}
        }
    }
}

/// A namespace that refuses it does not cost the others theirs.
async fn write(admin: &Client, used: BTreeSet<Key>) -> Result<(), Failure> {
    let mut wanted = BTreeMap::<String, Vec<String>>::new();
    let ours = ListParams::default().fields(&format!("metadata.name={SECRETS}"));
    let roles = objects::all::<Role>(admin).list(&ours).await?.items;
    let bound: BTreeSet<_> = objects::all::<RoleBinding>(admin)
        .list(&ours)
        .await?
        .iter()
        .filter_map(|one| one.namespace())
        .collect();
    wanted.extend(roles.iter().filter_map(|role| Some((role.namespace()?, Vec::new()))));
    used.into_iter().for_each(|key| wanted.entry(key.namespace).or_default().push(key.name));
    let mut result = Ok(());
    for (namespace, names) in wanted {
        let rules = json!([{"verbs": ["list", "watch"], "apiGroups": [""], "resources": ["secrets"], "resourceNames": names}]);
        let is_there = roles
            .iter()
            .any(|role| role.namespace().as_ref() == Some(&namespace) && role.data["rules"] == rules);
        if !is_there || !bound.contains(&namespace) {
            result = result.and(replace(admin, &namespace, (!names.is_empty()).then_some(rules)).await);
        }
    }
    result
}

/// A rule without names would be for all Secrets, so there is none then.
async fn replace(admin: &Client, namespace: &str, rules: Option<Value>) -> Result<(), Failure> {
    let (roles, bindings) =
        (objects::namespaced::<Role>(admin, namespace), objects::namespaced::<RoleBinding>(admin, namespace));
    let Some([role, binding]) = rules.map(|rules| role_and_binding(&rules)) else {
        objects::delete_if(&bindings, SECRETS, |_| true).await?;
        return objects::delete_if(&roles, SECRETS, |_| true).await;
    };
    objects::put(&roles, role).await?;
    objects::put(&bindings, binding).await
}
