//! Merges this machine's cluster-wide settings with the stored ones.

use kube_cluster_compose::Failure;

use super::cluster_dns;
use super::setting_owners::{SettingChangeNotice, merge};
use crate::config::settings::DeclaredSettings;
use crate::config::{ClusterSettings, MachineConfig, Store, domain};
use crate::state::settings::{
    BuiltInComponentSettings, LEGACY_OWNER_PREFIX, PublishedSettings, SettingOwners, cached, read_store,
};

/// A machine's part in the cluster-wide settings.
#[derive(Clone)]
pub(crate) struct SettingsSpec {
    pub(crate) machine: MachineConfig,
    pub(crate) declared: DeclaredSettings,
    pub(crate) inherited: Option<PublishedSettings>,
}

impl SettingsSpec {
    pub(crate) fn new(machine: &MachineConfig, inherited: Option<PublishedSettings>) -> Self {
        Self { machine: machine.clone(), declared: declared_settings(machine), inherited }
    }
}

impl PublishedSettings {
    /// Combines a machine's CIDRs and DNS configuration with `settings`.
    pub(crate) fn new(spec: &SettingsSpec, settings: ClusterSettings, owners: SettingOwners) -> Self {
        let kubelet = settings.kubelet_fields();
        let machine = &spec.machine;
        let inherited = spec.inherited.as_ref();
        let ClusterSettings {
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
            eviction_hard: _,
            image_gc_high_threshold: _,
            shutdown_grace_period: _,
            system_reserved: _,
        } = settings;
        Self {
            cluster_cidr: machine.ranges.pods,
            service_cidr: machine.ranges.services,
            second_cluster_cidr: machine.ranges.second_pods,
            second_service_cidr: machine.ranges.second_services,
            load_balancer_cidr: Some(machine.ranges.load_balancers),
            dns: inherited.map_or_else(
                || cluster_dns::address(machine).into_iter().collect(),
                |cluster| cluster.dns.clone(),
            ),
            domain: cluster_domain,
            pod_network: Some(pod_network.to_string()),
            kubelet,
            features: BuiltInComponentSettings {
                disable,
                ingress_class,
                virtual_ip,
                load_balancer_range,
                gateway_api,
                ingress_trusted_proxies,
            },
            ingress_ports: Some([ingress_http_port, ingress_https_port]),
            owners,
        }
    }
}

/// Resolves a control plane node's effective settings: the settings stored in the cluster, merged with those
/// that the node's flags set. `store` is `None` with static pods.
pub(crate) async fn resolve(
    machine: &mut MachineConfig,
    inherited: Option<PublishedSettings>,
    store: Option<&dyn kube_store::Store>,
) -> Result<SettingsSpec, Failure> {
    let spec = SettingsSpec::new(machine, inherited);
    let in_store = match store {
        Some(store) => read_store(store).await?,
        None => None,
    };
    let cache = cached(&machine.data_dir)?.filter(|_| machine.control_plane.store != Store::Memory);
    let stored = in_store.or(cache).or(spec.inherited.clone());
    stored
        .iter()
        .try_for_each(|stored| domain::check_unchanged(&declared_settings(machine), &stored.domain))?;
    let (desired, notes) = desired(&spec, stored);
    notes
        .iter()
        .filter(|note| matches!(note, SettingChangeNotice::Overridden { .. }))
        .for_each(|note| tracing::warn!("{note}"));
    machine.cluster = desired.settings();
    machine.ranges = desired.ranges();
    Ok(SettingsSpec { machine: machine.clone(), ..spec })
}

/// Rejects a worker whose flags set a cluster-wide setting to a value that differs from the cluster's.
pub(crate) fn check_worker(machine: &MachineConfig, cluster: &PublishedSettings) -> Result<(), String> {
    domain::check_unchanged(&declared_settings(machine), &cluster.domain)?;
    let values = cluster.settings().values();
    let differing =
        declared_settings(machine).into_iter().find(|(name, value)| values.get(name) != Some(value));
    differing.map_or(Ok(()), |(name, _)| {
        Err(format!(
            "--{name} is for the whole cluster, and this machine is a worker: set it on a control plane node"
        ))
    })
}

fn declared_settings(machine: &MachineConfig) -> DeclaredSettings {
    machine.cluster.statement(&machine.explicit)
}

