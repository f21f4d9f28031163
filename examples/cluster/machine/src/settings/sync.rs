//! Reads the cluster-wide settings from their ConfigMaps at startup, writes this machine's values to them,
//! and polls them for changes.

use std::path::Path;
use std::time::Duration;

use k8s_openapi::api::core::v1::{ConfigMap, Node};
use kube::Client;
use kube::api::DynamicObject;
use kube_cluster_compose::{ComponentAssembler, Failure, objects};
use kube_cluster_programs::json_file;
use kube_ctrl_informer::outage::{self, Outage};
use tokio::time::{sleep, timeout};

use super::ownership::{LEGACY_OWNER_PREFIX, SettingChangeNotice, merge};
use super::published::{CLUSTER, KUBELET};
use super::{DeclaredSettings, PublishedSettings, domain, kubeadm};
use crate::lifecycle::RestartRequest;
use crate::maintenance::disk_space;
use crate::maintenance::store::peek;
use crate::{MachineConfig, Store};

/// A control plane node's cached copy of the settings, used until its API server responds.
pub(crate) const CACHE_FILE: &str = "settings.json";
const POLL_INTERVAL: Duration = Duration::from_secs(10);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The delay between the restarts of two control plane nodes, because a change may replace their API servers.
const RESTART_STAGGER: Duration = Duration::from_secs(15);

pub(crate) fn cached(dir: &Path) -> Result<Option<PublishedSettings>, Failure> {
    json_file::read(&dir.join(CACHE_FILE))
}

/// Resolves a control plane node's effective settings: the settings stored in the cluster, merged with those
/// that the node's flags set. `store` is `None` with static pods.
pub(crate) async fn resolve(
    machine: &mut MachineConfig,
    store: Option<&dyn kube_store::Store>,
) -> Result<(), Failure> {
    machine.statement = Some(declared_settings(machine));
    let in_store = match store {
        Some(store) => read_store(store).await?,
        None => None,
    };
    let cache = cached(&machine.data_dir)?.filter(|_| machine.control_plane.store != Store::Memory);
    let stored = in_store.or(cache).or(machine.inherited.clone());
    stored
        .iter()
        .try_for_each(|stored| domain::check_unchanged(&declared_settings(machine), &stored.domain))?;
    let (desired, notes) = desired(machine, stored);
    notes
        .iter()
        .filter(|note| matches!(note, SettingChangeNotice::Overridden { .. }))
        .for_each(|note| tracing::warn!("{note}"));
    machine.cluster = desired.settings();
    machine.ranges = desired.ranges();
    Ok(())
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
    machine.statement.clone().unwrap_or_else(|| machine.cluster.statement(&machine.explicit))
}

async fn read_store(store: &dyn kube_store::Store) -> Result<Option<PublishedSettings>, Failure> {
    let read = async |name| {
        let map = peek(store, &format!("core/configmaps/kube-system/{name}")).await?;
        Ok::<_, Failure>(serde_json::from_value::<DynamicObject>(map).ok())
    };
    let maps = read(CLUSTER.0).await?.zip(read(KUBELET.0).await?);
    Ok(maps.and_then(|(cluster, kubelet)| PublishedSettings::read(&cluster, &kubelet).ok()))
}

/// Computes the settings that the cluster's ConfigMaps should hold, given the `stored` settings. Only the
/// machine that created the cluster decides the CIDRs.
fn desired(
    machine: &MachineConfig,
    stored: Option<PublishedSettings>,
) -> (PublishedSettings, Vec<SettingChangeNotice>) {
    let node = machine.node_name();
    let mut machine = machine.clone();
    let settings = stored.as_ref().map(PublishedSettings::settings).unwrap_or_default();
    let mut owners = stored.as_ref().map(|stored| stored.owners.clone()).unwrap_or_default();
    if machine.inherited.is_some() {
        machine.ranges = stored.as_ref().map_or(machine.ranges, PublishedSettings::ranges);
    } else if let Some(own) =
        owners.remove(&format!("{LEGACY_OWNER_PREFIX}{}", machine.server().trim_start_matches("https://")))
    {
        owners.entry(node.clone()).or_insert(own);
    }
    // The domain has no owner, so that dropping its flag does not reset it.
    let mut declared = declared_settings(&machine);
    declared.remove(domain::SETTING);
    let mut merged = merge(&settings, &owners, &node, &declared);
    merged.settings.cluster_domain =
        stored.map_or(machine.cluster.cluster_domain.clone(), |stored| stored.domain);
    (PublishedSettings::new(&machine, merged.settings, merged.owners), merged.notes)
}

