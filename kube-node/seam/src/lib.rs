//! The three seams of a node: [`Runtime`] with [`ImageService`] for containers, [`NetworkPlugin`] for the pod network, [`StoragePlugin`] for
//! volumes. Beside them [`ShutdownSource`] tells that the node is shutting down. All are object-safe and speak the plain values of this module;
//! adapters map them to CRI, CNI and CSI.
//!
//! Rules that hold for every method of every seam:
//! - **Cancel safety.** Dropping a returned future may leave the operation done or not done, never half done in a way that a later `stop` or
//!   `remove` of the same id cannot clean up.
//! - **Idempotency.** Everything that stops, removes or tears down succeeds when there is nothing left to do; it never answers
//!   [`Error::NotFound`].
//! - **Concurrency.** Methods may be called at the same time from many tasks; calls about one container are made one after the other by the kubelet,
//!   except streams, queries and `stop`, which may overlap anything.
//! - **Errors.** See [`Error`]: `Failed` is shown to the user and retried with back-off, `Unavailable` is retried soon, `Invalid` and
//!   `Unsupported` wait for a changed spec.

mod cgroup;
mod container;
mod defaults;
mod error;
mod event;
mod image;
mod isolation;
mod network;
mod probe;
mod runtime;
mod sandbox;
mod shutdown;
mod stats;
mod storage;
mod stream;
#[cfg(feature = "testing")]
pub mod testing;
mod volume;

// Shared by the kubelet and the embedded runtime. Not a public API.
#[doc(hidden)]
pub mod image_name;
#[doc(hidden)]
pub mod progress;
mod sysctl;

pub use cgroup::CgroupDriver;
pub use container::{
    Capabilities, ContainerConfig, ContainerFilter, ContainerId, ContainerLinux, ContainerReason,
    ContainerSecurity, ContainerState, ContainerStats, ContainerStatus, Device, ImageMount, ImageRef, Mount,
    MountPropagation, Resources,
};
pub use error::{Error, Result};
pub use event::{RuntimeEvent, RuntimeEventKind};
pub use image::{FsUsage, ImageService, ImageStatus, RegistryAuth};
pub use isolation::{ContainerUser, IdRange, Isolation, SeLinuxLabel};
pub use network::{Bandwidth, NetworkPlugin, NetworkReady, NetworkStatus, PodNetwork};
pub use probe::Probe;
pub use runtime::{Runtime, RuntimeInfo};
pub use sandbox::{
    DnsConfig, NamespaceMode, Namespaces, PodRef, PortMapping, Protocol, SandboxConfig, SandboxFilter,
    SandboxId, SandboxLinux, SandboxState, SandboxStatus, SecurityProfile,
};
pub use shutdown::{ShutdownHold, ShutdownNews, ShutdownSource};
pub use stats::NodeStats;
pub use storage::{PublishVolume, StageVolume, StoragePlugin, VolumeRef, VolumeStats};
pub use stream::{
    DuplexStream, ExecOutput, ExecRequest, ExecSession, InputStream, OutputStream, TerminalSize,
};
#[doc(hidden)]
pub use sysctl::{SysctlScope, normalize_sysctl, sysctl_file};
pub use volume::{AccessMode, ExpandVolume, NewVolume, NodeInfo, Secrets, VolumeOptions, VolumeProvisioner};

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
