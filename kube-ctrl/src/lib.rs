//! Kubernetes controllers as pure plans, with one runner around them.
//!
//! A controller here is three functions: what to observe for a key, what to do about it (pure), and what to
//! report afterwards (pure). All the rest is one runner: shared caches, the queue with back-off, carrying out
//! actions, events. The cluster is reached only through a [`kube::Client`], so the controllers also work
//! against a stock Kubernetes API server.
//!
//! This crate does not serve an API, schedule pods or run them; it opens no socket, reads no environment and
//! installs no subscriber. Time is tokio's clock and randomness a seed, so that a test can pass a day in a
//! second.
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
//! [`controllers()`] names those that [`ControllerManager`] runs by itself. [`cloud`] and [`localpath`] are for
//! programs to add, as are controllers of their own, with [`ControllerManager::with`]. All act as the client's
//! user, or each as the service account that upstream's has, with [`ControllerManager::acting_as`].
//!
//! A HorizontalPodAutoscaler needs an API server that has metrics: those of pods can come from the crate
//! `kube-ctrl-metrics`.
//!
//! Not here are upstream's controllers for the `StorageVersion`s of API servers, taints of devices, warnings about SELinux, trust
//! bundles and certificates of pods.
//!
//! All controllers share one cache for each kind, the garbage collector too. A pod takes less than 6 KB there, all its
//! indexes included: the growth of a process that gets 20,000 ordinary ones, as `tests/memory.rs` measures it. That is the part
//! of it that they read; controllers of a program's own that ask for pods share a second cache and watch, with whole ones.
//! After a start each controller begins as soon as its own kinds have been listed. Of Deployments only those that
//! recreate wait for pods.
//!
//! | module | what it is |
//! |---|---|
//! | [`runner`] | the trait, the caches, the queue, the actions: enough to write a controller of one's own |
//! | [`leader`] | leader election by Lease, for any program |
//! | [`metrics`] | what is counted |
//! | [`namespace`], [`serviceaccount`] | namespaces: what every one has, and taking one apart |
//! | [`deployment`], [`replicaset`], [`replicationcontroller`] | workloads that run on |
//! | [`statefulset`], [`daemonset`] | those with a name for each pod, and with one pod for each node |
//! | [`job`], [`cronjob`], [`ttlafterfinished`] | workloads that end, those by the clock, and their removal |
//! | [`horizontalpodautoscaler`] | sizes that follow what is measured |
//! | [`disruption`] | how many pods may be taken away at a time |
//! | [`resourceclaim`] | pods' claims for devices |
//! | [`endpointslice`], [`endpoints`] | which pods stand behind a service |
//! | [`endpointslicemirroring`] | which addresses stand behind one without a selector |
//! | [`servicecidr`] | ranges of service addresses |
//! | [`nodeipam`], [`ttl`] | the pod networks of nodes, and how long they may keep what they have read |
//! | [`nodelifecycle`], [`tainteviction`] | heartbeats of nodes, and what happens to pods of failing ones |
//! | [`persistentvolume`], [`ephemeralvolume`] | volumes for claims, and claims for pods |
//! | [`attachdetach`] | volumes of CSI drivers at the nodes that use them |
//! | [`volumeexpansion`], [`volumeprotection`] | claims that grow, and volumes that stay while they are used |
//! | [`localpath`] | a provisioner whose volumes are folders of a node |
//! | [`serviceaccounttoken`], [`bootstraptoken`], [`certificates`] | who may come in, and as whom |
//! | [`clusterroleaggregation`] | cluster roles that are made of others |
//! | [`policystatus`] | whether admission policies make sense |
//! | [`storageversionmigrator`] | objects written anew, in the version and with the key that the server has now |
//! | [`resourcequota`] | what is used of each quota |
//! | [`cloud`] | load balancers, routes and machines of a cloud, or of this machine |
//! | [`garbagecollector`], [`podgc`] | deleting what nobody wants any more |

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
pub mod serviceaccount;
pub mod serviceaccounttoken;
pub mod servicecidr;
pub mod statefulset;
pub mod storageversionmigrator;
pub mod tainteviction;
pub mod ttl;
pub mod ttlafterfinished;
pub mod volumeexpansion;
pub mod volumeprotection;

mod backends;
mod claim;
mod config;
mod controllers;
mod directory;
mod discovery;
mod error;
mod manager;
mod pods;
mod portion;
mod revisions;
mod scales;
mod storage;
mod upstream;
mod zeros;

#[expect(deprecated, reason = "programs that name it keep working")]
pub use config::CONTROLLERS;
pub use config::{Config, controllers};
pub use error::{Error, Result};
pub use kube_ctrl_informer::Clock;
pub use manager::ControllerManager;
pub use metrics::Metrics;