/// Continuously writes the cluster-wide settings that this control plane node's flags set to the
/// `kubeadm-config` and `kubelet-config` ConfigMaps.
pub(crate) async fn publish(machine: &MachineConfig, assembly: &ComponentAssembler) {
    let machine = machine.clone();
    assembly.reconcile("the cluster's settings", move |admin| write(machine.clone(), admin)).await;
}

async fn write(machine: MachineConfig, admin: Client) -> Result<(), Failure> {
    let maps = objects::namespaced::<ConfigMap>(&admin, "kube-system");
    let cluster = maps.get_opt(CLUSTER.0).await?;
    let kubelet = maps.get_opt(KUBELET.0).await?;
    let stored = cluster
        .as_ref()
        .zip(kubelet.as_ref())
        .and_then(|(cluster, kubelet)| PublishedSettings::read(cluster, kubelet).ok());
    let base = match stored.clone() {
        Some(stored) => without_deleted_owners(stored, &machine.node_name(), &admin).await?,
        None => fallback(&machine)?,
    };
    let (desired, notes) = desired(&machine, Some(base));
    let version = admin.apiserver_version().await?.git_version;
    let has_version =
        cluster.as_ref().is_some_and(|map| map.data["data"][CLUSTER.1].to_string().contains(&version));
    let is_current = stored.as_ref() == Some(&desired);
    // `kubeadm-config` holds the API endpoint and local paths of the machine that wrote it last. Only the
    // machine that created the cluster keeps rewriting these values, or the machines would overwrite each
    // other in turn.
    if !is_current || !has_version || machine.inherited.is_none() {
        let mut extra_fields = kubeadm::local_paths(&machine);
        extra_fields["kubernetesVersion"] = version.into();
        let [mut cluster_map, mut kubelet_map] = desired.objects(&machine.server(), &extra_fields);
        for (map, read) in [(&mut cluster_map, cluster), (&mut kubelet_map, kubelet)] {
            if let Some(version) = read.and_then(|read| read.metadata.resource_version) {
                map["metadata"]["resourceVersion"] = version.into();
            }
        }
        // Write `kubeadm-config` last, because it records which node set each setting. Until it is written,
        // this machine's change counts as new and is retried.
        for map in [kubeadm::proxy(&machine), kubelet_map, cluster_map] {
            objects::apply(&maps, &map).await?;
        }
    }
    notes.iter().filter(|_| !is_current).for_each(log);
    save(&machine, &desired)
}

/// Returns the settings for a cluster whose ConfigMaps are missing, because it is new or they were deleted.
fn fallback(machine: &MachineConfig) -> Result<PublishedSettings, Failure> {
    let owners = cached(&machine.data_dir)?.map(|cache| cache.owners).unwrap_or_default();
    Ok(PublishedSettings::new(machine, machine.cluster.clone(), owners))
}

/// Removes deleted Nodes from the record of which node set each setting. The settings keep their values.
async fn without_deleted_owners(
    mut stored: PublishedSettings,
    node_name: &str,
    admin: &Client,
) -> Result<PublishedSettings, Failure> {
    for owner in Vec::from_iter(
        stored
            .owners
            .keys()
            .filter(|owner| *owner != node_name && !owner.starts_with(LEGACY_OWNER_PREFIX))
            .cloned(),
    ) {
        if objects::all::<Node>(admin).get_metadata_opt(&owner).await?.is_none() {
            stored.owners.remove(&owner);
        }
    }
    Ok(stored)
}

fn log(note: &SettingChangeNotice) {
    match note {
        SettingChangeNotice::Reset { .. } => tracing::warn!("{note}"),
        SettingChangeNotice::Set { .. } | SettingChangeNotice::Overridden { .. } => tracing::info!("{note}"),
    }
}

fn save(machine: &MachineConfig, settings: &PublishedSettings) -> Result<(), Failure> {
    json_file::write(&machine.data_dir.join(CACHE_FILE), settings)
}

/// Returns the effective settings if they differ from those that the machine started with.
async fn fetch_changed(machine: &MachineConfig, assembly: &ComponentAssembler) -> Option<PublishedSettings> {
    let stored = timeout(REQUEST_TIMEOUT, PublishedSettings::fetch(&assembly.admin_without_retries()))
        .await
        .ok()?
        .ok()?;
    let current = if assembly.is_control_plane() { desired(machine, Some(stored)).0 } else { stored };
    let is_same = current.settings() == machine.cluster && current.ranges() == machine.ranges;
    (!is_same && machine.control_plane.store != Store::Memory).then_some(current)
}

