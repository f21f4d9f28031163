//! A Kubernetes kubelet. It runs the pods that are bound to one node, with a pluggable container runtime,
//! network and storage.
//!
//! It does not schedule pods or proxy Services. The actual state comes from the runtime and the desired state
//! from the API server, and both are reread at every start. It talks to the cluster only through the
//! [`kube::Client`] that it is given. Listeners, the tracing subscriber and signal handlers are left to the
//! caller.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread", start_paused = true)]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! use std::sync::Arc;
//!
//! use k8s_openapi::api::core::v1::{Pod, ServiceAccount};
//! use kube::{Api, api::PostParams};
//! use kube_api::{ApiServer, User};
//! use kube_node::{Kubelet, Clock, Config, PodFilesMode, runtime::fake::FakeRuntime};
//! use tokio_util::sync::CancellationToken;
//!
//! let server = ApiServer::builder(Arc::new(kube_store::MemoryStore::new())).build().await?;
//! let client = kube::Client::new(server.as_user(User::admin()), "default");
//!
//! let clock = Clock::system();
//! let runtime = FakeRuntime::new(clock, vec!["10.1.0.0/24".parse()?]);
//! let config = Config { node_name: "n1".into(), files: PodFilesMode::Skip, ..Config::default() };
//! let agent = Kubelet::new(client.clone(), Arc::new(runtime), Vec::new(), clock, config)?;
//! let (mut ready, shutdown) = (agent.ready(), CancellationToken::new());
//! let running = tokio::spawn(agent.run(shutdown.clone()));
//! ready.wait_for(|ready| *ready).await?;
//!
//! // This cluster has no controller to create the default ServiceAccount.
//! let account = serde_json::from_value(serde_json::json!({"metadata": {"name": "default"}}))?;
//! Api::<ServiceAccount>::default_namespaced(client.clone()).create(&PostParams::default(), &account).await?;
//! let pods = Api::<Pod>::default_namespaced(client);
//! let pod = serde_json::from_value(serde_json::json!({
//!     "metadata": {"name": "web"},
//!     "spec": {"nodeName": "n1", "containers": [{"name": "c", "image": "busybox"}]},
//! }))?;
//! pods.create(&PostParams::default(), &pod).await?;
//! let is_running = |pod: Option<&Pod>| {
//!     pod.and_then(|pod| pod.status.as_ref()).is_some_and(|status| status.phase.as_deref() == Some("Running"))
//! };
//! kube::runtime::wait::await_condition(pods, "web", is_running).await?;
//!
//! shutdown.cancel();
//! running.await?;
//! # Ok(())
//! # }
//! ```
//!
//! The manual describes what pods can use, and the limits: `nodes.md`, `node-resources.md` and `storage.md` in
//! the repository's `examples/docs`.
//!
//! # Features
//! - `embedded` (default): the embedded container runtime, with its image store and pod network.
//! - `logind`: graceful node shutdown through systemd-logind. With the cgroup driver `systemd`, it also makes
//!   the limits of slices survive a reload of systemd.
//! - `testing`: the contract suites of the traits, and an in-memory network and storage driver.
//!
//! # Map
//! - [`Kubelet`] is the kubelet. [`Config`] holds its settings, such as [`EvictionHard`], and [`Settings`]
//!   reads them from a `KubeletConfiguration` file. [`Clock`] is its time source and [`Error`] its error
//!   type. [`KubeletServer`] ([`server`]) serves logs, exec, port forwarding and metrics to the API server.
//! - [`csi`] is a CSI client and server, and [`LocalVolumes`] a driver for the node's own disk.
//! - [`identity`] bootstraps and rotates the node's certificates.
//! - [`seam`] defines the pluggable traits and their data types: [`seam::Runtime`], [`seam::ImageService`],
//!   [`seam::NetworkPlugin`], [`seam::StoragePlugin`], [`seam::ShutdownSource`].
//! - [`runtime`] has self-contained implementations of `Runtime` and `ImageService`: [`runtime::embedded`],
//!   with container shims ([`shim`]), an [`image`] store and a routed [`network`], and [`runtime::fake`],
//!   which runs nothing. [`adapter`] implements the traits over external components: [`adapter::cri`] for
//!   containerd and CRI-O, with a CRI server for any runtime, [`adapter::cni`] for CNI plugins, and
//!   `adapter::logind` for graceful node shutdown.
//! - `agent` dispatches API server pods and static pods to pod workers. `worker` syncs one pod, and keeps it
//!   compressed while it is idle. `pod` holds the workers' decision logic as pure functions.
//! - `devices` allocates devices from device plugins, and `claims` prepares ResourceClaims with DRA drivers.
//!   `plugins` discovers both kinds of plugin, and `podresources` serves the PodResources API to monitoring
//!   agents. `podsapi` serves the node's pods to them.
//! - `volumes`, `env`, `dns` and `objects` prepare a container's volumes, environment and DNS, and
//!   [`VolumeFolders`] holds the node's local persistent volumes. `probe` runs container probes. [`log`]
//!   reads container logs, and `container_files` removes them.
//! - `cgroups` sets the CPU weights and limits of the node allocatable, QoS and pod cgroups.
//!   `resource_managers` pins containers to CPUs and NUMA nodes as the [`ResourcePolicies`] say, and
//!   `host_memory` reads the huge page pools and the swap space.
//! - `stats` reports the resource usage of the node, its pods and their containers, and `metrics` has the
//!   kubelet's own metrics.
//! - `node` maintains the Node object and its Lease, `ownership` records which pods belong to this kubelet,
//!   `events` records Kubernetes Events, and `rpc` implements gRPC over Unix sockets.

pub mod adapter;
mod agent;
mod cgroups;
mod claims;
mod config;
mod container_files;
pub mod csi;
mod devices;
mod dns;
mod env;
mod events;
mod host_memory;
pub mod identity;
pub mod image;
pub mod log;
mod metrics;
mod node;
mod objects;
mod ownership;
mod packed;
mod plugins;
mod pod;
mod podresources;
mod podsapi;
mod probe;
mod resource_managers;
mod rpc;
pub mod runtime;
pub mod server;
mod settings;
mod stats;
mod volumes;
mod worker;

#[doc(hidden)]
#[deprecated(note = "renamed to `PodFilesMode`")]
pub use self::PodFilesMode as Files;
pub use agent::{Kubelet, ShutdownGrace, ShutdownSwitch};
pub use config::{Capacity, Config, PodFilesMode, PodValidator};
pub use kube_api_clock::Clock;
pub use kube_api_trace::TracingConfig;
#[cfg(feature = "embedded")]
pub use kube_node_runtime::{network, shim};
pub use kube_node_seam as seam;
#[cfg(feature = "testing")]
pub use kube_node_seam::testing;
pub use kube_node_seam::{Error, Result};
pub use node::{EvictionHard, EvictionSoft};
#[doc(hidden)]
pub use podsapi::ProtobufEncoder;
pub use resource_managers::{
    CpuManagerPolicy, MemoryManagerPolicy, MemoryReservationPolicy, ResourcePolicies, SwapBehavior,
    TopologyManagerPolicy, TopologyManagerScope,
};
pub use server::KubeletServer;
pub use settings::Settings;
pub use volumes::{LocalVolumes, VolumeFolders};

// Dependencies whose types appear in the API.
pub use async_trait::async_trait;
pub use {bytes, futures, ipnet, jiff, k8s_openapi, kube, rustls, serde_json, tokio_util};

#[doc(hidden)]
#[deprecated(note = "renamed to `Kubelet`")]
pub type Agent = Kubelet;

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
