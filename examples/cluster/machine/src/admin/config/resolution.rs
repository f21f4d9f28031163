//! Adds the stored values to a configuration, and records where each is from.

use std::collections::BTreeMap;

use kube_cluster_compose::Failure;
use serde_json::json;

use super::values::values;
use super::{Origin, Setting, is_founded};
use crate::join::{self, Joined};
use crate::settings::{self, PublishedSettings};
use crate::{MachineConfig, Store, ha, node_name, ranges};

const RANGES: [&str; 3] = ["service-cidr", "cluster-cidr", "load-balancer-cidr"];

/// A machine's configuration while the stored values are added, in the order of a start.
pub(super) struct Resolution {
    pub(super) machine: MachineConfig,
    pub(super) settings: BTreeMap<String, Setting>,
}

impl Resolution {
    pub(super) async fn of(stated: MachineConfig) -> Result<Self, Failure> {
        let given = values(&stated);
        let setting = |value: &String| Setting {
            value: value.clone(),
            origin: Origin::Configuration,
            overrides: false,
        };
        let settings = given.iter().map(|(key, value)| (key.clone(), setting(value))).collect();
        let mut resolution = Self { machine: stated, settings };
        match Joined::read(&resolution.machine.data_dir)? {
            Some(joined) => resolution.add_joined(joined)?,
            None => resolution.add_first()?,
        }
        resolution.advance(
            ha::with_membership(resolution.machine.clone())?,
            &Origin::Cluster { owners: Vec::new() },
        );
        resolution.add_cluster_wide().await?;
        for (key, setting) in &mut resolution.settings {
            setting.overrides = given.get(key) != Some(&setting.value);
        }
        Ok(resolution)
    }

    /// Takes the next configuration; `origin` is that of the values which it changes.
    fn advance(&mut self, machine: MachineConfig, origin: &Origin) {
        for (key, value) in values(&machine) {
            if self.settings.get(&key).is_none_or(|setting| setting.value != value) {
                self.settings.insert(key, Setting { value, origin: origin.clone(), overrides: true });
            }
        }
        self.machine = machine;
    }

    fn set_origin(&mut self, keys: &[&str], origin: &Origin) {
        let settings = self.settings.iter_mut().filter(|(key, _)| keys.contains(&key.as_str()));
        settings.for_each(|(_, setting)| setting.origin = origin.clone());
    }

    fn add_joined(&mut self, joined: Joined) -> Result<(), Failure> {
        let mut stated = self.machine.clone();
        stated.maintenance = stated.maintenance.or_stored(&stated.data_dir)?;
        let cluster = stated.cluster.clone();
        self.advance(MachineConfig { cluster, ..joined.again(&stated)?.apply(stated) }, &Origin::Remembered);
        self.set_origin(&["node-name"], &Origin::Remembered);
        self.set_origin(&RANGES, &Origin::Cluster { owners: Vec::new() });
        Ok(())
    }

    fn add_first(&mut self) -> Result<(), Failure> {
        self.advance(join::with_former_settings(self.machine.clone())?, &Origin::Remembered);
        let mut machine = self.machine.clone();
        machine.node.name = Some(node_name::chosen(&machine)?);
        if is_founded(&machine) {
            self.set_origin(&["node-name"], &Origin::FirstStart);
            if let Some(remembered) = ranges::remembered(&machine)? {
                self.set_origin(&RANGES, &Origin::FirstStart);
                machine = remembered;
            }
        }
        self.advance(machine.clone(), &Origin::FirstStart);
        // The first start replaces a default range that overlaps a host network.
        if !is_founded(&machine)
            && let Ok(chosen) = ranges::first(&machine, drop)
        {
            [machine.ranges.services, machine.ranges.pods, machine.ranges.load_balancers] = chosen;
            self.advance(machine, &Origin::Configuration);
        }
        Ok(())
    }

    async fn add_cluster_wide(&mut self) -> Result<(), Failure> {
        let mut machine = self.machine.clone();
        let cached =
            settings::cached(&machine.data_dir)?.filter(|_| machine.control_plane.store != Store::Memory);
        let Some(stored) = cached.or(machine.inherited.clone()) else { return Ok(()) };
        match machine.data_dir.join("pki/ca.key").exists() {
            true => settings::resolve(&mut machine, None).await?,
            false => machine.cluster = stored.settings(),
        }
        self.advance(machine, &Origin::Cluster { owners: Vec::new() });
        self.set_owners(&stored);
        Ok(())
    }

    fn set_owners(&mut self, stored: &PublishedSettings) {
        let (in_force, own) = (json!(self.machine.cluster), self.machine.node_name());
        for (key, value) in in_force.as_object().into_iter().flatten() {
            let owners = stored
                .owners
                .iter()
                .filter(|(owner, stated)| **owner != own && stated.get(key) == Some(value));
            // An earlier release's settings are owned by `@` and the first machine's endpoint.
            let owners = Vec::from_iter(owners.map(|(owner, _)| owner.trim_start_matches('@').to_owned()));
            if !owners.is_empty() {
                self.set_origin(&[key], &Origin::Cluster { owners });
            }
        }
    }
}
