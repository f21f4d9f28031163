//! Merges stored settings into a configuration, and records the source of each value.

use std::collections::BTreeMap;

use kube_cluster_compose::Failure;
use serde_json::{Value, json};

use super::values::flag_values;
use super::{EffectiveSetting, SettingSource, cluster_exists};
use crate::config::MachineConfig;
use crate::host::local_node::LocalNode;
use crate::resolve::settings::{SettingSources, merge_stored};
use crate::resolve::{ranges, rollout, stored};
use crate::state::joined::JoinRecord;
use crate::state::membership::ControlPlaneMembership;
use crate::state::rollout::Rejection;
use crate::state::settings::{self, PublishedSettings};
use crate::state::{former_join, last_runtime, node_name};

const CIDR_FLAGS: [&str; 3] = ["service-cidr", "cluster-cidr", "load-balancer-cidr"];

/// A machine's configuration while stored settings are merged into it, in the same order as at startup.
pub(super) struct ConfigPreview {
    pub(super) machine: MachineConfig,
    /// The value and the source of each setting, by flag name.
    pub(super) settings: BTreeMap<String, EffectiveSetting>,
    /// The changes of cluster-wide settings that a start would reject.
    pub(super) rejected: Vec<Rejection>,
}

impl ConfigPreview {
    pub(super) async fn resolve(configured: MachineConfig) -> Result<Self, Failure> {
        let configured_values = flag_values(&configured);
        let mut preview = Self { machine: configured, settings: BTreeMap::new(), rejected: Vec::new() };
        preview.record_changes(configured_values.clone(), &SettingSource::Configuration);

        let joined = JoinRecord::read(&preview.machine.data_dir)?;
        let inherited = joined.as_ref().map(|joined| joined.settings.clone());
        match joined {
            Some(joined) => preview.merge_joined_state(joined)?,
            None => preview.merge_first_machine_state()?,
        }

        let with_membership = stored::with_membership(preview.machine.clone())?;
        preview.apply_layer(with_membership, &SettingSource::Cluster { owners: Vec::new() });
        preview.merge_cluster_settings(inherited).await?;

        // A later layer may restore the configured value, so only the final one is compared.
        for (key, setting) in &mut preview.settings {
            setting.overrides = configured_values.get(key) != Some(&setting.value);
        }
        Ok(preview)
    }

    /// Replaces the configuration with `machine`, and records `origin` as the source of every value that changed.
    fn apply_layer(&mut self, machine: MachineConfig, origin: &SettingSource) {
        self.record_changes(flag_values(&machine), origin);
        self.machine = machine;
    }

    fn record_changes(&mut self, values: BTreeMap<String, String>, origin: &SettingSource) {
        for (key, value) in values {
            if self.settings.get(&key).is_none_or(|setting| setting.value != value) {
                let setting = EffectiveSetting { value, origin: origin.clone(), overrides: false };
                self.settings.insert(key, setting);
            }
        }
    }

    /// Records `origin` as the source of these settings, even if it has not changed their values.
    fn set_origin(&mut self, keys: &[&str], origin: &SettingSource) {
        for key in keys {
            if let Some(setting) = self.settings.get_mut(*key) {
                setting.origin = origin.clone();
            }
        }
    }

    fn merge_joined_state(&mut self, joined: JoinRecord) -> Result<(), Failure> {
        let mut configured = self.machine.clone();
        configured.maintenance = configured.maintenance.or_stored(&configured.data_dir)?;
        let joined = joined.updated_from(&configured)?;

        let membership = ControlPlaneMembership::read(&configured.data_dir)?;
        let remembered = stored::with_join_record(configured, &joined, membership.as_ref());
        self.apply_layer(remembered, &SettingSource::Remembered);
        self.set_origin(&["node-name"], &SettingSource::Remembered);
        self.set_origin(&CIDR_FLAGS, &SettingSource::Cluster { owners: Vec::new() });
        Ok(())
    }

    fn merge_first_machine_state(&mut self) -> Result<(), Failure> {
        let remembered = last_runtime::apply(self.machine.clone());
        self.apply_layer(former_join::with_former_settings(remembered)?, &SettingSource::Remembered);

        let mut machine = self.machine.clone();
        machine.node.name = Some(node_name::resolve(&machine)?);

        if cluster_exists(&machine) {
            self.set_origin(&["node-name"], &SettingSource::FirstStart);
            if let Some(remembered) = ranges::load_saved(&machine)? {
                self.set_origin(&CIDR_FLAGS, &SettingSource::FirstStart);
                machine = remembered;
            }
        }
        self.apply_layer(machine.clone(), &SettingSource::FirstStart);

        // The first start replaces a default CIDR that overlaps a host network. If it finds no CIDRs, the
        // validation of the configuration reports that.
        if !cluster_exists(&machine)
            && let Ok(chosen) = ranges::choose_initial(&machine, drop)
        {
            self.apply_layer(ranges::with_primary_cidrs(&machine, chosen), &SettingSource::Configuration);
        }
        Ok(())
    }

    /// Merges the cluster-wide settings. `inherited` has those from the join record, in case none are cached.
    async fn merge_cluster_settings(&mut self, inherited: Option<PublishedSettings>) -> Result<(), Failure> {
        let machine = self.machine.clone();
        let cached = settings::read_latest(&machine.data_dir, &machine.control_plane.store, None).await?;
        let Some(stored) = cached.or(inherited.clone()) else { return Ok(()) };

        // Only a control plane node can change cluster-wide settings. A worker takes them as they are.
        let is_control_plane = machine.data_dir.join("pki/ca.key").exists();
        let machine = if is_control_plane {
            let node = LocalNode::detect(&machine);
            let sources = SettingSources::new(&machine, inherited);
            self.rejected = rollout::rejections(&machine)?;
            let merged = merge_stored(machine, &node, &sources, Some(stored.clone()))?;

            // A setting whose change is rejected keeps its stored value.
            let mut kept = stored.settings().values();
            kept.retain(|name, _| self.rejected.iter().any(|rejection| rejection.values.contains_key(name)));
            MachineConfig { cluster: merged.settings().with_values(&kept).into(), ..merged }
        } else {
            MachineConfig { cluster: stored.settings().into(), ..machine }
        };

        self.apply_layer(machine, &SettingSource::Cluster { owners: Vec::new() });
        self.set_owners(&stored);
        Ok(())
    }

    /// Records for each cluster-wide setting which other nodes explicitly set its effective value.
    fn set_owners(&mut self, stored: &PublishedSettings) {
        let Value::Object(effective) = json!(self.machine.settings()) else { return };
        let local_node = self.machine.node_name();

        for (key, value) in &effective {
            let mut owners = Vec::new();
            for (owner, configured) in &stored.owners {
                if *owner != local_node && configured.get(key) == Some(value) {
                    // For settings stored by an earlier release, the owner is `@` followed by the API endpoint
                    // of the machine that created the cluster.
                    owners.push(owner.trim_start_matches('@').to_owned());
                }
            }

            if !owners.is_empty() {
                self.set_origin(&[key], &SettingSource::Cluster { owners });
            }
        }
    }
}
