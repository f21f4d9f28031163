//! Public crate: a Kubernetes kubelet. It runs the pods that are bound to one node, with a pluggable container runtime,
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
//! # Features
//! - `embedded` (default): the embedded container runtime, with its image store and pod network.
//! - `logind`: graceful node shutdown through systemd-logind. With the cgroup driver `systemd`, it also makes
//!   the limits of slices survive a reload of systemd.
//! - `testing`: the contract suites of the traits, and an in-memory network and storage driver.
//!
//! # Start here
//! - [`Kubelet`] runs a node, as its [`Config`] says. [`Settings`] reads that from a `KubeletConfiguration` file.
//! - It needs a [`seam::Runtime`]: [`runtime::embedded`], which needs nothing installed, [`adapter::cri`] for
//!   containerd and CRI-O, [`runtime::fake`], which runs nothing, or your own.
//! - [`KubeletServer`] serves logs, exec, port forwarding and metrics to the API server.
//! - [`seam::NetworkPlugin`] and [`seam::StoragePlugin`] add pod networks and volumes. [`LocalVolumes`] is a
//!   plugin for the node's own disk.
//! - [`Error`] is the error of every operation.
//!
//! # Layers
//! Each layer uses only those above it in this table. To follow one pod, start with
//! the documentation of `worker`.
//!
//! | layer | holds |
//! |---|---|
//! | [`seam`] | The traits between the kubelet and its backends, and their values. |
//! | `pod` | Decisions about one pod, without I/O: when its containers start, restart and stop (`plan`), its phase, conditions and `status`, the state that its worker keeps, backoffs, and the runtime's configuration for its spec. |
//! | `host` | The machine: free memory, disk and PIDs, CPU topology, blocking file access, gRPC over Unix sockets, plugin discovery and credential provider programs. |
//! | `config` | [`Config`] with its eviction thresholds and resource policies, and the fields of a `KubeletConfiguration` (`settings`). |
//! | `state` | What all components share: the pod table, cached ConfigMaps and Secrets, the event recorder and the kubelet's own metrics. |
//! | `resources` | Cgroups, the CPU, memory and topology managers, device plugins and ResourceClaims. |
//! | `storage` | Mounting each kind of volume (`volumes`), and the [`csi`] client and server. |
//! | `container` | A container's image credentials, environment, DNS, probe handlers, logs and files. |
//! | `node` | The Node object: its registration, status, conditions and Lease. |
//! | [`identity`] | Bootstrapping and rotating the node's certificates. |
//! | `api` | The HTTP [`server`], usage `stats`, and the PodResources and Pods APIs. |
//! | `worker` | One task for each pod: admission, the sync loop, and the operations that pull images and start, stop and resize containers. |
//! | `agent` | [`Kubelet`] and the loops for the whole node: dispatching pods, static pods, eviction, image garbage collection, log rotation and node shutdown. |
//! | [`adapter`] | The traits, implemented over CRI, CNI and logind. |
//! | [`runtime`] | The embedded and the fake runtime. The embedded one comes with its [`shim`] and [`network`]. |
//! | [`image`] | The settings for image pulls: credential providers, and which pods may use an image that is present. |

pub mod adapter;
mod agent;
mod api;
mod config;
mod container;
mod host;
pub mod identity;
pub mod image;
#[doc(hidden)]
pub mod internal;
#[cfg(feature = "embedded")]
pub mod network;
mod node;
mod pod;
mod resources;
pub mod runtime;
pub mod seam;
#[cfg(feature = "embedded")]
pub mod shim;
mod state;
mod storage;
#[cfg(feature = "testing")]
pub mod testing;
mod worker;

pub use agent::{Kubelet, ShutdownSwitch, stop_pods};
pub use api::server;
pub use api::server::KubeletServer;
pub use config::eviction::{EvictionHard, EvictionSoft};
pub use config::resource_policies::{
    CpuManagerPolicy, MemoryManagerPolicy, MemoryReservationPolicy, ResourcePolicies, SwapBehavior,
    TopologyManagerPolicy, TopologyManagerScope,
};
pub use config::settings::Settings;
pub use config::shutdown_grace::{ShutdownGrace, ShutdownPolicy};
pub use config::{Capacity, Config, PodFilesMode};
pub use kube_node_seam::{Error, Result};
pub use kube_shared_base::Clock;
pub use kube_shared_telemetry::trace::TracingConfig;
pub use storage::csi;
pub use storage::volumes::{LocalVolumes, TrashedVolume, VolumeFolders};

// Dependencies whose types appear in the API.
pub use async_trait::async_trait;
pub use {bytes, futures, ipnet, jiff, k8s_openapi, kube, rustls, serde_json, tokio_util};

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
