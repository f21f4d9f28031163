//! Writes this machine's cluster-wide settings to their ConfigMaps, and polls those for changes.

mod kubeadm;

use std::path::Path;
use std::time::Duration;

use k8s_openapi::api::core::v1::{ConfigMap, Node};
use kube::Client;
use kube_cluster_compose::{ComponentAssembler, Failure, objects};
use kube_ctrl_informer::outage::{self, Outage};
use tokio::time::{sleep, timeout};

use super::restart::RestartRequest;
use crate::config::Store;
use crate::resolve::setting_owners::SettingChangeNotice;
use crate::resolve::settings::{SettingsSpec, desired};
use crate::state::disk_space;
use crate::state::settings::{CLUSTER, KUBELET, LEGACY_OWNER_PREFIX, PublishedSettings, cached, save};

const POLL_INTERVAL: Duration = Duration::from_secs(10);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The delay between the restarts of two control plane nodes, because a change may replace their API servers.
const RESTART_STAGGER: Duration = Duration::from_secs(15);

/// Continuously writes the cluster-wide settings that this control plane node's flags set to the
/// `kubeadm-config` and `kubelet-config` ConfigMaps.
pub(crate) async fn publish(spec: &SettingsSpec, assembly: &ComponentAssembler) {
    let spec = spec.clone();
    assembly.reconcile("the cluster's settings", move |admin| write(spec.clone(), admin)).await;
}

async fn write(spec: SettingsSpec, admin: Client) -> Result<(), Failure> {
    let maps = objects::namespaced::<ConfigMap>(&admin, "kube-system");
    let cluster = maps.get_opt(CLUSTER.0).await?;
    let kubelet = maps.get_opt(KUBELET.0).await?;
    let stored = cluster
        .as_ref()
        .zip(kubelet.as_ref())
        .and_then(|(cluster, kubelet)| PublishedSettings::read(cluster, kubelet).ok());

    let base = match stored.clone() {
        Some(stored) => without_deleted_owners(stored, &spec.node.name, &admin).await?,
        None => fallback(&spec)?,
    };
    let (desired, notes) = desired(&spec, Some(base));

    let version = admin.apiserver_version().await?.git_version;
    let has_version =
        cluster.as_ref().is_some_and(|map| map.data["data"][CLUSTER.1].to_string().contains(&version));
    let is_current = stored.as_ref() == Some(&desired);

    // `kubeadm-config` holds the API endpoint and local paths of the machine that wrote it last. Only the
    // machine that created the cluster keeps rewriting these values, or the machines would overwrite each
    // other in turn.
    if !is_current || !has_version || spec.sources.inherited.is_none() {
        let mut extra_fields = kubeadm::local_paths(&spec.store);
        extra_fields["kubernetesVersion"] = version.into();
        let [mut cluster_map, mut kubelet_map] = desired.objects(&spec.endpoint.url(), &extra_fields);
        for (map, read) in [(&mut cluster_map, cluster), (&mut kubelet_map, kubelet)] {
            if let Some(version) = read.and_then(|read| read.metadata.resource_version) {
                map["metadata"]["resourceVersion"] = version.into();
            }
        }

        // Write `kubeadm-config` last, because it records which node set each setting. Until it is written,
        // this machine's change counts as new and is retried.
        for map in [kubeadm::proxy(&spec.node), kubelet_map, cluster_map] {
            objects::apply(&maps, &map).await?;
        }
    }

    notes.iter().filter(|_| !is_current).for_each(log);
    save(&spec.node.data_dir, &desired)
}

/// Returns the settings for a cluster whose ConfigMaps are missing, because it is new or they were deleted.
fn fallback(spec: &SettingsSpec) -> Result<PublishedSettings, Failure> {
    let owners = cached(&spec.node.data_dir)?.map(|cache| cache.owners).unwrap_or_default();
    Ok(PublishedSettings::new(spec, spec.cluster.clone(), owners))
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

/// Returns the effective settings if they differ from those that the machine started with.
async fn fetch_changed(spec: &SettingsSpec, assembly: &ComponentAssembler) -> Option<PublishedSettings> {
    let stored = timeout(REQUEST_TIMEOUT, PublishedSettings::fetch(&assembly.admin_without_retries()))
        .await
        .ok()?
        .ok()?;

    let current = if assembly.is_control_plane() { desired(spec, Some(stored)).0 } else { stored };
    let is_same = current.settings() == spec.cluster && current.ranges() == spec.node.ranges;
    (!is_same && spec.store.kind != Store::Memory).then_some(current)
}

/// Returns the [`RestartRequest`] that applies the `current` settings, or `None` while they cannot be written to
/// disk: the machine would stop and not start again.
fn restart(
    spec: &SettingsSpec,
    assembly: &ComponentAssembler,
    current: &PublishedSettings,
    outage: &mut Outage,
) -> Option<Failure> {
    let before = spec.cluster.values();
    let after = current.settings().values();
    let names =
        after.iter().filter(|(name, value)| before.get(*name) != Some(value)).map(|(name, _)| name.as_str());
    let names =
        Vec::from_iter(names.chain((current.ranges() != spec.node.ranges).then_some("ranges"))).join(", ");

    let saved = disk_space::check_room_for_restart(&spec.node.data_dir)
        .and_then(|()| if assembly.is_control_plane() { save(&spec.node.data_dir, current) } else { Ok(()) });
    if let Err(error) = saved {
        outage::record_failure(outage, "apply the cluster's changed settings", &*error);
        return None;
    }
    Some(RestartRequest::because(format!("the cluster's settings have changed: {names}")))
}

/// Requests a restart if the settings have changed. A control plane node that started from its cache calls
/// this before acting on the cached settings.
pub(crate) async fn restart_if_changed(
    spec: &SettingsSpec,
    assembly: &ComponentAssembler,
) -> Result<(), Failure> {
    let Some(current) = fetch_changed(spec, assembly).await else { return Ok(()) };
    restart(spec, assembly, &current, &mut Outage::default()).map_or(Ok(()), Err)
}

/// Returns how long this machine delays a restart that all control plane nodes perform, so that they restart
/// one at a time.
pub(crate) fn restart_delay(data_dir: &Path, node_name: &str) -> Duration {
    cached(data_dir).ok().flatten().map_or(Duration::ZERO, |settings| delay(node_name, &settings))
}

fn delay(node_name: &str, settings: &PublishedSettings) -> Duration {
    let position = settings.owners.keys().position(|owner| owner == node_name);
    RESTART_STAGGER * position.and_then(|position| u32::try_from(position).ok()).unwrap_or(0)
}

/// Waits for the settings to change, then returns a [`RestartRequest`].
pub(crate) async fn wait_for_change(spec: &SettingsSpec, assembly: &ComponentAssembler) -> Failure {
    let mut outage = Outage::default();
    loop {
        sleep(POLL_INTERVAL).await;
        let Some(current) = fetch_changed(spec, assembly).await else { continue };

        // Always wait at least a second, because the two ConfigMaps are not written atomically.
        sleep(delay(&spec.node.name, &current) + Duration::from_secs(1)).await;
        if let Some(current) = fetch_changed(spec, assembly).await
            && let Some(request) = restart(spec, assembly, &current, &mut outage)
        {
            return request;
        }
    }
}

impl PublishedSettings {
    pub(crate) async fn fetch(client: &Client) -> Result<Self, Failure> {
        let maps = objects::namespaced::<ConfigMap>(client, "kube-system");
        Self::read(&maps.get(CLUSTER.0).await?, &maps.get(KUBELET.0).await?)
    }
}
