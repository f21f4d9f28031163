//! Merges this machine's cluster-wide settings with the stored ones.

use kube_cluster_compose::Failure;
use kube_cluster_programs::failure::{ErrorKind, ResultExt};

use super::cluster_dns;
use super::setting_owners::{SettingChangeNotice, merge};
use super::specs::ApiEndpoint;
use crate::config::settings::DeclaredSettings;
use crate::config::store_spec::StoreSpec;
use crate::config::validation::InvalidSetting;
use crate::config::{MachineConfig, ResolvedSettings, domain};
use crate::host::local_node::LocalNode;
use crate::state::rollout::Rejection;
use crate::state::settings::{
    BuiltInComponentSettings, LEGACY_OWNER_PREFIX, PublishedSettings, SettingOwners,
};

/// A machine's part in the cluster-wide settings.
#[derive(Clone)]
pub(crate) struct SettingsSpec {
    pub(crate) node: LocalNode,
    pub(crate) endpoint: ApiEndpoint,
    pub(crate) store: StoreSpec,
    /// The settings that the machine runs with.
    pub(crate) cluster: ResolvedSettings,
    pub(crate) sources: SettingSources,
}

impl SettingsSpec {
    pub(crate) fn new(config: &MachineConfig, node: &LocalNode, sources: SettingSources) -> Self {
        Self {
            node: node.clone(),
            endpoint: ApiEndpoint::new(config, node),
            store: StoreSpec::new(config),
            cluster: config.settings(),
            sources,
        }
    }
}

/// A machine's inputs to the merge, which cannot be told from its result.
#[derive(Clone)]
pub(crate) struct SettingSources {
    /// The settings that the machine's own configuration sets.
    pub(crate) declared: DeclaredSettings,
    /// The settings in the join record. `None` on the machine that created the cluster.
    pub(crate) inherited: Option<PublishedSettings>,
    /// The declared settings whose values are invalid.
    pub(crate) invalid: Vec<InvalidSetting>,
    pub(crate) keeps_settings: bool,
}

impl SettingSources {
    pub(crate) fn new(requested: &MachineConfig, inherited: Option<PublishedSettings>) -> Self {
        Self {
            declared: requested.cluster.declared(),
            inherited,
            invalid: requested.settings().invalid_settings(),
            keeps_settings: requested.keeps_settings,
        }
    }

    /// Returns the settings to merge into an existing cluster, given those that the machine declared `earlier`. An
    /// invalid value changes nothing.
    fn to_merge(&self, earlier: &DeclaredSettings) -> DeclaredSettings {
        let kept = earlier.iter().filter(|(name, _)| self.keeps_settings || self.is_invalid(name));
        let valid = self.declared.iter().filter(|(name, _)| !self.is_invalid(name));

        kept.chain(valid).map(|(name, value)| (name.clone(), value.clone())).collect()
    }

    fn is_invalid(&self, name: &str) -> bool {
        self.invalid.iter().any(|invalid| invalid.name == name)
    }

    /// Returns the invalid values that the machine has not declared `earlier`, under a release that accepted them.
    pub(crate) fn rejections(&self, earlier: &DeclaredSettings) -> Vec<Rejection> {
        let mut rejections = Vec::new();
        for invalid in &self.invalid {
            if let Some(value) = self.declared.get(invalid.name)
                && earlier.get(invalid.name) != Some(value)
            {
                let values = [(invalid.name.to_owned(), value.clone())].into();
                rejections.push(Rejection { values, cause: invalid.cause.clone() });
            }
        }
        rejections
    }
}

