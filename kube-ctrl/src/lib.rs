//! Kubernetes controllers as pure reconcilers, with one shared runner.
//!
//! A controller is three functions: observe the state for a key, plan actions (pure), and report afterwards (pure).
//! The runner does the rest: shared informer caches, the work queue with backoff, executing actions, and recording
//! events. The cluster is accessed only through a [`kube::Client`], so the controllers also work against an upstream
//! kube-apiserver.
//!
//! This crate does not serve an API, schedule pods or run them. It opens no sockets, reads no environment variables and
//! installs no tracing subscriber. It uses tokio's clock and a seeded RNG, so a test can simulate a day in a second.
//!
//! ```
//! use kube_ctrl::{Config, ControllerManager};
//! use tokio_util::sync::CancellationToken;
//!
//! async fn run(client: kube::Client, shutdown: CancellationToken) -> kube_ctrl::Result<()> {
//!     let config = Config { controllers: vec!["*".into(), "-node-ipam-controller".into()], ..Config::default() };
//!     let manager = ControllerManager::new(client, config);
//!     let mut ready = manager.ready();
//!     tokio::spawn(async move {
//!         if ready.wait_for(|ready| *ready).await.is_ok() {
//!             tracing::info!("controllers are working");
//!         }
//!     });
//!     manager.run(shutdown).await
//! }
//! # let _ = run;
//! ```
//!
//! # Start here
//! - [`ControllerManager`] runs the controllers that [`controllers()`] lists. [`Config`] selects and tunes them, and
//!   [`ControllerManager::evicting`] sets how fast failed nodes are tainted.
//! - [`runner::Reconcile`] is the trait of a controller: it reads [`runner::Informers`] and returns a [`runner::Plan`].
//!   [`ControllerManager::with`] adds your own, or the [`localpath`] provisioner.
//! - [`cloud::CloudProvider`] is the trait of a cloud, and [`cloud::attach`] adds its controllers.
//! - [`leader`] elects one of several replicas, and [`Metrics`] exposes Prometheus metrics.
//!
//! The types in each controller's module are needed only to run that controller without the manager's table.
//!
//! # Behaviour
//! All controllers act as the client's user or, with [`ControllerManager::acting_as`], each as the same ServiceAccount
//! as its upstream counterpart.
//!
//! A HorizontalPodAutoscaler (HPA) needs an API server that serves metrics; the `kube-ctrl-metrics` crate can provide
//! pod metrics.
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
//! [`leader`] uses only `error`. The list-and-watch loop, the cache itself and the election are in `kube-ctrl-informer`.
//!
//! # Controllers
//! Each subject is a directory, and none uses another. A controller's public path omits the subject:
//! `workloads/job` is [`job`].
//!
//! | subject | module | purpose |
//! |---|---|---|
//! | `workloads` | [`deployment`], [`replicaset`], [`replicationcontroller`] | rollouts, and which pods a scale-down deletes |
//! | | [`statefulset`], [`daemonset`] | workloads with stable pod identities, and with one pod per node |
//! | | [`job`], [`cronjob`], [`ttlafterfinished`] | batch workloads, their schedules and their cleanup |
//! | | [`horizontalpodautoscaler`] | scaling on metrics (HPA) |
//! | | [`disruption`] | PodDisruptionBudget (PDB) status |
//! | | [`podgc`] | deleting terminated pods, and pods whose node is gone |
//! | | [`workload`] | the objects that these controllers create for a new workload, without running them |
//! | `networking` | [`endpointslice`], [`endpoints`] | EndpointSlices, their topology hints, and Endpoints of Services |
//! | | [`endpointslicemirroring`] | EndpointSlices of Services without a selector |
//! | | [`servicecidr`] | ServiceCIDRs |
//! | `storage` | [`persistentvolume`], [`ephemeralvolume`] | binding PVCs to PVs, reclaiming PVs, and PVCs for generic ephemeral volumes |
//! | | [`attachdetach`] | attaching and detaching CSI volumes |
//! | | [`volumeexpansion`], [`volumeprotection`] | PVC expansion, and storage object in use protection |
//! | | [`localpath`] | a provisioner whose volumes are directories on a node |
//! | | `selinuxwarning` | warnings about pods whose SELinux labels conflict on a volume |
//! | `nodes` | [`nodelifecycle`], [`tainteviction`] | node heartbeats, and eviction of pods from failing nodes |
//! | | [`nodeipam`], [`ttl`] | nodes' pod CIDRs, and the TTL of kubelets' Secret and ConfigMap caches |
//! | `devices` | [`resourceclaim`] | pods' ResourceClaims, for dynamic resource allocation (DRA) |
//! | | `devicetainteviction` | eviction of pods whose devices are tainted |
//! | `auth` | [`serviceaccount`] | each namespace's default ServiceAccount and root CA ConfigMap |
//! | | [`serviceaccounttoken`], [`bootstraptoken`] | ServiceAccount token Secrets, and bootstrap tokens |
//! | | [`certificates`] | CSRs, PodCertificateRequests and the API server's ClusterTrustBundle |
//! | | [`clusterroleaggregation`] | aggregated ClusterRoles |
//! | `api_machinery` | [`garbagecollector`], [`namespace`] | cascading deletion of dependents, and namespace finalization |
//! | | [`resourcequota`] | ResourceQuota usage |
//! | | [`policystatus`] | type checking of ValidatingAdmissionPolicies |
//! | | [`storageversionmigrator`] | rewriting objects with the current storage version and encryption key |
//!
//! A new built-in controller is a module in its subject, a row in `manager/descriptors.rs` and a row in
//! `config/controller_names.rs`.

pub mod cloud;
pub mod leader;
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

pub use config::Config;
pub use error::{Error, Result};
pub use kube_ctrl_informer::Clock;
pub use manager::{ControllerManager, controllers};
pub use metrics::Metrics;

// The controllers, without their subjects.
pub use api_machinery::{garbagecollector, namespace, policystatus, resourcequota, storageversionmigrator};
pub use auth::{bootstraptoken, certificates, clusterroleaggregation, serviceaccount, serviceaccounttoken};
pub use devices::resourceclaim;
pub use networking::{endpoints, endpointslice, endpointslicemirroring, servicecidr};
pub use nodes::{nodeipam, nodelifecycle, tainteviction, ttl};
pub use storage::{
    attachdetach, ephemeralvolume, localpath, persistentvolume, volumeexpansion, volumeprotection,
};
pub use workloads::{
    cronjob, daemonset, deployment, disruption, horizontalpodautoscaler, job, podgc, replicaset,
    replicationcontroller, statefulset, ttlafterfinished, workload,
};

// Not a public API: only for the crates that are released together with this one.
#[doc(hidden)]
pub use workloads::dry_run;

// Dependencies whose types appear in the API.
pub use async_trait::async_trait;
pub use {futures, ipnet, jiff, k8s_openapi, kube, prometheus_client, serde_json, tokio_util};

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct ReadmeDoctests;
