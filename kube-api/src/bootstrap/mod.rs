//! What every cluster has from the start.

pub(crate) mod advertise;
mod aggregator;
pub(crate) mod flow;
mod roles;

use std::sync::Arc;

use futures::future::try_join_all;
use kube_api_kinds::apply::Live;
use kube_api_kinds::kinds::Part;
use kube_api_schema::decode::Decoded;
use kube_api_schema::error::{Error, Result};
use kube_api_storage::keys;
use kube_api_storage::user::User;
use serde_json::{Value, json};
use tokio::sync::OnceCell;
use tokio::time::Instant;

use crate::bootstrap::advertise::{Advertiser, EndpointReconciler};
use crate::policy::flow::Flow;
use crate::registry::{Registry, Subject, own_options};

pub(crate) use aggregator::Aggregator;

/// How often an object is looked at again that somebody else creates.
const ATTEMPTS: usize = 3;

/// The namespaces that every cluster has, which what lies in them waits for.
#[derive(Debug, Default)]
pub(crate) struct Namespaces(OnceCell<()>);

impl Namespaces {
    /// Makes them, or waits for whoever does.
    pub(crate) async fn made(&self, registry: &Registry) -> Result<()> {
        self.0.get_or_try_init(|| namespaces(registry)).await.copied()
    }
}

/// What a start makes besides what every cluster has.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Wanted {
    /// The default roles and bindings.
    pub(crate) has_roles: bool,
    /// The default objects of priority and fairness.
    pub(crate) has_flow: bool,
    pub(crate) endpoints: EndpointReconciler,
}

/// Creates what is missing and restores what the allocators must know. There is nothing to create of kinds that are not served. What does not
/// need each other is made at the same time, since each write of a store waits for a disk.
pub(crate) async fn run(
    registry: &Registry,
    wanted: Wanted,
) -> Result<(Option<Arc<Advertiser>>, Option<Flow>)> {
    let namespaces = Namespaces::default();
    let roles =
        async { if wanted.has_roles { roles::reconcile(registry, &namespaces).await } else { Ok(()) } };
    let flow = async { if wanted.has_flow { flow::start(registry).await.map(Some) } else { Ok(None) } };
    let endpoints = async {
        let advertiser = Advertiser::start(wanted.endpoints, registry).await;
        namespaces.made(registry).await?;
        if let Some(advertiser) = &advertiser {
            advertiser.publish(registry).await;
        }
        Ok(advertiser)
    };
    let ((), advertiser, flow, ..) = tokio::try_join!(
        part("namespaces", namespaces.made(registry)),
        part("endpoints", endpoints),
        part("priority and fairness", flow),
        part("roles", roles),
        part("services", services(registry, &namespaces)),
        part("token tracking", token_tracking(registry, &namespaces)),
        part("priority classes", priority_classes(registry)),
    )?;
    Ok((advertiser, flow))
}

/// Does a part of a start, and says in the log how long that took.
pub(crate) async fn part<T>(name: &'static str, work: impl Future<Output = T>) -> T {
    let begun = Instant::now();
    let done = work.await;
    tracing::debug!(part = name, took = ?begun.elapsed(), "startup phase finished");
    done
}

async fn namespaces(registry: &Registry) -> Result<()> {
    let names = ["default", "kube-system", "kube-public", "kube-node-lease"];
    let made = names.map(|name| {
        let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}});
        ensure(registry, "namespaces", "", namespace)
    });
    try_join_all(made).await.map(drop)
}

async fn priority_classes(registry: &Registry) -> Result<()> {
    let classes = [
        (
            "system-cluster-critical",
            2_000_000_000,
            "Used for system critical pods that must run in the cluster, but can be moved to another node if necessary.",
        ),
        (
            "system-node-critical",
            2_000_001_000,
            "Used for system critical pods that must not be moved from their current node.",
        ),
    ];
    let made = classes.map(|(name, value, description)| {
        let class = json!({
            "apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": name},
            "value": value, "description": description, "preemptionPolicy": "PreemptLowerPriority",
        });
        ensure(registry, "priorityclasses", "", class)
    });
    try_join_all(made).await.map(drop)
}

/// Since when the use of tokens in Secrets is noted: without this no controller may take one for unused.
async fn token_tracking(registry: &Registry, namespaces: &Namespaces) -> Result<()> {
    if registry.config.service_account_key.is_none() {
        return Ok(());
    }
    namespaces.made(registry).await?;
    let since = registry.config.clock.now().strftime("%Y-%m-%d").to_string();
    let metadata = json!({"name": "kube-apiserver-legacy-service-account-token-tracking"});
    ensure(registry, "configmaps", "kube-system", json!({"metadata": metadata, "data": {"since": since}}))
        .await
}

async fn services(registry: &Registry, namespaces: &Namespaces) -> Result<()> {
    registry.take_stock().await?;
    tokio::try_join!(service_range(registry), kubernetes_service(registry, namespaces)).map(drop)
}

