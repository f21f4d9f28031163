//! The API calls of `cluster volume`.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::api::core::v1::{ConfigMap, Node, PersistentVolume, PersistentVolumeClaim, Pod};
use kube::api::{DynamicObject, ListParams, ObjectMeta, Patch, PatchParams, PostParams};
use kube::{Api, Client, ResourceExt};
use kube_cluster_backup::{ClusterTrash, NamespaceRestore};
use kube_cluster_compose::{Failure, objects};
use kube_cluster_programs::failure::Error;
use serde_json::{Value, json};

use super::info::{FILE_ANNOTATION, claim_ref};
use super::plan::{
    ClusterFacts, MoveAction, MoveStep, VolumeCopy, VolumeFacts, config_map_name, node_and_path, plan,
};
use super::{VolumeInfo, VolumeMove, stored};
use crate::procedures::admin::ClusterAdminAccess;
use crate::procedures::report::{Report, Reporter};

/// The label of the ConfigMaps that hold PersistentVolumes during a move.
const SAVED_LABEL: &str = "cluster.local/volume-move";
/// The timeout for one step, or for reading one set of facts.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A failed request of a move.
#[derive(Debug, thiserror::Error)]
enum MoveError {
    #[error("the API server or the node's kubelet does not answer")]
    Timeout,
    #[error("it exists already")]
    ReplacementExists,
    /// The API server has rejected the dry run of a step, with this message.
    #[error("cannot {step}: {message}")]
    Rejected { step: String, message: String },
}

impl ClusterAdminAccess {
    /// Returns all PersistentVolumes by name, with those that an interrupted move has deleted.
    ///
    /// # Errors
    /// Fails if the API server is unreachable.
    pub async fn volumes(&self) -> Result<Vec<VolumeInfo>, Error> {
        let cluster = with_timeout(observe_cluster(&self.client().await?)).await?;
        let all = cluster.saved.clone().into_iter().chain(cluster.volumes).collect();

        let mut volumes = stored::describe_all(&all);
        for volume in volumes.iter_mut().filter(|volume| cluster.saved.contains_key(&volume.name)) {
            volume.location.push_str(" (repeat the unfinished `cluster volume move`)");
        }
        Ok(volumes)
    }

    /// Returns the deleted volumes that the nodes keep.
    ///
    /// # Errors
    /// Fails if the kubeconfig is unusable.
    pub async fn trash(&self) -> Result<ClusterTrash, Error> {
        Ok(ClusterTrash::new(self.client().await?))
    }

    /// Returns the restore of a single namespace into this cluster.
    ///
    /// # Errors
    /// Fails if the kubeconfig is unusable.
    pub async fn namespace_restore(&self) -> Result<NamespaceRestore, Error> {
        Ok(NamespaceRestore::new(self.client().await?))
    }
}

impl VolumeMove {
    /// Moves volumes, after checking all of them. After an interruption, repeating the call completes the move.
    ///
    /// # Errors
    /// Fails with the kind `Refused` if a pod uses a volume or the node lacks its data, and `NeedsForce` if the
    /// copy is empty or too small.
    pub async fn execute(&self, administrator: &ClusterAdminAccess) -> Result<Report, Error> {
        let client = administrator.client().await?;
        let cluster = with_timeout(observe_cluster(&client)).await?;

        let mut steps = Vec::new();
        for name in cluster.select(self)? {
            let volume = cluster.volume(&name)?;
            let facts = with_timeout(observe_volume(&client, name, volume, &self.to)).await?;
            steps.extend(plan(self, &cluster, &facts)?);
        }
        for step in &steps {
            with_timeout(check_admission(&client, step)).await?;
        }

        let reporter = Reporter::logged();
        for (step, _activity) in reporter.steps(steps, self.dry_run) {
            if let Err(error) = with_timeout(apply(&client, &step)).await {
                let message = format!("failed to {step}: {error}; repeat the move to complete it");
                return Err(Failure::from(message).into());
            }

            if let MoveStep { name, action: MoveAction::Create(moved) } = &step {
                let old = node_and_path(name, cluster.volume(name)?);
                reporter.say(&format!("{name} now uses {} instead of {old}", node_and_path(name, moved)));

                // Telling the kubelet ends a conflict of paths at once. If that fails, the node notices when it
                // mounts the volume.
                let path = VolumeInfo::new(name, moved).location;
                if let Err(error) = with_timeout(resolve_on_node(&client, &self.to, name, &path)).await {
                    tracing::debug!(%error, volume = %name, "failed to tell the kubelet about the moved volume");
                }
            }
        }
        Ok(reporter.finish())
    }
}

async fn observe_cluster(client: &Client) -> Result<ClusterFacts, Failure> {
    let nodes = by_name(objects::all::<Node>(client)).await?;
    Ok(ClusterFacts { nodes, ..observe_volumes(client).await? })
}

/// Returns the facts without the nodes.
pub(super) async fn observe_volumes(client: &Client) -> Result<ClusterFacts, Failure> {
    let mut saved = BTreeMap::new();
    for config_map in config_maps(client).list(&ListParams::default().labels(SAVED_LABEL)).await? {
        let text = config_map.data["data"]["volume"].as_str().unwrap_or_default();
        let volume: PersistentVolume = serde_json::from_str(text)
            .map_err(|error| format!("ConfigMap kube-system/{}: {error}", config_map.name_any()))?;
        saved.insert(volume.name_any(), json!(volume));
    }

    let volumes = by_name(objects::all::<PersistentVolume>(client)).await?;
    Ok(ClusterFacts { nodes: BTreeMap::new(), volumes, saved })
}

