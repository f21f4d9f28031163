//! The traits between the kubelet and its backends, and their values.
//!
//! | trait | provides | as in | pass it to | contract suite |
//! |---|---|---|---|---|
//! | [`Runtime`] | sandboxes and containers | CRI | [`Kubelet::new`](crate::Kubelet::new) | `runtime_checks`, `machine_checks` |
//! | [`ImageService`] | images | CRI | [`Runtime::images`] | `image_suite` |
//! | [`NetworkPlugin`] | pods' addresses and routes | CNI | the runtime | `network_checks` |
//! | [`StoragePlugin`] | volumes | CSI | [`Kubelet::new`](crate::Kubelet::new) | `storage_checks` |
//! | [`ShutdownSource`] | notice of a node shutdown | logind | [`Kubelet::with_shutdown_source`](crate::Kubelet::with_shutdown_source) | |
//!
//! Each trait's documentation is its contract. The suites are in `kube_node::testing`, with the feature `testing`.
//! Implement a trait with [`macro@async_trait`]; all are object-safe.
//!
//! A backend claims nothing by default. It states its optional features once, in [`RuntimeCapabilities`] or
//! [`StorageCapabilities`], and a pod that needs a missing one does not start.
//!
//! The variant of an [`Error`] tells the kubelet how to react: `Failed` is shown to the user and retried with
//! backoff, `Unavailable` is retried soon, and `Invalid` and `Unsupported` cannot succeed until the spec changes.

pub use kube_node_seam::{
    AccessMode, Bandwidth, Capabilities, CgroupDriver, ContainerConfig, ContainerFilter, ContainerId,
    ContainerLinux, ContainerReason, ContainerSecurity, ContainerState, ContainerStats, ContainerStatus,
    ContainerUser, Device, DnsConfig, DuplexStream, Error, ExecOutput, ExecRequest, ExecSession,
    ExpandVolume, FsUsage, IdRange, ImageMount, ImageRef, ImageService, ImageStatus, ImageUsage, Mount,
    MountPropagation, NamespaceMode, Namespaces, NetworkPlugin, NetworkReady, NetworkStatus, NewVolume,
    NodeInfo, NodeStats, PodNetwork, PodRef, PortMapping, Probe, ProbeOutcome, Protocol, PublishVolume,
    RegistryAuth, Resources, Result, Runtime, RuntimeCapabilities, RuntimeEvent, RuntimeEventKind,
    RuntimeInfo, RuntimeMetrics, RuntimeResize, RuntimeStreams, SandboxConfig, SandboxFilter, SandboxId,
    SandboxLinux, SandboxState, SandboxStatus, SeLinuxLabel, Secrets, SecurityProfile, ShutdownEvent,
    ShutdownHold, ShutdownSource, StageVolume, StatsScope, StorageCapabilities, StoragePlugin, TerminalSize,
    VolumeOptions, VolumeProvisioner, VolumeRef, VolumeStats,
};

// Dependencies whose types appear in the API.
pub use async_trait::async_trait;
pub use {futures, ipnet, jiff};
