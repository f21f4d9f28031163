//! The result of resolution.

use std::collections::BTreeSet;

use super::settings::{SettingSources, SettingsSpec};
use super::specs::{
    AddonsSpec, ControlPlaneSpec, EncryptionSpec, HealthSpec, HostSpec, IngressSpec, MaintenanceSpec,
    NodeKind, NodeSpec, PromotionSpec, SimulatedNodesSpec, StaticPodsSpec, VersionSpec, VirtualIpSpec,
};
use crate::config::MachineConfig;
use crate::host::local_node::LocalNode;

/// The values that a machine runs with, by component. They stay the same until the next start.
///
/// The HA membership is not among them: it changes while the machine runs, so components read its record.
pub(crate) struct ResolvedMachine {
    pub(crate) host: HostSpec,
    pub(crate) node: NodeSpec,
    pub(crate) simulated_nodes: SimulatedNodesSpec,
    pub(crate) control_plane: ControlPlaneSpec,
    pub(crate) static_pods: StaticPodsSpec,
    pub(crate) version: VersionSpec,
    pub(crate) promotion: PromotionSpec,
    pub(crate) encryption: EncryptionSpec,
    pub(crate) ingress: IngressSpec,
    pub(crate) virtual_ips: VirtualIpSpec,
    pub(crate) addons: AddonsSpec,
    pub(crate) settings: SettingsSpec,
    pub(crate) maintenance: MaintenanceSpec,
    pub(crate) health: HealthSpec,
    /// The invalid values that the machine starts with, because it has run before.
    pub(crate) invalid_settings: BTreeSet<String>,
    /// Whether a first start deploys the demo, which needs an untainted node and all built-in components.
    pub(crate) has_demo: bool,
}

impl ResolvedMachine {
    pub(super) fn new(
        config: &MachineConfig,
        node: &LocalNode,
        kind: NodeKind,
        sources: SettingSources,
    ) -> Self {
        let invalid = [config.invalid_settings(), sources.invalid.clone()].concat();

        Self {
            invalid_settings: invalid.iter().map(ToString::to_string).collect(),
            host: HostSpec::new(config, node, kind),
            node: NodeSpec::new(config, node),
            simulated_nodes: SimulatedNodesSpec::new(config),
            control_plane: ControlPlaneSpec::new(config, node),
            static_pods: StaticPodsSpec::new(config, node, &sources),
            version: VersionSpec::new(config, node),
            promotion: PromotionSpec::new(config, node),
            encryption: EncryptionSpec::new(config, node),
            ingress: IngressSpec::new(config, node),
            virtual_ips: VirtualIpSpec::new(config, node),
            addons: AddonsSpec::new(config),
            settings: SettingsSpec::new(config, node, sources),
            maintenance: MaintenanceSpec::new(config, node),
            health: HealthSpec::new(config, node),
            has_demo: config.control_plane.demo
                && !config.roles.has_taints()
                && config.settings().disable.is_empty(),
        }
    }
}
