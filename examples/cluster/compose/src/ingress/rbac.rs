//! RBAC permissions of ingress proxies beyond the `system:ingress` role. A worker reads with its node
//! identity, and only the Secrets and ConfigMaps that are in use.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::{Failure, objects, rbac};
use k8s_openapi::api::rbac::v1::{Role, RoleBinding};
use kube::api::ListParams;
use kube::{Client, ResourceExt};
use kube_ctrl_informer::Key;
use kube_ctrl_informer::outage::{self, Outage};
use serde_json::{Value, json};
use tokio::sync::watch;

const RBAC_API_VERSION: &str = "rbac.authorization.k8s.io/v1";
pub(super) const SECRETS: SharedResource =
    SharedResource { name: "secrets", role: "cluster:ingress-secrets" };
pub(super) const CONFIG_MAPS: SharedResource =
    SharedResource { name: "configmaps", role: "cluster:ingress-configmaps" };
/// The retry interval after a failure, and the resync period that reverts external changes.
const RETRY_AND_RESYNC_DELAYS: [Duration; 2] = [Duration::from_secs(5), Duration::from_secs(60)];

/// A resource of which workers may read the objects in use.
#[derive(Clone, Copy)]
pub(super) struct SharedResource {
    name: &'static str,
    /// The name of the Role and RoleBinding in each namespace.
    role: &'static str,
}

fn nodes_subject() -> Value {
    json!({"kind": "Group", "name": "system:nodes"})
}

fn role_and_binding(name: &str, rules: &Value) -> [Value; 2] {
    let binding = json!({"apiVersion": RBAC_API_VERSION, "kind": "RoleBinding", "metadata": {"name": name},
        "roleRef": {"kind": "Role", "name": name}, "subjects": [nodes_subject()]});
    [
        json!({"apiVersion": RBAC_API_VERSION, "kind": "Role", "metadata": {"name": name}, "rules": rules}),
        binding,
    ]
}

/// Allows the proxy to manage the LoadBalancer Service and EndpointSlices of each Gateway.
pub(super) async fn grant_gateway_addresses(admin: &Client) -> Result<(), Failure> {
    let rule = json!({"verbs": ["create", "patch", "delete"], "apiGroups": ["", "discovery.k8s.io"], "resources": ["services", "endpointslices"]});
    let account = json!({"kind": "ServiceAccount", "name": rbac::INGRESS, "namespace": "kube-system"});
    rbac::grant(admin, "cluster:gateway-addresses", &[rule], &account).await?;
    rbac::wait_until_allowed(
        admin,
        &format!("system:serviceaccount:kube-system:{}", rbac::INGRESS),
        "create",
        "services",
    )
    .await
}

/// Allows nodes to list and watch Ingress and Gateway API resources. Nodes can already read Services,
/// EndpointSlices and namespaces for kube-proxy and DNS.
pub(super) async fn grant_route_access(admin: &Client) -> Result<(), Failure> {
    let rule = |group: &str, resources: &[&str]| json!({"verbs": ["list", "watch"], "apiGroups": [group], "resources": resources});
    let rules = [
        rule("networking.k8s.io", &["ingresses", "ingressclasses"]),
        rule("gateway.networking.k8s.io", &rbac::GATEWAY_RESOURCES[0]),
        rule("gateway.networking.k8s.io", &rbac::GATEWAY_RESOURCES[1]),
    ];
    rbac::grant(admin, "cluster:nodes-serve-ingress", &rules, &nodes_subject()).await
}

/// Keeps the Roles up to date that let nodes watch the objects in `used`, while this node is the leader and
/// workers serve Ingresses.
pub(super) async fn run_access_sync(
    admin: Client,
    resource: SharedResource,
    mut used: watch::Receiver<BTreeSet<Key>>,
    mut has_workers: watch::Receiver<Option<bool>>,
) {
    let mut outage = Outage::default();
    loop {
        let (all, workers) = (used.borrow_and_update().clone(), *has_workers.borrow_and_update());
        let mut failed = None;
        if let Some(workers) = workers {
            failed = sync_roles(&admin, resource, if workers { all } else { BTreeSet::new() }).await.err();
        }
        let delay = RETRY_AND_RESYNC_DELAYS[usize::from(failed.is_none())];
        match failed {
            None => outage.recovered(),
            Some(error) => outage::record_failure(
                &mut outage,
                "let workers read the objects that Ingresses and Gateways use",
                &*error,
            ),
        }
        tokio::select! {
            Ok(()) = used.changed() => {}
            Ok(()) = has_workers.changed() => {}
            () = tokio::time::sleep(delay) => {}
        }
    }
}

/// Syncs the Role and RoleBinding of each namespace. A failure in one namespace does not affect the others.
async fn sync_roles(admin: &Client, resource: SharedResource, used: BTreeSet<Key>) -> Result<(), Failure> {
    let mut desired = BTreeMap::<String, Vec<String>>::new();
    let by_name = ListParams::default().fields(&format!("metadata.name={}", resource.role));
    let roles = objects::all::<Role>(admin).list(&by_name).await?.items;
    let bound: BTreeSet<_> = objects::all::<RoleBinding>(admin)
        .list(&by_name)
        .await?
        .iter()
        .filter_map(|binding| binding.namespace())
        .collect();
    desired.extend(roles.iter().filter_map(|role| Some((role.namespace()?, Vec::new()))));
    used.into_iter().for_each(|key| desired.entry(key.namespace).or_default().push(key.name));
    let mut result = Ok(());
    for (namespace, names) in desired {
        let rules = json!([{"verbs": ["list", "watch"], "apiGroups": [""], "resources": [resource.name], "resourceNames": names}]);
        let is_current = roles
            .iter()
            .any(|role| role.namespace().as_ref() == Some(&namespace) && role.data["rules"] == rules);
        if !is_current || !bound.contains(&namespace) {
            result = result.and(
                put_or_delete_role(admin, &namespace, resource.role, (!names.is_empty()).then_some(rules))
                    .await,
            );
        }
    }
    result
}

/// Writes a namespace's Role and RoleBinding, or deletes them if `rules` is `None`: a rule with empty
/// `resourceNames` would match all objects.
async fn put_or_delete_role(
    admin: &Client,
    namespace: &str,
    name: &str,
    rules: Option<Value>,
) -> Result<(), Failure> {
    let roles = objects::namespaced::<Role>(admin, namespace);
    let bindings = objects::namespaced::<RoleBinding>(admin, namespace);
    let Some([role, binding]) = rules.map(|rules| role_and_binding(name, &rules)) else {
        objects::delete_if(&bindings, name, |_| true).await?;
        return objects::delete_if(&roles, name, |_| true).await;
    };
    objects::put(&roles, role).await?;
    objects::put(&bindings, binding).await
}
