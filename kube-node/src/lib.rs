//! A Kubernetes kubelet: it runs the pods that are bound to one node, over seams for runtime,
//! network and storage.
//!
//! It decides no placement and programs no Services. What runs is what the runtime lists, what should run is
//! what the API server says, and both are looked at again after every start. It speaks to the cluster only
//! through the [`kube::Client`] it is handed, and it owns no listener, no subscriber and no signal handler:
//! those are the caller's.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread", start_paused = true)]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! use std::sync::Arc;
//!
//! use k8s_openapi::api::core::v1::{Pod, ServiceAccount};
//! use kube::{Api, api::PostParams};
//! use kube_api::{ApiServer, User};
//! use kube_node::{Agent, Clock, Config, Files, runtime::fake::FakeRuntime};
//! use tokio_util::sync::CancellationToken;
//!
//! let server = ApiServer::builder(Arc::new(kube_store::MemoryStore::new())).build().await?;
//! let client = kube::Client::new(server.as_user(User::admin()), "default");
//!
//! let clock = Clock::system();
//! let runtime = FakeRuntime::new(clock, vec!["10.1.0.0/24".parse()?]);
//! let config = Config { node_name: "n1".into(), files: Files::Skip, ..Config::default() };
//! let agent = Agent::new(client.clone(), Arc::new(runtime), Vec::new(), clock, config)?;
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
//! Files of ConfigMaps, Secrets, projected and downward API volumes are read-only in containers, whatever a
//! mount says. In volumes that containers write to, the kubelet trusts no name, link or file type, and
//! [`Config::root_dir`] is closed to other users of the machine.
//!
//! # What the kubelet removes
//! Only what it has made: it notes its pods in `owners/` of [`Config::root_dir`]. Directories, logs and (in a runtime that is
//! [shared](seam::Isolation::shared)) sandboxes of another kubelet stay, and so do its sockets.
//!
//! # Static pods
//! Manifests in [`Config::static_pod_path`] and pods of [`Agent::with_static_pods`] run with or without an API server, which shows each
//! as a mirror pod. A changed file replaces its pods, and a removed one ends them; one that is invalid leaves them as they were,
//! and the node's events say why. Deleting a mirror pod stops nothing. A new kubelet leaves a mirror pod's readiness as it is until a probe
//! says otherwise.
//!
//! # Releasing a pod's resources
//! Ports, devices, CPU and memory are free for the next pod when the containers have ended, also of a pod that was deleted by force, which the API
//! server does not have any more. The next one waits for that, and an event says so. A pod whose worker panics is served again after 10 s, and
//! its containers do not notice.
//!
//! # When pod status is reported
//! At once when it changes, with one exception: while a pod is started, or stopped after its deletion, and nothing goes wrong, the API server
//! hears nothing for half a second. So a pod that starts quickly is never seen as `ContainerCreating`, and costs one write instead of two.
//!
//! # Graceful node shutdown
//! A shutdown kills the pods, unless [`Config::shutdown_grace`] gives them time and somebody tells the kubelet ([`Agent::with_shutdown_source`]): a
//! program that hears of it in its own way ([`ShutdownSwitch`]), or systemd's logind (feature `logind`). Then the node is not ready and takes no more
//! pods, those that it has end by their priority, and the machine waits until the API server knows. Static pods run again when it is back.
//!
//! # Limits
//! - Volumes are files from the API, `emptyDir`, `hostPath`, `image`, `nfs`, `csi` and PVCs. Any other, as `iscsi` in a pod, keeps it from starting.
//! - A `podCertificate` has a key of type `ECDSAP256`, `ECDSAP384` or `ED25519`; a pod that asks for another type does not start.
//! - A driver's volume is touched once the node's status says that it is in use and attached, if the cluster has a
//!   CSIDriver of that name that wants volumes attached. Without one nobody waits.
//! - Running containers and pods get other CPU and memory where the runtime can do that ([`seam::Runtime::update_container`]).
//! - Devices come from device plugins (`v1beta1`) and, for `resourceClaims` and extended resources, from DRA drivers (`v1`, `v1beta1`). Static
//!   pods get none. A pod's status has the health of devices from device plugins only.
//! - The [embedded runtime](runtime::embedded) gives containers what the files of the Container Device Interface say:
//!   variables, device nodes, mounts, groups, and hooks of `createContainer` and `startContainer`. A container whose
//!   device asks for anything else is not started.
//! - A pod that has had claimed devices is neither reported as terminated nor deleted until their drivers have unprepared them.
//!
//! # Map
//! - [`Agent`] is the whole of it, [`Config`] its settings ([`EvictionHard`] among them), which [`Settings`] reads from a
//!   kubelet's configuration file, [`Clock`] its time, [`Error`] what can go wrong; [`KubeletServer`] ([`server`]) serves logs, exec, port forwarding and
//!   metrics to the API server.
//! - [`identity`] gets the node's certificates and renews them.
//! - [`seam`] has the traits and their plain values: [`seam::Runtime`], [`seam::ImageService`],
//!   [`seam::NetworkPlugin`], [`seam::StoragePlugin`], [`seam::ShutdownSource`].
//! - [`runtime`] implements the first two without anybody else: [`runtime::embedded`] with supervisors
//!   ([`shim`]), [`image`]s and the routed [`network`]; [`runtime::fake`] runs nothing. [`adapter`]
//!   implements them over others: [`adapter::cri`] for containerd and CRI-O, with a CRI server for any runtime,
//!   [`adapter::cni`] for CNI plugins, `adapter::logind` for graceful node shutdown.
//! - `agent` hands pods, the API server's and static ones, to workers; `worker` looks, asks and acts for one
//!   pod, which it holds compressed while nothing happens; `pod` holds what it asks: decisions as functions from values to values.
//! - `devices` gives containers what device plugins have, and `claims` what pods claim from DRA drivers; `plugins` finds
//!   both, and `podresources` tells monitors who has which.
//! - `volumes`, `env`, `dns` and `objects` prepare what containers find, and [`VolumeFolders`] are persistent
//!   volumes on this node; `probe` watches over them; [`log`] reads what they print, and `container_files` removes it.
//! - `testing` (feature): what every implementation of a seam has to pass, with a network and a driver in
//!   memory.
//! - `cgroups` weighs and limits the node's, the QoS and the pods' cgroups.
//! - `stats` says what the node, its pods and their containers use, and `metrics` what the kubelet does.
//! - `node` keeps the Node object and its Lease; `ledger` notes which pods are this kubelet's; `events` tells `kubectl describe`;
//!   `rpc` speaks gRPC on sockets.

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
pub mod identity;
pub mod image;
mod ledger;
pub mod log;
mod metrics;
mod node;
mod objects;
mod packed;
mod plugins;
mod pod;
mod podresources;
mod probe;
mod rpc;
pub mod runtime;
pub mod server;
mod settings;
mod stats;
mod volumes;
mod worker;

pub use agent::{Agent, ShutdownGrace, ShutdownSwitch};
pub use config::{Capacity, Config, Files, PodValidator};
pub use kube_api_clock::Clock;
#[cfg(feature = "embedded")]
pub use kube_node_runtime::{network, shim};
pub use kube_node_seam as seam;
#[cfg(feature = "testing")]
pub use kube_node_seam::testing;
pub use kube_node_seam::{Error, Result};
pub use node::{EvictionHard, EvictionSoft};
pub use server::KubeletServer;
pub use settings::Settings;
pub use volumes::{LocalVolumes, VolumeFolders};

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