/// Returns the [`RestartRequest`] that applies the `current` settings, or `None` while they cannot be written to
/// disk: the machine would stop and not start again.
fn restart(
    machine: &MachineConfig,
    assembly: &ComponentAssembler,
    current: &PublishedSettings,
    outage: &mut Outage,
) -> Option<Failure> {
    let before = machine.cluster.values();
    let after = current.settings().values();
    let names =
        after.iter().filter(|(name, value)| before.get(*name) != Some(value)).map(|(name, _)| name.as_str());
    let names =
        Vec::from_iter(names.chain((current.ranges() != machine.ranges).then_some("ranges"))).join(", ");

    let saved = disk_space::check_room_for_restart(&machine.data_dir)
        .and_then(|()| if assembly.is_control_plane() { save(machine, current) } else { Ok(()) });
    if let Err(error) = saved {
        outage::record_failure(outage, "apply the cluster's changed settings", &*error);
        return None;
    }
    Some(RestartRequest::because(format!("the cluster's settings have changed: {names}")))
}

/// Requests a restart if the settings have changed. A control plane node that started from its cache calls
/// this before acting on the cached settings.
pub(crate) async fn restart_if_changed(
    machine: &MachineConfig,
    assembly: &ComponentAssembler,
) -> Result<(), Failure> {
    let Some(current) = fetch_changed(machine, assembly).await else { return Ok(()) };
    restart(machine, assembly, &current, &mut Outage::default()).map_or(Ok(()), Err)
}

/// Returns how long this machine delays a restart that all control plane nodes perform, so that they restart
/// one at a time.
pub(crate) fn restart_delay(machine: &MachineConfig) -> Duration {
    cached(&machine.data_dir).ok().flatten().map_or(Duration::ZERO, |settings| delay(machine, &settings))
}

fn delay(machine: &MachineConfig, settings: &PublishedSettings) -> Duration {
    let position = settings.owners.keys().position(|owner| *owner == machine.node_name());
    RESTART_STAGGER * position.and_then(|position| u32::try_from(position).ok()).unwrap_or(0)
}

/// Waits for the settings to change, then returns a [`RestartRequest`].
pub(crate) async fn wait_for_change(machine: &MachineConfig, assembly: &ComponentAssembler) -> Failure {
    let mut outage = Outage::default();
    loop {
        sleep(POLL_INTERVAL).await;
        let Some(current) = fetch_changed(machine, assembly).await else { continue };
        // Always wait at least a second, because the two ConfigMaps are not written atomically.
        sleep(delay(machine, &current) + Duration::from_secs(1)).await;
        if let Some(current) = fetch_changed(machine, assembly).await
            && let Some(request) = restart(machine, assembly, &current, &mut outage)
        {
            return request;
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::{BuiltinComponent, ClusterSettings};

    /// Returns the settings stored by an earlier release that recorded no owners, for a cluster created at
    /// 192.0.2.1 with `--disable dns`.
    fn legacy() -> PublishedSettings {
        let first = MachineConfig::example(|machine| machine.cluster.disable = vec![BuiltinComponent::Dns]);
        let settings = PublishedSettings::new(&first, first.cluster.clone(), Default::default());
        let [mut cluster, kubelet] = settings.objects("https://192.0.2.1:6443", &json!({}));
        cluster["metadata"]["annotations"].as_object_mut().unwrap().remove("cluster.local/setting-owners");
        let object = |map: Value| serde_json::from_value(map).unwrap();
        PublishedSettings::read(&object(cluster), &object(kubelet)).unwrap()
    }

    #[test]
    fn settings_from_earlier_release_are_owned_by_first_control_plane_node() {
        let machine = |host: u8, has_joined: bool| {
            MachineConfig::example(|machine| {
                machine.node.name = Some(format!("node-{host}"));
                machine.node.ip = Some([192, 0, 2, host].into());
                machine.inherited = has_joined.then(legacy);
            })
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
        let (written, _) = desired(&machine, None);
        let [cluster, kubelet] =
            written.objects("https://a", &json!({})).map(|map| serde_json::from_value(map).unwrap());
        let read = PublishedSettings::read(&cluster, &kubelet).unwrap();
        assert_eq!((read.settings(), &read), (machine.cluster.clone(), &written));
        assert_eq!(check_worker(&machine, &read), Ok(()));
        let other = PublishedSettings::new(
            &machine,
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
            machine.inherited = Some(desired(&first, None).0);
            machine.explicit.extend(is_explicit.then(|| domain::SETTING.to_owned()));
            resolve(&mut machine, None)
                .await
                .map_or_else(|error| error.to_string(), |()| machine.cluster.cluster_domain)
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