impl PublishedSettings {
    /// Combines a machine's CIDRs and DNS configuration with `settings`.
    pub(crate) fn new(spec: &SettingsSpec, settings: ResolvedSettings, owners: SettingOwners) -> Self {
        let kubelet = settings.kubelet_fields();

        // Only the machine that created the cluster decides the DNS address.
        let dns = match &spec.sources.inherited {
            Some(cluster) => cluster.dns.clone(),
            None => cluster_dns::address(&spec.node).into_iter().collect(),
        };

        // The pattern names every field, so that a new setting cannot be left unpublished.
        let ResolvedSettings {
            disable,
            ingress_class,
            ingress_http_port,
            ingress_https_port,
            ingress_trusted_proxies,
            cluster_domain,
            gateway_api,
            virtual_ip,
            load_balancer_range,
            pod_network,
            load_balancer_on_nodes,
            dns_pods,
            eviction_hard: _,
            image_gc_high_threshold: _,
            shutdown_grace_period: _,
            system_reserved: _,
        } = settings;

        Self {
            cluster_cidr: spec.node.ranges.pods,
            service_cidr: spec.node.ranges.services,
            second_cluster_cidr: spec.node.ranges.second_pods,
            second_service_cidr: spec.node.ranges.second_services,
            load_balancer_cidr: Some(spec.node.ranges.load_balancers),
            dns,
            domain: cluster_domain,
            pod_network: Some(pod_network.to_string()),
            kubelet,
            features: BuiltInComponentSettings {
                disable,
                ingress_class,
                virtual_ip,
                load_balancer_range,
                load_balancer_on_nodes,
                dns_pods,
                gateway_api,
                ingress_trusted_proxies,
            },
            ingress_ports: Some([ingress_http_port, ingress_https_port]),
            owners,
        }
    }
}

/// Resolves a control plane node's effective settings: the settings stored in the cluster, merged with those
/// that the node's flags set. Returns the configuration with those settings and their CIDRs.
pub(crate) fn merge_stored(
    requested: MachineConfig,
    node: &LocalNode,
    sources: &SettingSources,
    stored: Option<PublishedSettings>,
) -> Result<MachineConfig, Failure> {
    let stored = stored.or_else(|| sources.inherited.clone());
    if let Some(stored) = &stored {
        domain::check_unchanged(&sources.declared, &stored.domain).with_kind(ErrorKind::InvalidConfig)?;
    }

    let (desired, notes) = desired(&SettingsSpec::new(&requested, node, sources.clone()), stored);
    for note in notes.iter().filter(|note| matches!(note, SettingChangeNotice::Overridden { .. })) {
        tracing::warn!("{note}");
    }

    Ok(MachineConfig { cluster: desired.settings().into(), ranges: desired.ranges().into(), ..requested })
}

/// Rejects a worker whose flags set a cluster-wide setting to a value that differs from the cluster's.
pub(crate) fn check_worker(machine: &MachineConfig, cluster: &PublishedSettings) -> Result<(), Failure> {
    let declared = machine.cluster.declared();
    domain::check_unchanged(&declared, &cluster.domain)?;

    let values = cluster.settings().values();
    for (name, value) in &declared {
        if values.get(name) != Some(value) {
            let cause = "is for the whole cluster, and this machine is a worker";
            return Err(format!("--{name} {cause}: set it on a control plane node").into());
        }
    }
    Ok(())
}

/// Computes the settings that the cluster's ConfigMaps should hold, given the `stored` settings. Only the
/// machine that created the cluster decides the CIDRs.
pub(crate) fn desired(
    spec: &SettingsSpec,
    stored: Option<PublishedSettings>,
) -> (PublishedSettings, Vec<SettingChangeNotice>) {
    let node = spec.node.name.clone();
    let mut spec = spec.clone();
    let settings = stored.as_ref().map(PublishedSettings::settings).unwrap_or_default();
    let mut owners = stored.as_ref().map(|stored| stored.owners.clone()).unwrap_or_default();

    if spec.sources.inherited.is_some() {
        spec.node.ranges = stored.as_ref().map_or(spec.node.ranges, PublishedSettings::ranges);
    } else if let Some(own) = owners.remove(&legacy_owner(&spec)) {
        // Earlier releases recorded no owners, so their settings belong to the machine that created the cluster.
        owners.entry(node.clone()).or_insert(own);
    }

    // The domain has no owner, so that dropping its flag does not reset it.
    let mut declared = match stored {
        Some(_) => spec.sources.to_merge(&owners.get(&node).cloned().unwrap_or_default()),
        None => spec.sources.declared.clone(),
    };
    declared.remove(domain::SETTING);

    let mut merged = merge(&settings, &owners, &node, &declared);
    merged.notes.retain(|note| !spec.sources.is_invalid(note.setting()));
    merged.settings.cluster_domain =
        stored.map_or(spec.cluster.cluster_domain.clone(), |stored| stored.domain);
    (PublishedSettings::new(&spec, merged.settings, merged.owners), merged.notes)
}