async fn observe_volume(
    client: &Client,
    name: String,
    volume: &Value,
    node: &str,
) -> Result<VolumeFacts, Failure> {
    let copy = inspect_copy(client, node, &name).await?;
    let mut facts = VolumeFacts { name, copy, ..VolumeFacts::default() };

    if let Some((namespace, claim)) = claim_ref(volume) {
        let claim = objects::namespaced::<PersistentVolumeClaim>(client, namespace).get_opt(claim).await?;
        // A retained volume may name a claim that has been recreated with another volume.
        facts.claim = json!(claim.filter(|claim| claim.data["spec"]["volumeName"] == facts.name));
        facts.pods = by_name(objects::namespaced::<Pod>(client, namespace)).await?;
    }
    Ok(facts)
}

/// Asks a node's kubelet which data it has for the volume `name`.
async fn inspect_copy(client: &Client, node: &str, name: &str) -> Result<VolumeCopy, Failure> {
    let request = http::Request::get(format!("/api/v1/nodes/{node}/proxy/volumes/{name}")).body(Vec::new())?;

    let cause = match client.request_text(request).await {
        Ok(answer) => return Ok(serde_json::from_str(&answer)?),
        Err(kube::Error::Api(status)) if matches!(status.code, 404 | 405) => {
            "it has no local volumes".to_owned()
        }
        Err(kube::Error::Api(status)) => status.message.trim().to_owned(),
        Err(error) => error.to_string(),
    };
    Err(format!("failed to look for {name} on the node {node}: {cause}").into())
}

/// Returns the path at which a node uses a volume whose PersistentVolume has the path `recorded`. There is none if it
/// refuses the volume.
pub(super) async fn resolve_on_node(
    client: &Client,
    node: &str,
    name: &str,
    recorded: &str,
) -> Result<Option<String>, Failure> {
    let path = kube_api_values::url::escape(recorded);
    let request = http::Request::get(format!("/api/v1/nodes/{node}/proxy/volumes/{name}?path={path}"));

    let answer: Value = serde_json::from_str(&client.request_text(request.body(Vec::new())?).await?)?;
    Ok(answer["usedPath"].as_str().map(str::to_owned))
}

/// Fails if the API server would reject a replacement, while the original still exists.
pub(super) async fn check_admission(client: &Client, step: &MoveStep) -> Result<(), Failure> {
    let MoveAction::Create(volume) = &step.action else { return Ok(()) };
    let dry_run = PostParams { dry_run: true, ..PostParams::default() };

    let volume: DynamicObject = serde_json::from_value(volume.clone())?;
    match objects::all::<PersistentVolume>(client).create(&dry_run, &volume).await {
        Ok(_) => Ok(()),
        // The conflict with the original is found only after admission has passed.
        Err(kube::Error::Api(status)) if status.is_already_exists() => Ok(()),
        Err(kube::Error::Api(status)) => {
            Err(MoveError::Rejected { step: step.to_string(), message: status.message }.into())
        }
        Err(error) => Err(error.into()),
    }
}

pub(super) async fn apply(client: &Client, step: &MoveStep) -> Result<(), Failure> {
    let name = &step.name;
    let volumes = objects::all::<PersistentVolume>(client);
    let saved_name = config_map_name(name);

    match &step.action {
        MoveAction::Save(volume) => {
            let labels = BTreeMap::from([(SAVED_LABEL.to_owned(), "true".to_owned())]);
            let config_map = ConfigMap {
                metadata: ObjectMeta {
                    name: Some(saved_name),
                    labels: Some(labels),
                    ..ObjectMeta::default()
                },
                data: Some(BTreeMap::from([("volume".to_owned(), volume.to_string())])),
                ..ConfigMap::default()
            };
            let config_map = serde_json::to_value(config_map)?;
            objects::put(&config_maps(client), config_map).await
        }
        MoveAction::Delete { uid } => delete_volume(&volumes, name, uid).await,
        MoveAction::Create(volume) => {
            let is_created = objects::create(&volumes, volume.clone()).await?;
            if is_created { Ok(()) } else { Err(MoveError::ReplacementExists.into()) }
        }
        MoveAction::DeleteSaved => objects::delete_if(&config_maps(client), &saved_name, |_| true).await,
        MoveAction::AnnotateFile(path) => {
            let patch = Patch::Merge(json!({"metadata": {"annotations": {FILE_ANNOTATION: path}}}));
            volumes.patch(name, &PatchParams::default(), &patch).await?;
            Ok(())
        }
    }
}

/// Deletes a PersistentVolume, and keeps its data.
async fn delete_volume(volumes: &Api<DynamicObject>, name: &str, uid: &Value) -> Result<(), Failure> {
    objects::delete_if(volumes, name, |volume| volume.metadata.uid.as_deref() == uid.as_str()).await?;

    // The finalizers are removed only after the deletion, because a controller would add its own again.
    let patch = Patch::Merge(json!({"metadata": {"uid": uid, "finalizers": null}}));
    match volumes.patch(name, &PatchParams::default(), &patch).await {
        Ok(_) => Ok(()),
        Err(kube::Error::Api(status)) if status.code == 404 => Ok(()),
        Err(error) => Err(error.into()),
    }
}

fn config_maps(client: &Client) -> Api<DynamicObject> {
    objects::namespaced::<ConfigMap>(client, "kube-system")
}

async fn by_name(api: Api<DynamicObject>) -> Result<BTreeMap<String, Value>, Failure> {
    let list = api.list(&ListParams::default()).await?;
    Ok(list.iter().map(|object| (object.name_any(), json!(object))).collect())
}

pub(super) async fn with_timeout<T>(call: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    tokio::time::timeout(TIMEOUT, call).await.map_err(|_| MoveError::Timeout)?
}
