//! Creates the default objects of a cluster at API server startup.

pub(crate) mod advertise;
mod aggregator;
pub(crate) mod flow;
pub(crate) mod identity;
mod roles;

use std::sync::Arc;

use futures::future::try_join_all;
use kube_api_http::user::User;
use kube_api_kinds::apply::LiveObject;
use kube_api_kinds::kinds::ResourceOrSubresource;
use kube_api_schema::decode::Decoded;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::{meta, text};
use kube_api_storage::keys;
use serde_json::{Value, json};
use tokio::sync::OnceCell;
use tokio::time::Instant;

use crate::bootstrap::advertise::{EndpointAdvertiser, EndpointReconciler};
use crate::policy::flow::FlowController;
use crate::registry::{Registry, ResourceRequestContext, server_write_options};

pub(crate) use aggregator::ClusterRoleAggregator;

/// The number of attempts to reconcile an object that another server is creating concurrently.
const MAX_ATTEMPTS: usize = 3;

/// Creates the system namespaces once. Bootstrap steps for namespaced objects wait on it.
#[derive(Debug, Default)]
pub(crate) struct SystemNamespaceInitializer(OnceCell<()>);

impl SystemNamespaceInitializer {
    /// Creates the system namespaces, or waits for the task that is already creating them.
    pub(crate) async fn ensure_created(&self, registry: &Registry) -> Result<()> {
        self.0.get_or_try_init(|| ensure_namespaces(registry)).await.copied()
    }
}

/// Selects the optional objects that are created at startup.
#[derive(Debug, Clone, Copy)]
pub(crate) struct BootstrapOptions {
    /// Whether to create the default RBAC roles and bindings.
    pub(crate) create_rbac_defaults: bool,
    /// Whether to create the default API Priority and Fairness objects.
    pub(crate) create_flow_control_defaults: bool,
    pub(crate) endpoints: EndpointReconciler,
}

/// The components that are started together with their default objects.
pub(crate) struct BootstrappedComponents {
    /// The advertiser, unless this server does not list itself in the `kubernetes` Service's endpoints.
    pub(crate) advertiser: Option<Arc<EndpointAdvertiser>>,
    /// API Priority and Fairness, if [`BootstrapOptions::create_flow_control_defaults`] is set.
    pub(crate) flow: Option<FlowController>,
}

/// Creates the missing default objects and restores the allocators' state, skipping resources that are not
/// served. Independent steps run concurrently, because every store write waits for the disk.
pub(crate) async fn run(registry: &Registry, options: BootstrapOptions) -> Result<BootstrappedComponents> {
    let namespaces = SystemNamespaceInitializer::default();
    let roles = async {
        if options.create_rbac_defaults { roles::reconcile(registry, &namespaces).await } else { Ok(()) }
    };
    let flow = async {
        if options.create_flow_control_defaults { flow::start(registry).await.map(Some) } else { Ok(None) }
    };
    let endpoints = async {
        let advertiser = EndpointAdvertiser::start(options.endpoints, registry).await;
        namespaces.ensure_created(registry).await?;
        // Before the address is published, because the server refuses connections meanwhile.
        timed_phase("watch caches", registry.catalog().wait_for_initial_lists()).await;
        if let Some(advertiser) = &advertiser {
            advertiser.publish(registry).await;
        }
        Ok(advertiser)
    };
    let ((), advertiser, flow, ..) = tokio::try_join!(
        timed_phase("namespaces", namespaces.ensure_created(registry)),
        timed_phase("endpoints", endpoints),
        timed_phase("priority and fairness", flow),
        timed_phase("roles", roles),
        timed_phase("services", bootstrap_services(registry, &namespaces)),
        timed_phase("token tracking", ensure_token_tracking(registry, &namespaces)),
        timed_phase("priority classes", ensure_priority_classes(registry)),
    )?;
    Ok(BootstrappedComponents { advertiser, flow })
}

/// Runs a startup phase and logs its duration.
pub(crate) async fn timed_phase<T>(name: &'static str, work: impl Future<Output = T>) -> T {
    let started_at = Instant::now();
    let output = work.await;
    tracing::debug!(part = name, took = ?started_at.elapsed(), "startup phase finished");
    output
}