/// Like [`desired`], but makes only the changes that are `accepted`. The others keep their stored values and owners,
/// so that they still count as new.
pub(crate) fn committed(
    spec: &SettingsSpec,
    stored: PublishedSettings,
    accepted: &DeclaredSettings,
) -> (PublishedSettings, Vec<SettingChangeNotice>) {
    let (desired, mut notes) = desired(spec, Some(stored.clone()));

    // The comparison runs from the desired to the stored settings, so it yields the stored values.
    let mut held_back = stored.settings().changes_from(&desired.settings());
    held_back.retain(|name, _| !accepted.contains_key(name));

    // For those settings, the machine's entry goes back to what it declared before. If it had the new value, the next
    // merge would take the flag for unchanged.
    let earlier = declared_earlier(spec, &stored);
    let mut owners = desired.owners.clone();
    let own = owners.entry(spec.node.name.clone()).or_default();
    own.retain(|name, _| !held_back.contains_key(name));
    own.extend(earlier.into_iter().filter(|(name, _)| held_back.contains_key(name)));

    // The CIDRs are not rolled out, so they are never held back.
    let mut spec = spec.clone();
    spec.node.ranges = desired.ranges();

    notes.retain(|note| !held_back.contains_key(note.setting()));
    (PublishedSettings::new(&spec, desired.settings().with_values(&held_back), owners), notes)
}

/// Returns the settings that the cluster has recorded as this machine's.
pub(crate) fn declared_earlier(spec: &SettingsSpec, stored: &PublishedSettings) -> DeclaredSettings {
    let earlier = stored.owners.get(&spec.node.name).or_else(|| stored.owners.get(&legacy_owner(spec)));
    earlier.cloned().unwrap_or_default()
}

