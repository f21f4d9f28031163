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
//! [`controllers()`] lists the controllers that [`ControllerManager`] runs on its own. Add [`cloud`], [`localpath`] and
//! custom controllers with [`ControllerManager::with`]. All controllers act as the client's user or, with
//! [`ControllerManager::acting_as`], each as the same ServiceAccount as its upstream counterpart.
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
//! The `testing` feature adds the contract suite for cloud providers.
//!
//! | module | purpose |
//! |---|---|
//! | [`runner`] | the controller trait, caches, work queue and actions: enough to write a custom controller |
//! | [`leader`] | Lease-based leader election, for any program |
//! | [`metrics`] | Prometheus metrics |
//! | [`namespace`], [`serviceaccount`] | namespace finalization; each namespace's default objects |
//! | [`deployment`], [`replicaset`], [`replicationcontroller`] | long-running workloads |
//! | [`statefulset`], [`daemonset`] | workloads with stable pod identities, and with one pod per node |
//! | [`job`], [`cronjob`], [`ttlafterfinished`] | batch workloads, their schedules and their cleanup |
//! | [`workload`] | the objects that these controllers create for a new workload, without running them |
//! | [`horizontalpodautoscaler`] | scaling on metrics (HPA) |
//! | [`disruption`] | PodDisruptionBudget (PDB) status |
//! | [`resourceclaim`] | pods' ResourceClaims, for dynamic resource allocation (DRA) |
//! | `devicetainteviction` | eviction of pods whose devices are tainted |
//! | [`endpointslice`], [`endpoints`] | EndpointSlices and Endpoints of Services |
//! | [`endpointslicemirroring`] | EndpointSlices of Services without a selector |
//! | [`servicecidr`] | ServiceCIDRs |
//! | [`nodeipam`], [`ttl`] | nodes' pod CIDRs, and the TTL of kubelets' Secret and ConfigMap caches |
//! | [`nodelifecycle`], [`tainteviction`] | node heartbeats, and eviction of pods from failing nodes |
//! | [`persistentvolume`], [`ephemeralvolume`] | binding PVCs to PVs, and PVCs for generic ephemeral volumes |
//! | [`attachdetach`] | attaching and detaching CSI volumes |
//! | [`volumeexpansion`], [`volumeprotection`] | PVC expansion, and storage object in use protection |
//! | [`localpath`] | a provisioner whose volumes are directories on a node |
//! | [`serviceaccounttoken`], [`bootstraptoken`], [`certificates`] | ServiceAccount tokens, bootstrap tokens, CSRs, PodCertificateRequests and the API server's ClusterTrustBundle |
//! | [`clusterroleaggregation`] | aggregated ClusterRoles |
//! | [`policystatus`] | type checking of ValidatingAdmissionPolicies |
//! | [`storageversionmigrator`] | rewriting objects with the current storage version and encryption key |
//! | [`resourcequota`] | ResourceQuota usage |
//! | [`cloud`] | load balancers, routes and instances of a cloud provider, or of the local host |
//! | [`garbagecollector`], [`podgc`] | garbage collection of dependents and of pods |

pub mod attachdetach;
pub mod bootstraptoken;
pub mod certificates;
pub mod cloud;
pub mod clusterroleaggregation;
pub mod cronjob;
pub mod daemonset;
pub mod deployment;
pub mod disruption;
pub mod endpoints;
pub mod endpointslice;
pub mod endpointslicemirroring;
pub mod ephemeralvolume;
pub mod garbagecollector;
pub mod horizontalpodautoscaler;
pub mod job;
pub mod leader;
pub mod localpath;
pub mod metrics;
pub mod namespace;
pub mod nodeipam;
pub mod nodelifecycle;
pub mod persistentvolume;
pub mod podgc;
pub mod policystatus;
pub mod replicaset;
pub mod replicationcontroller;
pub mod resourceclaim;
pub mod resourcequota;
pub mod runner;
mod selinuxwarning;
pub mod serviceaccount;
pub mod serviceaccounttoken;
pub mod servicecidr;
pub mod statefulset;
pub mod storageversionmigrator;
pub mod tainteviction;
#[cfg(feature = "testing")]
pub mod testing;
pub mod ttl;
pub mod ttlafterfinished;
pub mod volumeexpansion;
pub mod volumeprotection;
pub mod workload;

// Not a public API: only for the crates that are released together with this one.
#[doc(hidden)]
pub mod dry_run;

mod backends;
mod claim;
mod config;
mod devicetainteviction;
mod discovery;
mod discovery_cache;
mod error;
mod int_or_percent;
mod label_index;
mod manager;
mod metadata;
mod nodes;
mod pod_template;
mod pods;
mod recent_kinds;
mod revisions;
mod scales;
mod services;
mod storage;
mod zeros;

#[expect(deprecated, reason = "programs that name it keep working")]
pub use config::CONTROLLERS;
pub use config::Config;
pub use error::{Error, Result};
pub use kube_ctrl_informer::Clock;
pub use manager::{ControllerManager, controllers};
pub use metrics::Metrics;

// Dependencies whose types appear in the API.
pub use async_trait::async_trait;
pub use {futures, ipnet, jiff, k8s_openapi, kube, prometheus_client, serde_json, tokio_util};

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct ReadmeDoctests;
