//! Writes this machine's cluster-wide settings to their ConfigMaps, and polls those for changes.

mod follower;
mod kubeadm;

use k8s_openapi::api::core::v1::{ConfigMap, Node};
use kube::api::DynamicObject;
use kube::{Client, ResourceExt};
use kube_cluster_compose::{ComponentAssembler, Failure, objects};
use serde_json::Value;

use crate::config::ResolvedSettings;
use crate::config::settings::DeclaredSettings;
use crate::resolve::setting_owners::SettingChangeNotice;
use crate::resolve::settings::{SettingsSpec, committed};
use crate::state::settings::{CLUSTER, KUBELET, LEGACY_OWNER_PREFIX, PublishedSettings, cached, save};

pub(crate) use follower::{SettingsFollower, restart_delay};

/// Keeps the `kubeadm-config` and `kubelet-config` ConfigMaps up to date. Only a rollout changes a setting in them.
pub(crate) async fn publish(spec: &SettingsSpec, assembly: &ComponentAssembler) {
    let spec = spec.clone();
    assembly
        .reconcile("the cluster's settings", move |admin| write(spec.clone(), admin, DeclaredSettings::new()))
        .await;
}

/// Writes the ConfigMaps, with those of this machine's changes that are `accepted`.
pub(crate) async fn write(
    spec: SettingsSpec,
    admin: Client,
    accepted: DeclaredSettings,
) -> Result<(), Failure> {
    let maps = objects::namespaced::<ConfigMap>(&admin, "kube-system");
    let cluster = maps.get_opt(CLUSTER.name).await?;
    let kubelet = maps.get_opt(KUBELET.name).await?;

    // Unreadable ConfigMaps are replaced, like missing ones.
    let stored = match (&cluster, &kubelet) {
        (Some(cluster), Some(kubelet)) => PublishedSettings::read(cluster, kubelet).ok(),
        _ => None,
    };

    let base = match &stored {
        Some(stored) => {
            log_invalid_kubelet_fields(stored);
            without_deleted_owners(stored.clone(), &spec.node.name, &admin).await?
        }
        None => fallback(&spec)?,
    };
    let (desired, notes) = committed(&spec, base, &accepted);

    let version = admin.apiserver_version().await?.git_version;
    let has_version =
        cluster.as_ref().is_some_and(|map| map.data["data"][CLUSTER.key].to_string().contains(&version));
    let is_current = stored.as_ref() == Some(&desired);

    // `kubeadm-config` holds the API endpoint and local paths of the machine that wrote it last. Only the
    // machine that created the cluster keeps rewriting these values, or the machines would overwrite each
    // other in turn.
    let created_cluster = spec.sources.inherited.is_none();
    if !is_current || !has_version || created_cluster {
        let mut extra_fields = kubeadm::local_paths(&spec.store);
        extra_fields["kubernetesVersion"] = version.into();

        let [mut cluster_map, mut kubelet_map] = desired.objects(&spec.endpoint.url(), &extra_fields);
        require_unchanged(&mut cluster_map, cluster.as_ref());
        require_unchanged(&mut kubelet_map, kubelet.as_ref());

        // Write `kubeadm-config` last, because it records which node set each setting. Until it is written,
        // this machine's change counts as new and is retried.
        for map in [kubeadm::proxy(&spec.node), kubelet_map, cluster_map] {
            objects::apply(&maps, &map).await?;
        }
    }

    if !is_current {
        for note in &notes {
            log_change(note);
        }
    }
    save(&spec.node.data_dir, &desired)
}

/// Makes the write of `map` fail if another machine has changed the ConfigMap since it was `read`.
fn require_unchanged(map: &mut Value, read: Option<&DynamicObject>) {
    if let Some(version) = read.and_then(ResourceExt::resource_version) {
        map["metadata"]["resourceVersion"] = version.into();
    }
}

/// Returns the settings for a cluster whose ConfigMaps are missing, because it is new or they were deleted.
fn fallback(spec: &SettingsSpec) -> Result<PublishedSettings, Failure> {
    let owners = cached(&spec.node.data_dir)?.map_or_default(|cache| cache.owners);
    Ok(PublishedSettings::new(spec, spec.cluster.clone(), owners))
}

/// Removes deleted Nodes from the record of which node set each setting. The settings keep their values.
async fn without_deleted_owners(
    mut stored: PublishedSettings,
    node_name: &str,
    admin: &Client,
) -> Result<PublishedSettings, Failure> {
    let nodes = objects::all::<Node>(admin);
    let owners: Vec<String> = stored.owners.keys().cloned().collect();

    for owner in owners {
        // This machine's Node may not be registered yet, and a legacy owner is an address, not a Node.
        if owner == node_name || owner.starts_with(LEGACY_OWNER_PREFIX) {
            continue;
        }

        if nodes.get_metadata_opt(&owner).await?.is_none() {
            tracing::debug!(node = %owner, "dropping a deleted node from the owners of the cluster's settings");
            stored.owners.remove(&owner);
        }
    }
    Ok(stored)
}

fn log_invalid_kubelet_fields(stored: &PublishedSettings) {
    for field in ResolvedSettings::default().read_kubelet_fields(&stored.kubelet) {
        tracing::warn!("{field} in kube-system/{} is invalid, and is replaced", KUBELET.name);
    }
}

fn log_change(note: &SettingChangeNotice) {
    match note {
        SettingChangeNotice::Reset { .. } => tracing::warn!("{note}"),
        SettingChangeNotice::Set { .. } | SettingChangeNotice::Overridden { .. } => tracing::info!("{note}"),
    }
}

impl PublishedSettings {
    /// Reads the settings from the cluster's ConfigMaps.
    pub(crate) async fn fetch(client: &Client) -> Result<Self, Failure> {
        let maps = objects::namespaced::<ConfigMap>(client, "kube-system");
        let cluster = maps.get(CLUSTER.name).await?;
        let kubelet = maps.get(KUBELET.name).await?;
        Self::read(&cluster, &kubelet)
    }
}