async fn ensure_namespaces(registry: &Registry) -> Result<()> {
    let names = ["default", "kube-system", "kube-public", "kube-node-lease"];
    let creations = names.map(|name| {
        let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}});
        ensure(registry, "namespaces", "", namespace)
    });
    try_join_all(creations).await.map(drop)
}

async fn ensure_priority_classes(registry: &Registry) -> Result<()> {
    let classes = [
        priority_class(
            "system-cluster-critical",
            2_000_000_000,
            "Used for system critical pods that must run in the cluster, but can be moved to another node if necessary.",
        ),
        priority_class(
            "system-node-critical",
            2_000_001_000,
            "Used for system critical pods that must not be moved from their current node.",
        ),
    ];
    try_join_all(classes.map(|class| ensure(registry, "priorityclasses", "", class))).await?;
    Ok(())
}

fn priority_class(name: &str, value: i32, description: &str) -> Value {
    json!({
        "apiVersion": "scheduling.k8s.io/v1",
        "kind": "PriorityClass",
        "metadata": {"name": name},
        "value": value,
        "description": description,
        "preemptionPolicy": "PreemptLowerPriority",
    })
}

/// Creates the ConfigMap that records since when the use of legacy service account tokens is tracked. Without
/// it, no controller may treat a token as unused.
async fn ensure_token_tracking(registry: &Registry, namespaces: &SystemNamespaceInitializer) -> Result<()> {
    if registry.config.service_account_key.is_none() {
        return Ok(());
    }
    namespaces.ensure_created(registry).await?;
    let since = registry.config.clock.now().strftime("%Y-%m-%d").to_string();
    let metadata = json!({"name": "kube-apiserver-legacy-service-account-token-tracking"});
    ensure(registry, "configmaps", "kube-system", json!({"metadata": metadata, "data": {"since": since}}))
        .await
}

async fn bootstrap_services(registry: &Registry, namespaces: &SystemNamespaceInitializer) -> Result<()> {
    registry.repair_allocations().await?;
    tokio::try_join!(ensure_service_cidr(registry), ensure_kubernetes_service(registry, namespaces)).map(drop)
}

/// Creates the default ServiceCIDR and marks it `Ready` directly, because it comes from the server's
/// configuration and needs no controller's approval.
async fn ensure_service_cidr(registry: &Registry) -> Result<()> {
    let cidrs: Vec<String> = registry.pool.cidrs.iter().map(ToString::to_string).collect();
    let service_cidr = json!({
        "apiVersion": "networking.k8s.io/v1",
        "kind": "ServiceCIDR",
        "metadata": {"name": "kubernetes"},
        "spec": {"cidrs": cidrs},
    });
    let Ok(subject) = subject(registry, "servicecidrs", "", &service_cidr) else {
        tracing::debug!("skipping the default ServiceCIDR, because its resource is not served");
        return Ok(());
    };
    if exists(registry, &subject).await? {
        create_or_update(registry, &subject, |current| with_second_family(current, &service_cidr)).await?;
        return Ok(());
    }

    ensure(registry, "servicecidrs", "", service_cidr.clone()).await?;

    let mut ready = service_cidr;
    ready["status"] = json!({"conditions": [{
        "type": "Ready",
        "status": "True",
        "reason": "",
        "message": "Kubernetes default Service CIDR is ready",
        "lastTransitionTime": registry.config.clock.rfc3339(),
    }]});
    let options = server_write_options()?;
    registry.update(&subject, ResourceOrSubresource::Status, request_body(ready), &options).await?;
    Ok(())
}

/// Adds the desired ServiceCIDR's second IP family to the current one, which is the only permitted change.
fn with_second_family(current: &Value, desired: &Value) -> Value {
    if current.is_null() {
        return desired.clone();
    }

    let mut updated = current.clone();
    let primary = &desired["spec"]["cidrs"][0];
    if current["spec"]["cidrs"] == json!([primary]) {
        updated["spec"] = desired["spec"].clone();
    }
    updated
}