/// Computes the settings that the cluster's ConfigMaps should hold, given the `stored` settings. Only the
/// machine that created the cluster decides the CIDRs.
pub(crate) fn desired(
    spec: &SettingsSpec,
    stored: Option<PublishedSettings>,
) -> (PublishedSettings, Vec<SettingChangeNotice>) {
    let node = spec.machine.node_name();
    let mut machine = spec.machine.clone();
    let settings = stored.as_ref().map(PublishedSettings::settings).unwrap_or_default();
    let mut owners = stored.as_ref().map(|stored| stored.owners.clone()).unwrap_or_default();
    if spec.inherited.is_some() {
        machine.ranges = stored.as_ref().map_or(machine.ranges, PublishedSettings::ranges);
    } else if let Some(own) =
        owners.remove(&format!("{LEGACY_OWNER_PREFIX}{}", machine.server().trim_start_matches("https://")))
    {
        owners.entry(node.clone()).or_insert(own);
    }
    // The domain has no owner, so that dropping its flag does not reset it.
    let mut declared = spec.declared.clone();
    declared.remove(domain::SETTING);
    let mut merged = merge(&settings, &owners, &node, &declared);
    merged.settings.cluster_domain =
        stored.map_or(machine.cluster.cluster_domain.clone(), |stored| stored.domain);
    (
        PublishedSettings::new(&SettingsSpec { machine, ..spec.clone() }, merged.settings, merged.owners),
        merged.notes,
    )
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::config::BuiltinComponent;
    use crate::state::joined::JoinRecord;

    fn spec(machine: &MachineConfig, inherited: Option<PublishedSettings>) -> SettingsSpec {
        SettingsSpec::new(machine, inherited)
    }

    #[test]
    fn joined_machine_publishes_inherited_settings_unchanged() {
        let joined = JoinRecord::example();
        let machine = joined.apply(MachineConfig::new("/data"));
        let spec = spec(&machine, Some(joined.settings.clone()));
        assert_eq!(PublishedSettings::new(&spec, machine.cluster, Default::default()), joined.settings);
    }

    /// Returns the settings stored by an earlier release that recorded no owners, for a cluster created at
    /// 192.0.2.1 with `--disable dns`.
    fn legacy() -> PublishedSettings {
        let first = MachineConfig::example(|machine| machine.cluster.disable = vec![BuiltinComponent::Dns]);
        let settings = PublishedSettings::new(&spec(&first, None), first.cluster.clone(), Default::default());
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
                machine.node.ip = Some([192, 0, 2, host].into());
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
            "ingress-trusted-proxies": ["192.0.2.0/24"], "cluster-domain": "k8s.example",
            "gateway-api": true, "virtual-ip": "192.0.2.9", "load-balancer-range": ["192.0.2.20", "192.0.2.29"], "pod-network": "vxlan",
            "eviction-hard": {}, "image-gc-high-threshold": 100, "shutdown-grace-period": "2m", "system-reserved": {"cpu": "1"}});
        let machine =
            MachineConfig::example(|machine| machine.cluster = serde_json::from_value(values).unwrap());
        assert_eq!(declared_settings(&machine).len(), machine.cluster.values().len());
        let (written, _) = desired(&spec(&machine, None), None);
        let [cluster, kubelet] =
            written.objects("https://a", &json!({})).map(|map| serde_json::from_value(map).unwrap());
        let read = PublishedSettings::read(&cluster, &kubelet).unwrap();
        assert_eq!((read.settings(), &read), (machine.cluster.clone(), &written));
        assert_eq!(check_worker(&machine, &read), Ok(()));
        let other = PublishedSettings::new(
            &spec(&machine, None),
            ClusterSettings { disable: vec![], ..read.settings() },
            read.owners,
        );
        assert!(check_worker(&machine, &other).unwrap_err().contains("is for the whole cluster"));
    }

    #[tokio::test]
    async fn cluster_domain_is_fixed_at_first_start() {
        let first = MachineConfig::example(|machine| machine.cluster.cluster_domain = "k8s.example".into());
        let start = async |stated: &str, is_explicit: bool| {
            let mut machine =
                MachineConfig::example(|machine| machine.cluster.cluster_domain = stated.into());
            machine.data_dir = "/nonexistent".into();
            let inherited = Some(desired(&spec(&first, None), None).0);
            machine.explicit.extend(is_explicit.then(|| domain::SETTING.to_owned()));
            resolve(&mut machine, inherited, None)
                .await
                .map_or_else(|error| error.to_string(), |_| machine.cluster.cluster_domain)
        };
        assert_eq!(
            [start("k8s.example", true).await, start(domain::DEFAULT, false).await],
            ["k8s.example"; 2]
        );
        for refusal in [start("other.example", false).await, start(domain::DEFAULT, true).await] {
            assert!(refusal.contains("domain is k8s.example and cannot change"), "{refusal}");
        }
    }
}