fn legacy_owner(spec: &SettingsSpec) -> String {
    format!("{LEGACY_OWNER_PREFIX}{}", spec.endpoint.url().trim_start_matches("https://"))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::config::BuiltinComponent;
    use crate::state::joined::JoinRecord;

    fn spec(machine: &MachineConfig, inherited: Option<PublishedSettings>) -> SettingsSpec {
        SettingsSpec::new(machine, &LocalNode::detect(machine), SettingSources::new(machine, inherited))
    }

    #[test]
    fn joined_machine_publishes_inherited_settings_unchanged() {
        let joined = JoinRecord::example();
        let machine = joined.apply(MachineConfig::new("/data"));
        let spec = spec(&machine, Some(joined.settings.clone()));
        assert_eq!(PublishedSettings::new(&spec, machine.settings(), Default::default()), joined.settings);
    }

    /// Returns the settings stored by an earlier release that recorded no owners, for a cluster created at
    /// 192.0.2.1 with `--disable dns`.
    fn legacy() -> PublishedSettings {
        let first = MachineConfig::example(|machine| machine.cluster.disable = vec![BuiltinComponent::Dns]);
        let settings = PublishedSettings::new(&spec(&first, None), first.settings(), Default::default());
        let [mut cluster, kubelet] = settings.objects("https://192.0.2.1:6443", &json!({}));
        cluster["metadata"]["annotations"].as_object_mut().unwrap().remove("cluster.local/setting-owners");
        let object = |map: Value| serde_json::from_value(map).unwrap();
        PublishedSettings::read(&object(cluster), &object(kubelet)).unwrap()
    }

    #[test]
    fn settings_from_earlier_release_are_owned_by_first_control_plane_node() {
        let machine = |host: u8, has_joined: bool| {
            let machine = MachineConfig::example(|machine| {
                machine.node.name = Some(format!("node-{host}"));
                machine.node.ips = vec![[192, 0, 2, host].into()];
            });
            spec(&machine, has_joined.then(legacy))
        };
        let (after_joined, _) = desired(&machine(2, true), Some(legacy()));
        assert_eq!(after_joined.settings().disable, [BuiltinComponent::Dns]);
        let (after_restore, _) = desired(&machine(2, false), Some(legacy()));
        assert_eq!(after_restore.settings().disable, [BuiltinComponent::Dns]);
        let (after_first, notes) = desired(&machine(1, false), Some(after_joined));
        assert!(
            after_first.settings().disable.is_empty()
                && matches!(notes[..], [SettingChangeNotice::Reset { .. }])
        );
    }

    #[test]
    fn all_settings_round_trip_through_config_maps() {
        let values = json!({"disable": ["dns"], "ingress-class": ["nginx"], "ingress-http-port": 0, "ingress-https-port": 8443,
            "ingress-trusted-proxies": ["192.0.2.0/24"], "cluster-domain": "k8s.example", "load-balancer-on-nodes": true, "dns-pods": true,
            "gateway-api": true, "virtual-ip": "192.0.2.9", "load-balancer-range": ["192.0.2.20", "192.0.2.29"], "pod-network": "vxlan",
            "eviction-hard": {}, "image-gc-high-threshold": 100, "shutdown-grace-period": "2m", "system-reserved": {"cpu": "1"}});
        let machine =
            MachineConfig::example(|machine| machine.cluster = serde_json::from_value(values).unwrap());
        assert_eq!(machine.cluster.declared().len(), machine.settings().values().len());
        let (written, _) = desired(&spec(&machine, None), None);
        let [cluster, kubelet] =
            written.objects("https://a", &json!({})).map(|map| serde_json::from_value(map).unwrap());
        let read = PublishedSettings::read(&cluster, &kubelet).unwrap();
        assert_eq!((read.settings(), &read), (machine.settings(), &written));
        check_worker(&machine, &read).unwrap();
        let other = PublishedSettings::new(
            &spec(&machine, None),
            ResolvedSettings { disable: vec![], ..read.settings() },
            read.owners,
        );
        assert!(check_worker(&machine, &other).unwrap_err().to_string().contains("is for the whole cluster"));
    }

    #[test]
    fn setting_at_its_default_overrides_another_machine() {
        let machine = |name: &str, port| {
            let machine = MachineConfig::example(|machine| {
                machine.node.name = Some(name.into());
                machine.cluster.ingress_http_port = port;
            });
            spec(&machine, None)
        };
        let stored = desired(&machine("one", Some(8080)), None).0;
        let port_after =
            |port| desired(&machine("two", port), Some(stored.clone())).0.settings().ingress_http_port;

        assert_eq!([port_after(None), port_after(Some(80))], [8080, 80]);
    }

    #[test]
    fn cluster_domain_is_fixed_at_first_start() {
        let first =
            MachineConfig::example(|machine| machine.cluster.cluster_domain = Some("k8s.example".into()));
        let start = |stated: Option<&str>| {
            let machine =
                MachineConfig::example(|machine| machine.cluster.cluster_domain = stated.map(Into::into));

            let inherited = Some(desired(&spec(&first, None), None).0);
            let SettingsSpec { node, sources, .. } = spec(&machine, inherited);
            merge_stored(machine, &node, &sources, None)
                .map_or_else(|error| error.to_string(), |merged| merged.settings().cluster_domain)
        };
        assert_eq!([start(Some("k8s.example")), start(None)], ["k8s.example"; 2]);
        for refusal in [start(Some("other.example")), start(Some(domain::DEFAULT))] {
            assert!(refusal.contains("domain is k8s.example and cannot change"), "{refusal}");
        }
    }

    #[test]
    fn invalid_value_and_empty_config_change_no_stored_setting() {
        let with_memory = |size: &str| {
            let mut machine = MachineConfig::new("/data");
            machine.cluster.system_reserved = Some([("memory".into(), size.into())].into());
            spec(&machine, None)
        };
        let stored = desired(&with_memory("1Gi"), None).0;
        let empty = spec(&MachineConfig::example(|machine| machine.keeps_settings = true), None);

        for spec in [with_memory("2GB"), empty] {
            assert_eq!(desired(&spec, Some(stored.clone())), (stored.clone(), Vec::new()));
        }

        let invalid = with_memory("2GB");
        assert_eq!(invalid.sources.rejections(&declared_earlier(&invalid, &stored)).len(), 1);
        assert_eq!(invalid.sources.rejections(&invalid.sources.declared), []);
    }
}
