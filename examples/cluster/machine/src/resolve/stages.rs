//! The order of resolution at a start. Each stage consumes the one before it.

use std::sync::Arc;

use kube_cluster_compose::Failure;
use kube_cluster_programs::progress::Progress;
use kube_store::Store;

use super::resolved_machine::ResolvedMachine;
use super::settings::{SettingSources, SettingsSpec};
use super::specs::{DataDirSpec, EncryptionSpec, NodeKind};
use super::stored::{as_member, with_join_record, with_membership};
use super::{custom_runtime, ranges, rollout, settings};
use crate::config::store_spec::StoreSpec;
use crate::config::{MachineConfig, RuntimeChoice};
use crate::host::addresses;
use crate::host::local_node::LocalNode;
use crate::host::pod_network::PodNetworkSpec;
use crate::state::joined::JoinRecord;
use crate::state::membership::ControlPlaneMembership;
use crate::state::rollout::LocalRollout;
use crate::state::settings::{PublishedSettings, read_latest};

/// The results of the checks that follow the locking of the data directory.
pub(crate) struct StartupFacts {
    pub(crate) node_name: String,
    /// The runtime to use because the host cannot run real containers.
    pub(crate) fallback_runtime: Option<RuntimeChoice>,
}

/// The machine that created the cluster, resolved far enough to open its store.
pub(crate) struct AwaitingCidrs {
    config: MachineConfig,
}

impl AwaitingCidrs {
    pub(crate) fn new(mut config: MachineConfig, facts: StartupFacts) -> Result<Self, Failure> {
        config.node.name = Some(facts.node_name);
        config.node.runtime = facts.fallback_runtime.or(config.node.runtime);
        config.maintenance.addons_dir.clone_from(&config.control_plane.addons_dir);

        Ok(Self { config: with_membership(config)? })
    }

    pub(crate) async fn open_custom_runtime(mut self) -> Result<Self, Failure> {
        self.config.backends.opened_runtime = custom_runtime::open(&self.config).await?;
        Ok(self)
    }

    pub(crate) fn data_dir_spec(&self) -> DataDirSpec {
        DataDirSpec::new(&self.config)
    }

    /// Returns the store to open, or `None` if it runs as a static pod.
    pub(crate) fn in_process_store(&self) -> Option<StoreSpec> {
        if self.config.control_plane.static_pods { None } else { Some(StoreSpec::new(&self.config)) }
    }

    /// Returns the node with its final name and runtime. Its IP and CIDRs may still change.
    pub(crate) fn provisional_node(&self) -> LocalNode {
        LocalNode::detect(&self.config)
    }

    /// Chooses or reads the CIDRs, and saves them. Also returns whether this is the cluster's first start.
    pub(crate) async fn resolve_cidrs(
        self,
        store: Option<&dyn Store>,
        progress: &Progress,
    ) -> Result<(AwaitingSettings, bool), Failure> {
        let ranges::CidrResolution { config, is_first_start } =
            ranges::resolve_and_save(&self.config, store, progress).await?;
        Ok((AwaitingSettings { config, inherited: None }, is_first_start))
    }
}

/// A control plane node that has its CIDRs. Its cluster-wide settings are still the requested ones.
pub(crate) struct AwaitingSettings {
    config: MachineConfig,
    inherited: Option<PublishedSettings>,
}

impl AwaitingSettings {
    /// Begins the resolution of a joined control plane node, whose CIDRs are in its record.
    pub(crate) fn joined(
        requested: MachineConfig,
        joined: &JoinRecord,
        membership: &ControlPlaneMembership,
    ) -> Result<Self, Failure> {
        let config = as_member(with_join_record(requested, joined, Some(membership)), membership)?;
        Ok(Self { config, inherited: Some(joined.settings.clone()) })
    }

    pub(crate) fn data_dir_spec(&self) -> DataDirSpec {
        DataDirSpec::new(&self.config)
    }

    pub(crate) fn store(&self) -> StoreSpec {
        StoreSpec::new(&self.config)
    }

    pub(crate) fn provisional_node(&self) -> LocalNode {
        LocalNode::detect(&self.config)
    }

    pub(crate) fn encryption(&self) -> EncryptionSpec {
        EncryptionSpec::new(&self.config, &LocalNode::detect(&self.config))
    }

    pub(crate) fn requested_network(&self) -> PodNetworkSpec {
        PodNetworkSpec::detect(&self.config)
    }

    pub(crate) fn requests_virtual_ips(&self) -> bool {
        self.config.settings().has_virtual_ips()
    }

    /// Merges in the cluster's settings, and pins the node IP. `store` is `None` with static pods.
    pub(crate) async fn resolve_settings(
        self,
        store: Option<&dyn Store>,
    ) -> Result<Arc<ResolvedMachine>, Failure> {
        let Self { config, inherited } = self;
        let stored = read_latest(&config.data_dir, &config.control_plane.store, store).await?;
        let node = LocalNode::detect(&config);

        let sources = SettingSources::new(&config, inherited);
        let mut merged = settings::merge_stored(config, &node, &sources, stored.clone())?;
        if let Some(stored) = stored.as_ref().or(sources.inherited.as_ref()) {
            merged.cluster =
                rollout::stage(&SettingsSpec::new(&merged, &node, sources.clone()), stored).into();
        }
        Ok(pin_ip_and_resolve(&merged, NodeKind::ControlPlane, sources))
    }
}

/// Resolves a worker, whose record has all CIDRs and cluster-wide settings, and pins the node IP.
pub(crate) fn worker(requested: MachineConfig, joined: &JoinRecord) -> Arc<ResolvedMachine> {
    let sources = SettingSources::new(&requested, Some(joined.settings.clone()));
    let mut config = joined.apply(requested);
    config.cluster = rollout::with_trial(config.settings(), &LocalRollout::read(&config.data_dir)).into();
    pin_ip_and_resolve(&config, NodeKind::Worker, sources)
}

/// Pins the node IP last, because its IP family is that of the final Service CIDR.
fn pin_ip_and_resolve(
    config: &MachineConfig,
    kind: NodeKind,
    sources: SettingSources,
) -> Arc<ResolvedMachine> {
    addresses::pin_node_ip(&LocalNode::detect(config));

    let pinned = LocalNode::detect(config);
    Arc::new(ResolvedMachine::new(config, &pinned, kind, sources))
}
