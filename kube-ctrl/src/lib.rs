//! Public crate: Kubernetes controllers as pure reconcilers, with one shared runner that also runs your own.
//!
//! A controller is three functions: observe the state for a key, plan actions (pure), and report afterwards (pure).
//! The runner does the rest: shared informer caches, the work queue with backoff, executing actions, and recording
//! events. The cluster is accessed only through a [`kube::Client`], so the controllers also work against an upstream
//! kube-apiserver.
//!
//! This crate does not serve an API, schedule pods or run them. It opens no sockets, reads no environment variables and
//! installs no tracing subscriber. It uses tokio's clock and a seeded RNG, so a test can simulate a day in a second.
//!
//! # A controller of your own
//! This one keeps a ConfigMap with the page of every `Website`, and writes the page's size to its status. `Website` is
//! any [`kube::Resource`] with serde, such as one from `#[derive(CustomResource)]`.
//!
//! ```
//! use std::sync::Arc;
//! use kube_ctrl::k8s_openapi::api::core::v1::ConfigMap;
//! use kube_ctrl::runner::{Action, Informer, Key, Plan, Reconcile, Wiring, owned_metadata};
//! use kube_ctrl::{Config, ControllerManager, jiff::Timestamp, tokio_util::sync::CancellationToken};
//! # use {k8s_openapi::NamespaceResourceScope, kube::Resource, kube::api::ObjectMeta, std::borrow::Cow};
//! # use serde::{Deserialize, Serialize};
//! # #[derive(Clone, Debug, Serialize, Deserialize)]
//! # struct Website {
//! #     metadata: ObjectMeta,
//! #     spec: WebsiteSpec,
//! #     status: Option<WebsiteStatus>,
//! # }
//! # #[derive(Clone, Debug, Serialize, Deserialize)]
//! # struct WebsiteSpec {
//! #     text: String,
//! # }
//! # #[derive(Clone, Debug, Serialize, Deserialize)]
//! # struct WebsiteStatus {
//! #     bytes: usize,
//! # }
//! # impl Resource for Website {
//! #     type DynamicType = ();
//! #     type Scope = NamespaceResourceScope;
//! #     fn kind((): &()) -> Cow<'_, str> { "Website".into() }
//! #     fn group((): &()) -> Cow<'_, str> { "example.com".into() }
//! #     fn version((): &()) -> Cow<'_, str> { "v1".into() }
//! #     fn plural((): &()) -> Cow<'_, str> { "websites".into() }
//! #     fn meta(&self) -> &ObjectMeta { &self.metadata }
//! #     fn meta_mut(&mut self) -> &mut ObjectMeta { &mut self.metadata }
//! # }
//!
//! struct WebsiteController(Informer<Website>);
//!
//! impl Reconcile for WebsiteController {
//!     type View = Arc<Website>;
//!
//!     fn name(&self) -> &'static str {
//!         "website-controller"
//!     }
//!
//!     fn wire(&self, wiring: &Wiring) {
//!         wiring.primary::<Website>();
//!         wiring.owns::<Website, ConfigMap>();
//!     }
//!
//!     async fn observe(&self, key: &Key) -> kube_ctrl::Result<Option<Arc<Website>>> {
//!         Ok(self.0.get(key).filter(|site| site.metadata.deletion_timestamp.is_none()))
//!     }
//!
//!     fn plan(&self, site: &Arc<Website>, _: Timestamp) -> Plan {
//!         let mut site = Website::clone(site);
//!         let html = format!("<p>{}</p>", site.spec.text);
//!         site.status = Some(WebsiteStatus { bytes: html.len() });
//!
//!         let data = Some([("index.html".into(), html)].into());
//!         let page = ConfigMap { metadata: owned_metadata(&site), data, ..ConfigMap::default() };
//!         Plan::of(vec![Action::Apply(page.into()), Action::ApplyStatus(site.into())])
//!     }
//! }
//!
//! async fn run(client: kube::Client, shutdown: CancellationToken) -> kube_ctrl::Result<()> {
//!     // The default also runs the built-in controllers, for a cluster that has none.
//!     let config = Config { controllers: Vec::new(), ..Config::default() };
//!     let manager = ControllerManager::new(client, config);
//!     manager.with(|informers| WebsiteController(informers.get())).run(shutdown).await
//! }
//! ```
//!
//! A key whose reconcile fails or panics is retried with backoff, and other keys are unaffected. `observe` returns an
//! error of your own with [`Error::custom`].
//!
//! A plan's actions are requests to the API server. If your controller's work is calls to outside systems, such as a
//! database or a cloud, use kube-rs's [`Controller`](kube::runtime::Controller), which needs only the same client.
//!
//! # Start here
//! - [`ControllerManager`] runs the controllers that [`controllers()`] lists. [`Config`] selects and tunes them.
//! - [`runner::Reconcile`] is the trait of a controller: it reads [`runner::Informers`] and returns a [`runner::Plan`].
//!   [`ControllerManager::with`] adds your own, or the [`localpath`] provisioner.
//! - [`cloud::CloudProvider`] is the trait of a cloud, and [`cloud::attach`] adds its controllers.
//! - [`leader`] elects one of several replicas, and [`Metrics`] exposes Prometheus metrics.
//!
//! # Behaviour
//! All controllers act as the client's user or, with [`ControllerManager::acting_as`], each as the same ServiceAccount
//! as its upstream counterpart.
//!
//! A HorizontalPodAutoscaler (HPA) needs an API server that serves metrics, as `kube-cluster` and metrics-server do.
//!
//! The controllers work against API servers of Kubernetes 1.35 to 1.37, with any of these versions of
//! `k8s-openapi`. A controller whose kind is not served waits until it is. Pod template fields that the
//! compiled types lack are still copied to the pods, and changing them starts a rollout.
//!
//! All controllers, including the garbage collector, share one cache per kind. The pod cache holds only the fields
//! that the built-in controllers read; custom controllers that need pods share a second cache and watch with full
//! objects. At startup each controller begins as soon as the caches of its own kinds have synced. Among Deployments,
//! only those with the `Recreate` strategy wait for the pod cache.
//!
//! # Layers
//! Lowest first. Each uses only earlier ones.
//!
//! | layer | what belongs there |
//! |---|---|
//! | `error` | [`Error`]: which failures are conflicts, outages or rejections |
//! | `config` | [`Config`]: settings, defaults and validation; controllers' names, aliases and ServiceAccounts |
//! | `objects` | pure functions that read pods, nodes, volumes and label selectors; the fields of a cached pod |
//! | [`metrics`] | the name, labels and buckets of every metric |
//! | [`runner`] | what all controllers run on: the trait, shared caches, API discovery, the work queue and its backoff, executing actions, recording events |
//! | the seven subjects below | what each controller decides |
//! | `manager` | [`ControllerManager`]: the table of built-in controllers, startup, readiness and shutdown |
//! | [`cloud`] | load balancers, routes and instances of a cloud provider, or of the local host |
//! | `testing` | the contract suite for cloud providers, behind the feature of that name |
//!
//! The list-and-watch loop, the cache itself and the election are in the internal crate `kube-ctrl-informer`.
//!
//! # Controllers
//! Each subject is a directory, and none uses another. Only the linked modules are public; [`Config::controllers`] runs
//! any controller alone.
//!
//! | subject | module | purpose |
//! |---|---|---|
//! | `workloads` | `deployment`, `replicaset`, `replicationcontroller` | rollouts, and which pods a scale-down deletes |
//! | | `statefulset`, `daemonset` | workloads with stable pod identities, and with one pod per node |
//! | | `job`, `cronjob`, `ttlafterfinished` | batch workloads, their schedules and their cleanup |
//! | | `horizontalpodautoscaler` | scaling on metrics (HPA) |
//! | | `disruption` | PodDisruptionBudget (PDB) status |
//! | | `podgc` | deleting terminated pods, and pods whose node is gone |
//! | | [`workload`] | the objects that these controllers create for a new workload, without running them |
//! | `networking` | `endpointslice`, `endpoints` | EndpointSlices, their topology hints, and Endpoints of Services |
//! | | `endpointslicemirroring` | EndpointSlices of Services without a selector |
//! | | `servicecidr` | ServiceCIDRs |
//! | `storage` | `persistentvolume`, `ephemeralvolume` | binding PVCs to PVs, reclaiming PVs, and PVCs for generic ephemeral volumes |
//! | | `attachdetach` | attaching and detaching CSI volumes |
//! | | `volumeexpansion`, `volumeprotection` | PVC expansion, and storage object in use protection |
//! | | [`localpath`] | a provisioner whose volumes are directories on a node |
//! | | `selinuxwarning` | warnings about pods whose SELinux labels conflict on a volume |
//! | `nodes` | `nodelifecycle`, `tainteviction` | node heartbeats, and eviction of pods from failing nodes |
//! | | `nodeipam`, `ttl` | nodes' pod CIDRs, and the TTL of kubelets' Secret and ConfigMap caches |
//! | `devices` | `resourceclaim` | pods' ResourceClaims, for dynamic resource allocation (DRA) |
//! | | `devicetainteviction` | eviction of pods whose devices are tainted |
//! | `auth` | `serviceaccount` | each namespace's default ServiceAccount and root CA ConfigMap |
//! | | `serviceaccounttoken`, `bootstraptoken` | ServiceAccount token Secrets, and bootstrap tokens |
//! | | [`certificates`] | CSRs, PodCertificateRequests and the API server's ClusterTrustBundle |
//! | | `clusterroleaggregation` | aggregated ClusterRoles |
//! | `api_machinery` | `garbagecollector`, `namespace` | cascading deletion of dependents, and namespace finalization |
//! | | `resourcequota` | ResourceQuota usage |
//! | | `policystatus` | type checking of ValidatingAdmissionPolicies |
//! | | `storageversionmigrator` | rewriting objects with the current storage version and encryption key |
//!
//! A new built-in controller is a module in its subject, a row in `manager/descriptors.rs` and a row in
//! `config/controller_names.rs`.