/// The range of services as an object. What it says is a setting of the server, so that nobody has to accept it.
async fn service_range(registry: &Registry) -> Result<()> {
    let cidrs: Vec<String> = registry.pool.cidrs.iter().map(ToString::to_string).collect();
    let range = json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "ServiceCIDR", "metadata": {"name": "kubernetes"},
        "spec": {"cidrs": cidrs},
    });
    let Ok(subject) = subject(registry, "servicecidrs", "", &range) else { return Ok(()) };
    if exists(registry, &subject).await? {
        // A cluster may gain its second family; no other change of the ranges is possible.
        let widened = |known: &Value| {
            let mut known = if known.is_null() { range.clone() } else { known.clone() };
            if known["spec"]["cidrs"] == json!([cidrs.first()]) {
                known["spec"] = range["spec"].clone();
            }
            known
        };
        return settle(registry, &subject, widened).await.map(drop);
    }
    ensure(registry, "servicecidrs", "", range.clone()).await?;
    let mut ready = range;
    ready["status"] = json!({"conditions": [{
        "type": "Ready", "status": "True", "reason": "", "message": "Kubernetes default Service CIDR is ready",
        "lastTransitionTime": registry.config.clock.rfc3339(),
    }]});
    let body = Decoded { value: ready, duplicates: Vec::new() };
    registry.update(&subject, Part::Status, body, &own_options()?).await.map(drop)
}

async fn kubernetes_service(registry: &Registry, namespaces: &Namespaces) -> Result<()> {
    namespaces.made(registry).await?;
    let config = &registry.config;
    let first = registry.pool.first().ok_or_else(|| Error::bad_request("service_cidr is too small"))?;
    let labels = json!({"component": "apiserver", "provider": "kubernetes"});
    let service = json!({
        "apiVersion": "v1", "kind": "Service",
        "metadata": {"name": "kubernetes", "labels": labels},
        "spec": {
            "type": "ClusterIP", "clusterIP": first.to_string(), "clusterIPs": [first.to_string()], "sessionAffinity": "None",
            "ports": [{"name": "https", "protocol": "TCP", "port": 443, "targetPort": config.advertise_port}],
        },
    });
    ensure(registry, "services", "default", service).await
}

fn subject(registry: &Registry, plural: &str, namespace: &str, object: &Value) -> Result<Subject> {
    let (group, version) =
        object["apiVersion"].as_str().and_then(|v| v.split_once('/')).unwrap_or(("", "v1"));
    let user = User::server();
    let name = object["metadata"]["name"].as_str().unwrap_or_default();
    Ok(Subject::new(&registry.kind(group, version, plural)?, namespace, name, user))
}

/// Whether there is an object, by the first list of its kind or what was written since.
async fn exists(registry: &Registry, subject: &Subject) -> Result<bool> {
    let (kind, namespace, name) = (&subject.kind, &subject.namespace, &subject.name);
    let cache = registry.cache(kind)?;
    cache.wait_ready().await?;
    Ok(cache.near(&keys::key(kind, namespace, name)).is_some())
}

/// Creates an object unless there is one of its name.
async fn ensure(registry: &Registry, plural: &str, namespace: &str, object: Value) -> Result<()> {
    let Ok(subject) = subject(registry, plural, namespace, &object) else { return Ok(()) };
    if exists(registry, &subject).await? {
        return Ok(());
    }
    let body = Decoded { value: object, duplicates: Vec::new() };
    let Err(error) = registry.create(&subject, body, &own_options()?).await else { return Ok(()) };
    // Another server begins, too: an address that is taken by then is no reason to end.
    let found = registry.find(&subject.kind, &subject.namespace, &subject.name).await?;
    if found.is_some() { Ok(()) } else { Err(error) }
}

/// Makes an object what `make` makes of it, and writes nothing if it is that already. `make` gets `null` while there is none. Answers what it
/// is then.
pub(crate) async fn settle(
    registry: &Registry,
    subject: &Subject,
    make: impl Fn(&Value) -> Value + Send + Sync,
) -> Result<Value> {
    let (kind, options) = (&subject.kind, own_options()?);
    for _ in 0..ATTEMPTS {
        let found = registry.nearby(&kind.group, &kind.plural, &subject.namespace, &subject.name).await?;
        if let Some(found) = found {
            let wanted = make(&found);
            if wanted == *found {
                return Ok(wanted);
            }
            let change = |live: &Live| Ok(make(&live.object).into());
            let written = registry.change(subject, Part::Whole, &options, change).await?;
            return Ok(written.object());
        }
        let body = Decoded { value: make(&Value::Null), duplicates: Vec::new() };
        match registry.create(subject, body, &options).await {
            // Another server begins, too.
            Err(Error::AlreadyExists(_)) => {}
            created => return created.map(|written| written.object()),
        }
    }
    Err(Error::modified(subject.target()))
}
