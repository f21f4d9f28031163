//! One spec for each component: the values that it runs with.
//!
//! The specs of the store and the pod network are in `config` and `host`, because lower layers need them too.

mod api_server;
mod cluster;
mod control_plane;
mod firewall;
mod host;
mod maintenance;
mod metrics;
mod node;

pub(crate) use api_server::{ApiEndpoint, CertificatesSpec};
pub(crate) use cluster::{
    AddonsSpec, DisabledSpec, EncryptionSpec, IngressSpec, LoadBalancerSpec, StorageSpec, VirtualIpSpec,
};
pub(crate) use control_plane::{
    ControlPlaneArguments, ControlPlaneSpec, ControllersSpec, PromotionSpec, StaticPodsSpec, VersionSpec,
};
pub(crate) use firewall::{FirewallSpec, NodeKind};
pub(crate) use host::{AddressSpec, HostPorts, HostSpec};
pub(crate) use maintenance::{DataDirSpec, HealthSpec, MaintenanceSpec};
pub(crate) use metrics::{CONTROLLER_MANAGER_PORT, MetricsSpec};
pub(crate) use node::{DnsSpec, KubeletSpec, NodeSpec, ProxySpec, RuntimeSpec, SimulatedNodesSpec};