pub mod cloud;
pub mod metrics;
pub mod runner;
#[cfg(feature = "testing")]
pub mod testing;

mod api_machinery;
mod auth;
mod config;
mod devices;
mod error;
mod manager;
mod networking;
mod nodes;
mod objects;
mod storage;
mod workloads;

pub use auth::certificates;
pub use config::{AutoscalingConfig, Config, EvictionRates, RecyclerTemplates};
pub use error::{Error, Result};
pub use kube_ctrl_informer::{Clock, leader};
pub use manager::{ControllerManager, controllers};
pub use metrics::Metrics;
pub use storage::localpath;
pub use workloads::workload;

/// The list-and-watch loop that fills an [`Informer`](runner::Informer), for a watch outside a manager, such as one
/// with a label selector.
pub mod informer {
    pub use kube_ctrl_informer::{Event, ReadError, Source, UndecodableObject, Versioned, decode};
}

/// Not a public API: only for the crates that are released together with this one.
#[doc(hidden)]
pub mod internal {
    pub use crate::cloud::service::foreign_address_manager;
    pub use crate::manager::{with_built_in, with_failure_log};
    pub use crate::runner::failure_log::FailureLog;
    pub use crate::workloads::dry_run::{Deletion, Member, MemberState, Step, Workload};
}

// Dependencies whose types appear in the API.
pub use async_trait::async_trait;
pub use {futures, ipnet, jiff, k8s_openapi, kube, prometheus_client, serde_json, tokio_util};

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct ReadmeDoctests;
