//! Internal crate, without a stable API: the traits between a kubelet and its container runtime, pod network and
//! volumes, with their values and contract suites.
//!
//! Use them through `kube_node::seam` and `kube_node::testing`. They are a crate of their own so that the embedded
//! runtime can implement them without depending on the kubelet.

mod capabilities;
mod cgroup;
mod container;
mod defaults;
mod error;
mod event;
mod image;
pub mod image_name;
mod isolation;
mod network;
mod probe;
pub mod progress;
mod resources;
mod runtime;
mod sandbox;
mod shutdown;
mod storage;
mod stream;
mod sysctl;
#[cfg(feature = "testing")]
pub mod testing;
mod volume;

pub use capabilities::RuntimeCapabilities;
pub use cgroup::CgroupDriver;
pub use container::{
    Capabilities, ContainerConfig, ContainerFilter, ContainerId, ContainerLinux, ContainerReason,
    ContainerSecurity, ContainerState, ContainerStatus, Device, ImageMount, ImageRef, Mount,
    MountPropagation,
};
pub use error::{Error, Result};
pub use event::{RuntimeEvent, RuntimeEventKind};
pub use image::{FsUsage, ImageService, ImageStatus, ImageUsage, RegistryAuth};
pub use isolation::{ContainerUser, IdRange, SeLinuxLabel};
pub use network::{Bandwidth, NetworkPlugin, NetworkReady, NetworkStatus, PodNetwork};
pub use probe::{Probe, ProbeOutcome};
pub use resources::Resources;
pub use runtime::{
    ContainerStats, NodeStats, Runtime, RuntimeInfo, RuntimeMetrics, RuntimeResize, RuntimeStreams,
    StatsScope,
};
pub use sandbox::{
    DnsConfig, NamespaceMode, Namespaces, PodRef, PortMapping, Protocol, SandboxConfig, SandboxFilter,
    SandboxId, SandboxLinux, SandboxState, SandboxStatus, SecurityProfile,
};
pub use shutdown::{ShutdownEvent, ShutdownHold, ShutdownSource};
pub use storage::{PublishVolume, StageVolume, StorageCapabilities, StoragePlugin, VolumeStats};
pub use stream::{
    DuplexStream, ExecOutput, ExecRequest, ExecSession, InputStream, OutputStream, TerminalSize,
};
pub use sysctl::{SysctlNamespace, normalize_sysctl, sysctl_file};
pub use volume::{
    AccessMode, ExpandVolume, NewVolume, NodeInfo, Secrets, VolumeOptions, VolumeProvisioner, VolumeRef,
};

// Dependencies whose types appear in the API.
pub use async_trait::async_trait;
pub use {futures, ipnet, jiff};
