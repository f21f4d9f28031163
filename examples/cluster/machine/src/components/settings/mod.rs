//! Writes this machine's cluster-wide settings to their ConfigMaps, and polls those for changes.

mod follower;
mod kubeadm;

use k8s_openapi::api::core::v1::{ConfigMap, Node};
use kube::Client;
use kube_cluster_compose::{ComponentAssembler, Failure, objects};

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
    let cluster = maps.get_opt(CLUSTER.0).await?;
    let kubelet = maps.get_opt(KUBELET.0).await?;
    let stored = cluster
        .as_ref()
        .zip(kubelet.as_ref())
        .and_then(|(cluster, kubelet)| PublishedSettings::read(cluster, kubelet).ok());

    for field in
        stored.iter().flat_map(|stored| ResolvedSettings::default().read_kubelet_fields(&stored.kubelet))
    {
        tracing::warn!("{field} in kube-system/{} is invalid, and is replaced", KUBELET.0);
    }

    let base = match stored.clone() {
        Some(stored) => without_deleted_owners(stored, &spec.node.name, &admin).await?,
        None => fallback(&spec)?,
    };
    let (desired, notes) = committed(&spec, base, &accepted);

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

impl PublishedSettings {
    pub(crate) async fn fetch(client: &Client) -> Result<Self, Failure> {
        let maps = objects::namespaced::<ConfigMap>(client, "kube-system");
        Self::read(&maps.get(CLUSTER.0).await?, &maps.get(KUBELET.0).await?)
    }
}
