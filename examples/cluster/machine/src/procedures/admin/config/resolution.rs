//! Merges stored settings into a configuration, and records the source of each value.

use std::collections::BTreeMap;

use kube_cluster_compose::Failure;
use serde_json::json;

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
    pub(super) settings: BTreeMap<String, EffectiveSetting>,
    pub(super) rejected: Vec<Rejection>,
}

impl ConfigPreview {
    pub(super) async fn resolve(configured: MachineConfig) -> Result<Self, Failure> {
        let configured_values = flag_values(&configured);
        let setting = |value: &String| EffectiveSetting {
            value: value.clone(),
            origin: SettingSource::Configuration,
            overrides: false,
        };
        let settings = configured_values.iter().map(|(key, value)| (key.clone(), setting(value))).collect();
        let mut resolution = Self { machine: configured, settings, rejected: Vec::new() };

        let joined = JoinRecord::read(&resolution.machine.data_dir)?;
        let inherited = joined.as_ref().map(|joined| joined.settings.clone());
        match joined {
            Some(joined) => resolution.merge_joined_state(joined)?,
            None => resolution.merge_first_machine_state()?,
        }

        resolution.apply_layer(
            stored::with_membership(resolution.machine.clone())?,
            &SettingSource::Cluster { owners: Vec::new() },
        );
        resolution.merge_cluster_settings(inherited).await?;

        for (key, setting) in &mut resolution.settings {
            setting.overrides = configured_values.get(key) != Some(&setting.value);
        }
        Ok(resolution)
    }

    /// Replaces the configuration with `machine`, and records `origin` as the source of every value that changed.
    fn apply_layer(&mut self, machine: MachineConfig, origin: &SettingSource) {
        for (key, value) in flag_values(&machine) {
            if self.settings.get(&key).is_none_or(|setting| setting.value != value) {
                self.settings
                    .insert(key, EffectiveSetting { value, origin: origin.clone(), overrides: true });
            }
        }
        self.machine = machine;
    }

    fn set_origin(&mut self, keys: &[&str], origin: &SettingSource) {
        let settings = self.settings.iter_mut().filter(|(key, _)| keys.contains(&key.as_str()));
        settings.for_each(|(_, setting)| setting.origin = origin.clone());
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

        // The first start replaces a default CIDR that overlaps a host network.
        if !cluster_exists(&machine)
            && let Ok(chosen) = ranges::choose_initial(&machine, drop)
        {
            self.apply_layer(ranges::with_primary_cidrs(&machine, chosen), &SettingSource::Configuration);
        }
        Ok(())
    }

    async fn merge_cluster_settings(&mut self, inherited: Option<PublishedSettings>) -> Result<(), Failure> {
        let machine = self.machine.clone();
        let cached = settings::read_latest(&machine.data_dir, &machine.control_plane.store, None).await?;
        let Some(stored) = cached.or(inherited.clone()) else { return Ok(()) };

        let machine = if machine.data_dir.join("pki/ca.key").exists() {
            let node = LocalNode::detect(&machine);
            let sources = SettingSources::new(&machine, inherited);
            self.rejected = rollout::rejections(&machine)?;
            let merged = merge_stored(machine, &node, &sources, Some(stored.clone()))?;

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

    fn set_owners(&mut self, stored: &PublishedSettings) {
        let effective = json!(self.machine.settings());
        let local_node = self.machine.node_name();

        for (key, value) in effective.as_object().into_iter().flatten() {
            let owners = stored
                .owners
                .iter()
                .filter(|(owner, configured)| **owner != local_node && configured.get(key) == Some(value));
            // Owners are the nodes that set a setting. For settings stored by an earlier release, the owner
            // is `@` followed by the API endpoint of the machine that created the cluster.
            let owners = Vec::from_iter(owners.map(|(owner, _)| owner.trim_start_matches('@').to_owned()));
            if !owners.is_empty() {
                self.set_origin(&[key], &SettingSource::Cluster { owners });
            }
        }
    }
}