async fn ensure_kubernetes_service(
    registry: &Registry,
    namespaces: &SystemNamespaceInitializer,
) -> Result<()> {
    namespaces.ensure_created(registry).await?;

    let Some(cluster_ip) = registry.pool.kubernetes_service_ip() else {
        return Err(Error::bad_request("service_cidr is too small"));
    };
    let target_port = registry.config.advertise_port;
    let service = json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"name": "kubernetes", "labels": {"component": "apiserver", "provider": "kubernetes"}},
        "spec": {
            "type": "ClusterIP",
            "clusterIP": cluster_ip.to_string(),
            "clusterIPs": [cluster_ip.to_string()],
            "sessionAffinity": "None",
            "ports": [{"name": "https", "protocol": "TCP", "port": 443, "targetPort": target_port}],
        },
    });
    ensure(registry, "services", "default", service).await
}

/// Returns the context in which the server itself writes `object`. Fails if its resource is not served.
fn subject(
    registry: &Registry,
    plural: &str,
    namespace: &str,
    object: &Value,
) -> Result<ResourceRequestContext> {
    let (group, version) = text(object, "/apiVersion").split_once('/').unwrap_or(("", "v1"));
    let kind = registry.kind(group, version, plural)?;
    Ok(ResourceRequestContext::new(&kind, namespace, meta(object, "name"), User::server()))
}

/// Wraps an object that the server has built as the decoded body of a request.
fn request_body(value: Value) -> Decoded {
    Decoded { value, duplicates: Vec::new() }
}

/// Returns whether an object exists according to the watch cache, after waiting for its initial list.
async fn exists(registry: &Registry, subject: &ResourceRequestContext) -> Result<bool> {
    let cache = registry.cache(&subject.kind)?;
    cache.wait_ready().await?;

    let key = keys::key(&subject.kind, &subject.namespace, &subject.name);
    Ok(cache.get_with_own_writes(&key).is_some())
}

/// Creates an object, unless one with the same name exists or its resource is not served.
async fn ensure(registry: &Registry, plural: &str, namespace: &str, object: Value) -> Result<()> {
    let Ok(subject) = subject(registry, plural, namespace, &object) else { return Ok(()) };
    if exists(registry, &subject).await? {
        return Ok(());
    }

    let options = server_write_options()?;
    let Err(error) = registry.create(&subject, request_body(object), &options).await else { return Ok(()) };

    // Another server may be starting concurrently, so an error such as an already allocated IP is ignored if
    // the object exists.
    let existing = registry.find(&subject.kind, &subject.namespace, &subject.name).await?;
    if existing.is_some() { Ok(()) } else { Err(error) }
}

/// Creates or updates an object to the result of `mutate`, which receives `null` if the object does not
/// exist. Skips the write if nothing changes, and returns the resulting object.
pub(crate) async fn create_or_update(
    registry: &Registry,
    subject: &ResourceRequestContext,
    mutate: impl Fn(&Value) -> Value + Send + Sync,
) -> Result<Value> {
    let kind = &subject.kind;
    let options = server_write_options()?;
    for _ in 0..MAX_ATTEMPTS {
        let existing =
            registry.get_cached(&kind.group, &kind.plural, &subject.namespace, &subject.name).await?;
        if let Some(existing) = existing {
            let desired = mutate(&existing);
            if desired == *existing {
                return Ok(desired);
            }

            // The cached object may be stale, so `mutate` runs again on the one that is being replaced.
            let part = ResourceOrSubresource::MainResource;
            let written = registry
                .guaranteed_update(subject, part, &options, |live: &LiveObject| {
                    Ok(mutate(&live.object).into())
                })
                .await?;
            return Ok(written.object());
        }

        let body = request_body(mutate(&Value::Null));
        match registry.create(subject, body, &options).await {
            // Another starting server created the object first, so retry as an update.
            Err(Error::AlreadyExists(_)) => {}
            created => return created.map(|written| written.object()),
        }
    }
    Err(Error::modified(subject.target()))
}
