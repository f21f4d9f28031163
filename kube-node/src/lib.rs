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
//! // With controllers in the cluster they make it.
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
//! # Node isolation
//! ConfigMap, Secret, projected and downward API volumes are always read-only in containers, regardless of
//! the mount's settings. In volumes that containers can write to, the kubelet trusts no file name, symlink or
//! file type. [`Config::root_dir`] is inaccessible to other users of the host.
//!
//! # What the kubelet removes
//! The kubelet removes only what it created, and records its pods in `owners/` under [`Config::root_dir`]. It
//! leaves alone another kubelet's directories, logs and sockets, and its sandboxes in a
//! [shared](seam::Isolation::shared) runtime.
//!
//! # Static pods
//! Manifests in [`Config::static_pod_path`] and pods from [`Kubelet::with_static_pods`] run with or without an
//! API server, where each appears as a mirror pod. Changing a manifest replaces its pods, and removing it
//! terminates them. An invalid manifest leaves its pods unchanged and is reported as a node event. Deleting a
//! mirror pod does not stop the static pod. A restarted kubelet keeps a mirror pod's readiness until a probe
//! reports otherwise.
//!
//! # Releasing a pod's resources
//! A pod's host ports, devices, CPU and memory are released when its containers have exited, even if the pod
//! was force-deleted from the API server earlier. The next pod waits for them, and an event reports the wait.
//! If a pod's worker panics, it is restarted after 10 s without affecting the containers.
//!
//! # When pod status is reported
//! Status changes are reported immediately, with one exception: while a pod is starting, or stopping after
//! its deletion, updates are held back for half a second unless an error occurs. A pod that starts quickly
//! therefore never appears as `ContainerCreating`, and costs one write instead of two.
//!
//! The Node status is checked every [`Config::status_check`], and restored if another client has changed it.
//!
//! # Graceful node shutdown
//! A node shutdown kills the pods, unless [`Config::shutdown_grace`] gives them a grace period and the
//! kubelet has a shutdown source ([`Kubelet::with_shutdown_source`]): either the application's own trigger
//! ([`ShutdownSwitch`]) or systemd-logind (feature `logind`). The node then reports NotReady, rejects new
//! pods and terminates its pods in priority order, and the shutdown is delayed until the API server has their
//! final status. Static pods run again after the reboot.
//!
//! # Limits
//! - The supported volumes are those populated from API objects, `emptyDir`, `hostPath`, `image`, `nfs`,
//!   `csi` and PVCs. Any other type, such as an inline `iscsi` volume, keeps the pod from starting.
//! - If the driver's CSIDriver object requires attachment, a volume is mounted only after the Node status
//!   lists it as in use and attached. Without a CSIDriver object, the kubelet does not wait.
//! - In-place resize of CPU and memory works if the runtime supports it ([`seam::Runtime::update_container`]).
//! - Devices come from device plugins (`v1beta1`) and, for `resourceClaims` and extended resources, from DRA
//!   drivers (`v1`, `v1beta1`). Static pods get no devices. The pod status reports device health only for
//!   device plugins.
//! - The [embedded runtime](runtime::embedded) applies these parts of CDI (Container Device Interface) specs:
//!   environment variables, device nodes, mounts, groups, and `createContainer` and `startContainer` hooks. A
//!   container whose device requires anything else is not started.
//! - A pod with ResourceClaims is neither reported as terminated nor deleted until the DRA drivers have
//!   unprepared the claims.
//!
//! # Map
//! - [`Kubelet`] is the kubelet. [`Config`] holds its settings, such as [`EvictionHard`], and [`Settings`]
//!   reads them from a `KubeletConfiguration` file. [`Clock`] is its time source and [`Error`] its error
//!   type. [`KubeletServer`] ([`server`]) serves logs, exec, port forwarding and metrics to the API server.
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
//! - `testing` (feature) has the contract test suites that every trait implementation must pass, with an
//!   in-memory network and storage driver.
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
