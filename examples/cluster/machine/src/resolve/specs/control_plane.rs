//! The specs of the control plane, in process or as static pods.

use std::path::PathBuf;

use ipnet::IpNet;
use kube_api::auth::AuthorizationMode;
use kube_cluster_compose::Builder;

use super::api_server::{ApiEndpoint, CertificatesSpec, reserved_names};
use super::cluster::{EncryptionSpec, LoadBalancerSpec, StorageSpec};
use super::host::AddressSpec;
use crate::config::backends::CustomizeFnChain;
use crate::config::store_spec::StoreSpec;
use crate::config::{BuiltinComponent, ComponentOptions, MachineConfig};
use crate::host::local_node::LocalNode;
use crate::resolve::membership::{HaUnsupported, check_ha_supported};
use crate::resolve::settings::SettingSources;
use crate::state::shared_store::SharedStore;

/// The API server, the controller manager and the scheduler.
#[derive(Clone)]
pub(crate) struct ControlPlaneSpec {
    pub(crate) node: LocalNode,
    pub(crate) endpoint: ApiEndpoint,
    pub(crate) store: StoreSpec,
    pub(crate) arguments: ControlPlaneArguments,
    pub(crate) certificates: CertificatesSpec,
    pub(crate) controllers: ControllersSpec,
    pub(crate) has_rbac: bool,
    pub(crate) static_pods: bool,
    pub(crate) customize: CustomizeFnChain<Builder>,
}

impl ControlPlaneSpec {
    pub(crate) fn new(config: &MachineConfig, node: &LocalNode) -> Self {
        Self {
            node: node.clone(),
            endpoint: ApiEndpoint::new(config, node),
            store: StoreSpec::new(config),
            arguments: ControlPlaneArguments::new(config),
            certificates: CertificatesSpec::new(config, node),
            controllers: ControllersSpec::new(config, node),
            has_rbac: config.has_rbac(),
            static_pods: config.control_plane.static_pods,
            customize: config.backends.cluster.clone(),
        }
    }
}

/// The control plane as static pods.
#[derive(Clone)]
pub(crate) struct StaticPodsSpec {
    pub(crate) node: LocalNode,
    pub(crate) control_plane: ControlPlaneSpec,
    pub(crate) address: AddressSpec,
    pub(crate) cluster_domain: String,
    pub(crate) has_joined: bool,
}

impl StaticPodsSpec {
    pub(crate) fn new(config: &MachineConfig, node: &LocalNode, sources: &SettingSources) -> Self {
        Self {
            node: node.clone(),
            control_plane: ControlPlaneSpec::new(config, node),
            address: AddressSpec::new(config, node),
            cluster_domain: config.settings().cluster_domain,
            has_joined: sources.inherited.is_some(),
        }
    }
}

/// The inputs of the control plane components' command lines.
#[derive(Clone)]
pub(crate) struct ControlPlaneArguments {
    pub(crate) data_dir: PathBuf,
    pub(crate) roles: ComponentOptions,
    pub(crate) authorization_modes: Vec<AuthorizationMode>,
    pub(crate) cluster_cidrs: Vec<IpNet>,
    pub(crate) issuer_argument: Option<String>,
    pub(crate) has_metrics_api: bool,
    pub(crate) manages_encryption: bool,
}

impl ControlPlaneArguments {
    pub(crate) fn new(config: &MachineConfig) -> Self {
        Self {
            data_dir: config.data_dir.clone(),
            roles: config.roles.clone(),
            authorization_modes: config.control_plane.authorization_modes(),
            cluster_cidrs: config.cluster_cidrs(),
            issuer_argument: config.settings().issuer_argument(),
            has_metrics_api: config.settings().has(BuiltinComponent::MetricsServer),
            manages_encryption: EncryptionSpec::is_managed(config),
        }
    }
}

/// The controllers that take the place of a cloud provider.
#[derive(Clone)]
pub(crate) struct ControllersSpec {
    pub(crate) load_balancers: LoadBalancerSpec,
    pub(crate) storage: StorageSpec,
    pub(crate) reserved_names: Vec<String>,
}

impl ControllersSpec {
    pub(crate) fn new(config: &MachineConfig, node: &LocalNode) -> Self {
        Self {
            load_balancers: LoadBalancerSpec::new(config),
            storage: StorageSpec::new(config, node),
            reserved_names: reserved_names(config),
        }
    }
}

/// The control plane's emulated Kubernetes version.
#[derive(Clone)]
pub(crate) struct VersionSpec {
    pub(crate) data_dir: PathBuf,
    pub(crate) node_name: String,
    pub(crate) requested: Option<String>,
    pub(crate) static_pods: bool,
    pub(crate) has_store_on_disk: bool,
}

impl VersionSpec {
    pub(crate) fn new(config: &MachineConfig, node: &LocalNode) -> Self {
        Self {
            data_dir: config.data_dir.clone(),
            node_name: node.name.clone(),
            requested: config.roles.emulated_version.clone(),
            static_pods: config.control_plane.static_pods,
            has_store_on_disk: config.has_store_on_disk(),
        }
    }
}

/// The membership that this machine would get as the first of several control plane nodes.
#[derive(Clone)]
pub(crate) struct PromotionSpec {
    pub(crate) node: LocalNode,
    pub(crate) shared_store: Option<SharedStore>,
    pub(crate) endpoint: ApiEndpoint,
    pub(crate) authorization_modes: Vec<AuthorizationMode>,
    /// The reason why this machine cannot be promoted.
    pub(crate) refusal: Option<HaUnsupported>,
}

impl PromotionSpec {
    pub(crate) fn new(config: &MachineConfig, node: &LocalNode) -> Self {
        Self {
            node: node.clone(),
            shared_store: SharedStore::new(&StoreSpec::new(config)),
            endpoint: ApiEndpoint::new(config, node),
            authorization_modes: config.control_plane.authorization_modes(),
            refusal: check_ha_supported(config, node).err(),
        }
    }
}
