//! RBAC permissions of ingress proxies beyond the `system:ingress` role. A worker reads with its node
//! identity, and only the Secrets and ConfigMaps that are in use.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use k8s_openapi::api::rbac::v1::{PolicyRule, Role, RoleBinding};
use kube::api::ListParams;
use kube::{Client, ResourceExt};
use kube_ctrl_informer::Key;
use kube_ctrl_informer::outage::{self, Outage};
use serde_json::{json, to_value};
use tokio::sync::watch;

use super::peers::WorkerAccess;
use crate::rbac::{self, LIST_WATCH, nodes_subject, rule};
use crate::{Failure, objects};

pub(super) const SECRETS: SharedResource =
    SharedResource { name: "secrets", role: "cluster:ingress-secrets" };
pub(super) const CONFIG_MAPS: SharedResource =
    SharedResource { name: "configmaps", role: "cluster:ingress-configmaps" };
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// The period after which external changes are reverted.
const RESYNC_PERIOD: Duration = Duration::from_secs(60);

/// A resource of which workers may read the objects in use.
#[derive(Clone, Copy)]
pub(super) struct SharedResource {
    name: &'static str,
    /// The name of the Role and RoleBinding in each namespace.
    role: &'static str,
}

/// Allows the proxy to manage the LoadBalancer Service and EndpointSlices of each Gateway.
pub(super) async fn grant_gateway_addresses(admin: &Client) -> Result<(), Failure> {
    let rule = PolicyRule {
        verbs: rbac::strings(&["create", "patch", "delete"]),
        api_groups: Some(rbac::strings(&["", "discovery.k8s.io"])),
        resources: Some(rbac::strings(&["services", "endpointslices"])),
        ..PolicyRule::default()
    };
    rbac::grant(admin, "cluster:gateway-addresses", &[rule], &rbac::account_subject(rbac::INGRESS)).await?;
    rbac::wait_until_allowed(admin, &rbac::account_user(rbac::INGRESS), "create", "services").await
}

/// Allows nodes to list and watch Ingress and Gateway API resources. Nodes can already read Services,
/// EndpointSlices and namespaces for kube-proxy and DNS.
pub(super) async fn grant_route_access(admin: &Client) -> Result<(), Failure> {
    let rules = [
        rule(&LIST_WATCH, "networking.k8s.io", &["ingresses", "ingressclasses"]),
        rule(&LIST_WATCH, "gateway.networking.k8s.io", &rbac::GATEWAY_RESOURCES),
        rule(&LIST_WATCH, "gateway.networking.k8s.io", &rbac::MORE_GATEWAY_RESOURCES),
    ];
    rbac::grant(admin, "cluster:nodes-serve-ingress", &rules, &nodes_subject()).await
}

/// Keeps the Roles up to date that let nodes watch the objects in `used`, while this node is the leader and
/// workers serve Ingresses.
pub(super) async fn run_access_sync(
    admin: Client,
    resource: SharedResource,
    mut used: watch::Receiver<BTreeSet<Key>>,
    mut worker_access: watch::Receiver<WorkerAccess>,
) {
    let mut outage = Outage::default();
    loop {
        let in_use = used.borrow_and_update().clone();
        let access = *worker_access.borrow_and_update();
        let synced = match access {
            WorkerAccess::Granted => sync_roles(&admin, resource, in_use).await,
            WorkerAccess::Revoked => sync_roles(&admin, resource, BTreeSet::new()).await,
            WorkerAccess::Unmanaged => Ok(()),
        };

        let delay = match synced {
            Ok(()) => {
                outage.recovered();
                RESYNC_PERIOD
            }
            Err(error) => {
                let action = "let workers read the objects that Ingresses and Gateways use";
                outage::record_failure(&mut outage, action, &*error);
                RETRY_INTERVAL
            }
        };

        tokio::select! {
            Ok(()) = used.changed() => {}
            Ok(()) = worker_access.changed() => {}
            () = tokio::time::sleep(delay) => {}
        }
    }
}

/// Syncs the Role and RoleBinding of each namespace. A failure in one namespace does not affect the others.
async fn sync_roles(admin: &Client, resource: SharedResource, used: BTreeSet<Key>) -> Result<(), Failure> {
    let by_name = ListParams::default().fields(&format!("metadata.name={}", resource.role));
    let roles = objects::all::<Role>(admin).list(&by_name).await?.items;
    let bindings = objects::all::<RoleBinding>(admin).list(&by_name).await?.items;
    let bound: BTreeSet<_> = bindings.iter().filter_map(ResourceExt::namespace).collect();

    // A namespace that has a Role but no object in use keeps an empty list, which deletes the Role.
    let mut names_by_namespace = BTreeMap::<String, Vec<String>>::new();
    for namespace in roles.iter().filter_map(ResourceExt::namespace) {
        names_by_namespace.insert(namespace, Vec::new());
    }
    for key in used {
        names_by_namespace.entry(key.namespace).or_default().push(key.name);
    }

    let mut result = Ok(());
    for (namespace, names) in names_by_namespace {
        let is_unused = names.is_empty();
        let rules =
            vec![PolicyRule { resource_names: Some(names), ..rule(&LIST_WATCH, "", &[resource.name]) }];

        let stored = roles.iter().find(|role| role.metadata.namespace.as_ref() == Some(&namespace));
        let has_same_rules = stored.is_some_and(|role| role.data["rules"] == json!(rules));
        if has_same_rules && bound.contains(&namespace) {
            continue;
        }

        // A rule with empty `resourceNames` would match all objects.
        let written = if is_unused {
            delete_role(admin, &namespace, resource.role).await
        } else {
            put_role(admin, &namespace, resource.role, rules).await
        };
        result = result.and(written);
    }
    result
}

/// Writes a Role, and the RoleBinding that grants it to all nodes.
async fn put_role(
    admin: &Client,
    namespace: &str,
    name: &str,
    rules: Vec<PolicyRule>,
) -> Result<(), Failure> {
    let role = to_value(rbac::role(name, rules))?;
    objects::put(&objects::namespaced::<Role>(admin, namespace), role).await?;

    let binding = to_value(rbac::role_binding(name, vec![nodes_subject()]))?;
    objects::put(&objects::namespaced::<RoleBinding>(admin, namespace), binding).await
}

/// Deletes a Role and its RoleBinding. The Role goes last, since it marks the namespace for a retry.
async fn delete_role(admin: &Client, namespace: &str, name: &str) -> Result<(), Failure> {
    objects::delete_if(&objects::namespaced::<RoleBinding>(admin, namespace), name, |_| true).await?;
    objects::delete_if(&objects::namespaced::<Role>(admin, namespace), name, |_| true).await
}
