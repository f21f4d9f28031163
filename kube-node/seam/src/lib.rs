//! The three plugin interfaces of a node: [`Runtime`] with [`ImageService`] for containers, [`NetworkPlugin`]
//! for the pod network, and [`StoragePlugin`] for volumes. In addition, [`ShutdownSource`] reports node
//! shutdowns. All traits are object-safe and use the plain data types of this crate; adapters map them to
//! CRI, CNI and CSI.
//!
//! These rules apply to every method of every interface:
//! - **Cancel safety.** Dropping a returned future may or may not complete the operation, but never leaves
//!   partial state that a later `stop` or `remove` of the same ID cannot clean up.
//! - **Idempotency.** Every stop, remove or teardown operation succeeds when there is nothing left to do; it
//!   never returns [`Error::NotFound`].
//! - **Concurrency.** Methods may be called concurrently from many tasks. The kubelet serializes calls for
//!   the same container, except streams, queries and `stop`, which may overlap with any call.
//! - **Errors.** See [`Error`]: `Failed` is shown to the user and retried with backoff, `Unavailable` is
//!   retried soon, and `Invalid` and `Unsupported` are not retried until the spec changes.

mod cgroup;
mod container;
mod defaults;
mod error;
mod event;
mod image;
mod isolation;
mod network;
mod probe;
mod resources;
mod runtime;
mod sandbox;
mod shutdown;
mod stats;
mod storage;
mod stream;
#[cfg(feature = "testing")]
pub mod testing;
mod volume;

// Image name normalization, shared by the kubelet and the embedded runtime. Not a public API.
#[doc(hidden)]
pub mod image_name;
#[doc(hidden)]
pub mod progress;
mod sysctl;

pub use cgroup::CgroupDriver;
pub use container::{
    Capabilities, ContainerConfig, ContainerFilter, ContainerId, ContainerLinux, ContainerReason,
    ContainerSecurity, ContainerState, ContainerStats, ContainerStatus, Device, ImageMount, ImageRef, Mount,
    MountPropagation,
};
pub use error::{Error, Result};
pub use event::{RuntimeEvent, RuntimeEventKind};
pub use image::{FsUsage, ImageService, ImageStatus, RegistryAuth};
pub use isolation::{ContainerUser, IdRange, Isolation, SeLinuxLabel};
pub use network::{Bandwidth, NetworkPlugin, NetworkReady, NetworkStatus, PodNetwork};
pub use probe::Probe;
pub use resources::Resources;
pub use runtime::{Runtime, RuntimeInfo};
pub use sandbox::{
    DnsConfig, NamespaceMode, Namespaces, PodRef, PortMapping, Protocol, SandboxConfig, SandboxFilter,
    SandboxId, SandboxLinux, SandboxState, SandboxStatus, SecurityProfile,
};
pub use shutdown::{ShutdownEvent, ShutdownHold, ShutdownSource};
pub use stats::NodeStats;
pub use storage::{PublishVolume, StageVolume, StoragePlugin, VolumeStats};
pub use stream::{
    DuplexStream, ExecOutput, ExecRequest, ExecSession, InputStream, OutputStream, TerminalSize,
};
#[doc(hidden)]
pub use sysctl::{SysctlNamespace, normalize_sysctl, sysctl_file};
pub use volume::{
    AccessMode, ExpandVolume, NewVolume, NodeInfo, Secrets, VolumeOptions, VolumeProvisioner, VolumeRef,
};

// Dependencies whose types appear in the API.
pub use async_trait::async_trait;
pub use {futures, ipnet, jiff};

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
