//! Lists, restores and purges the deleted volumes that a cluster's nodes keep.

use std::fmt;
use std::time::Duration;

use futures::StreamExt;
use http::Method;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use kube::api::{ListParams, PostParams};
use kube::{Api, Client, ResourceExt};
use kube_cluster_compose::volumes::FOLDERS;
use kube_ctrl::localpath::{NODE_ANNOTATION, VolumeLocation, VolumeRecord};
use kube_node::TrashedVolume;

use crate::{Error, Result};

const HOSTNAME_LABEL: &str = "kubernetes.io/hostname";
const CONCURRENT_NODES: usize = 32;
/// The timeout for a kubelet to list or restore.
const TIMEOUT: Duration = Duration::from_secs(15);
/// The timeout for a kubelet to erase a volume, which may have millions of files.
const PURGE_TIMEOUT: Duration = Duration::from_mins(30);

/// The deleted volumes of the built-in StorageClasses, on all nodes. It needs an administrator's client.
#[derive(Clone)]
pub struct ClusterTrash {
    client: Client,
}

/// The result of [`ClusterTrash::list`].
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct TrashListing {
    /// The volumes, oldest first.
    pub volumes: Vec<DeletedVolume>,
    /// An error for each node that could not be asked, and may have more.
    pub unreachable: Vec<Error>,
}

/// A deleted volume whose data a node still has.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct DeletedVolume {
    /// The node that has the data.
    pub node: String,
    /// The volume's name, paths and times.
    pub stored: TrashedVolume,
    /// The description of its PV and PVC. A control plane of 0.1.3 leaves none.
    pub record: Option<VolumeRecord>,
    /// The node's host name label, to which a PV is pinned.
    host: String,
}

impl fmt::Debug for ClusterTrash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterTrash").finish_non_exhaustive()
    }
}

impl ClusterTrash {
    /// Reaches the kubelets through the API server of `client`.
    pub fn new(client: Client) -> Self {
        Self { client }
    }

    /// Asks every node with local volumes for its deleted ones.
    ///
    /// # Errors
    /// Fails if the nodes cannot be listed.
    pub async fn list(&self) -> Result<TrashListing> {
        let (key, value) = FOLDERS;
        let params = ListParams::default().labels(&format!("{key}={value}"));
        let mut nodes = Api::<Node>::all(self.client.clone()).list(&params).await?.items;
        nodes.retain(|node| !is_simulated(node));

        let mut listing = TrashListing::default();
        let mut answers =
            futures::stream::iter(nodes).map(|node| self.list_on(node)).buffered(CONCURRENT_NODES);
        while let Some(answer) = answers.next().await {
            match answer {
                Ok(volumes) => listing.volumes.extend(volumes),
                Err(error) => listing.unreachable.push(error),
            }
        }

        listing.volumes.sort_by_key(|volume| volume.stored.deleted_at);
        Ok(listing)
    }

    /// Brings a volume back as the volume of `claim`, which is created unless it exists. With `dry_run`, it only checks
    /// that this is possible. Nothing is overwritten, and an interrupted call can be repeated.
    ///
    /// # Errors
    /// [`Error::Conflict`] if that PVC has another volume, or the volume has a PV for another PVC.
    pub async fn restore(
        &self,
        volume: &DeletedVolume,
        claim: &PersistentVolumeClaim,
        dry_run: bool,
    ) -> Result<()> {
        let name = &volume.stored.name;
        let record = volume.require_record()?;
        let params = PostParams { dry_run, ..PostParams::default() };
        let volumes = Api::<PersistentVolume>::all(self.client.clone());
        let claims = Api::namespaced(self.client.clone(), &claim.namespace().unwrap_or_default());

        // Both objects may exist already: after an interruption, or in a cluster that was restored from a backup.
        let existing_volume = volumes.get_opt(name).await?;
        let existing_claim = claims.get_opt(&claim.name_any()).await?;
        check_unused(name, &volume.node, existing_volume.as_ref(), existing_claim.as_ref())?;

        let claim = match existing_claim {
            Some(existing) => existing,
            None => claims.create(&params, &reserved_for(name, claim)).await?,
        };
        if existing_volume.is_none() {
            volumes.create(&params, &record.to_volume(&claim, &volume.location())).await?;
        }

        // The data comes last, because its record leaves the trash with it. Until then no pod can mount it.
        if !dry_run {
            self.call(Method::POST, &volume.node, &format!("/{name}/restore"), TIMEOUT).await?;
        }
        Ok(())
    }

    /// Erases a volume for good.
    ///
    /// # Errors
    /// Fails if its node cannot be reached, or no longer has it.
    pub async fn purge(&self, volume: &DeletedVolume) -> Result<()> {
        let path = format!("/{}", volume.stored.name);
        self.call(Method::DELETE, &volume.node, &path, PURGE_TIMEOUT).await.map(drop)
    }

    async fn list_on(&self, node: Node) -> Result<Vec<DeletedVolume>> {
        let name = node.name_any();
        let host = node.labels().get(HOSTNAME_LABEL).unwrap_or(&name);

        let answer = match self.call(Method::GET, &name, "", TIMEOUT).await {
            // A kubelet of 0.1.3 has no trash.
            Err(Error::Kubelet { code: Some(404), .. }) => return Ok(Vec::new()),
            answer => answer?,
        };
        let trashed: Vec<TrashedVolume> = serde_json::from_str(&answer).map_err(|error| Error::Kubelet {
            node: name.clone(),
            code: None,
            message: error.to_string(),
        })?;

        let mut volumes = Vec::new();
        for stored in trashed {
            // The name goes into URLs, and a node could report any.
            if stored.name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-') {
                let record = serde_json::from_value(stored.record.clone()).ok();
                volumes.push(DeletedVolume { node: name.clone(), stored, record, host: host.clone() });
            }
        }
        Ok(volumes)
    }

    async fn call(&self, method: Method, node: &str, path: &str, timeout: Duration) -> Result<String> {
        let uri = format!("/api/v1/nodes/{node}/proxy/trash{path}");
        let request = http::Request::builder().method(method).uri(uri).body(Vec::new());
        let request = request.map_err(kube::Error::HttpError)?;

        let (code, message) = match tokio::time::timeout(timeout, self.client.request_text(request)).await {
            Ok(Ok(answer)) => return Ok(answer),
            Ok(Err(kube::Error::Api(status))) => (Some(status.code), status.message.trim().to_owned()),
            Ok(Err(error)) => return Err(error.into()),
            Err(_elapsed) => (None, "its kubelet does not answer".to_owned()),
        };
        Err(Error::Kubelet { node: node.to_owned(), code, message })
    }
}

impl DeletedVolume {
    /// Returns its PVC as `NAMESPACE/NAME`, if that is recorded.
    pub fn claim_name(&self) -> Option<String> {
        self.record.as_ref().map(|record| format!("{}/{}", record.namespace, record.claim))
    }

    /// Returns a PVC like the deleted one, without its labels and annotations.
    ///
    /// # Errors
    /// [`Error::Conflict`] if the volume has no record.
    pub fn claim(&self) -> Result<PersistentVolumeClaim> {
        Ok(self.require_record()?.to_claim(&self.stored.name))
    }

    fn require_record(&self) -> Result<&VolumeRecord> {
        self.record.as_ref().ok_or_else(|| {
            let Self { node, stored, .. } = self;
            let (name, data) = (&stored.name, stored.data.display());
            Error::Conflict(format!("{name} has no record of its claim: copy its data from {data} on {node}"))
        })
    }

    fn location(&self) -> VolumeLocation {
        VolumeLocation {
            volume: self.stored.name.clone(),
            node: self.node.clone(),
            host: self.host.clone(),
            path: self.stored.path.to_string_lossy().into_owned(),
        }
    }
}

fn is_simulated(node: &Node) -> bool {
    let info = node.status.as_ref().and_then(|status| status.node_info.as_ref());
    info.is_some_and(|info| info.container_runtime_version.starts_with("fake://"))
}

/// Returns a PVC that waits for the PV named `volume`, and so never gets an empty one.
fn reserved_for(volume: &str, claim: &PersistentVolumeClaim) -> PersistentVolumeClaim {
    let mut claim = claim.clone();
    claim.spec.get_or_insert_default().volume_name = Some(volume.to_owned());
    claim
}

/// Fails unless the existing PV and PVC, if any, belong to each other and to the volume `name` on `node`.
fn check_unused(
    name: &str,
    node: &str,
    volume: Option<&PersistentVolume>,
    claim: Option<&PersistentVolumeClaim>,
) -> Result<()> {
    if let Some(claim) = claim {
        let key = format!("{}/{}", claim.namespace().unwrap_or_default(), claim.name_any());
        if claim.spec.as_ref().and_then(|spec| spec.volume_name.as_deref()) != Some(name) {
            return Err(Error::Conflict(format!("PVC {key} exists, and is not for {name}")));
        }
        if claim.metadata.deletion_timestamp.is_some() {
            return Err(Error::Conflict(format!("PVC {key} is being deleted")));
        }
    }

    let Some(volume) = volume else { return Ok(()) };
    let owner = volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref()?.uid.clone());
    if volume.metadata.deletion_timestamp.is_some() {
        return Err(Error::Conflict(format!("PV {name} is being deleted")));
    }
    if claim.is_none_or(|claim| claim.uid() != owner) {
        return Err(Error::Conflict(format!("PV {name} exists, and belongs to another PVC")));
    }

    // Pods would mount another copy than the restored one.
    if let Some(home) = volume.annotations().get(NODE_ANNOTATION)
        && home != node
    {
        return Err(Error::Conflict(format!(
            "PV {name} exists, and has its data on {home} instead of {node}"
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    #[test]
    fn trash_restore_accepts_only_objects_of_the_same_volume() {
        let deleted = "2026-01-01T00:00:00Z";
        let claim = |volume: Value, deleted: Value| {
            json!({"metadata": {"namespace": "shop", "name": "data", "uid": "u", "deletionTimestamp": deleted},
                "spec": {"volumeName": volume}})
        };
        let volume = |uid: &str, deleted: Value| json!({"metadata": {"deletionTimestamp": deleted}, "spec": {"claimRef": {"uid": uid}}});
        let own = claim(json!("v"), Value::Null);

        let mut elsewhere = volume("u", Value::Null);
        elsewhere["metadata"]["annotations"] = json!({NODE_ANNOTATION: "n2"});

        for (volume, claim, refusal) in [
            (elsewhere, own.clone(), Some("PV v exists, and has its data on n2 instead of n1")),
            (Value::Null, Value::Null, None),
            (Value::Null, own.clone(), None),
            (volume("u", Value::Null), own.clone(), None),
            (Value::Null, claim(json!("other"), Value::Null), Some("PVC shop/data exists, and is not for v")),
            (Value::Null, claim(Value::Null, Value::Null), Some("PVC shop/data exists, and is not for v")),
            (Value::Null, claim(json!("v"), json!(deleted)), Some("PVC shop/data is being deleted")),
            (volume("u", json!(deleted)), own.clone(), Some("PV v is being deleted")),
            (volume("old", Value::Null), own.clone(), Some("PV v exists, and belongs to another PVC")),
            (volume("u", Value::Null), Value::Null, Some("PV v exists, and belongs to another PVC")),
        ] {
            let volume: Option<PersistentVolume> = from_value(volume).unwrap();
            let claim: Option<PersistentVolumeClaim> = from_value(claim).unwrap();
            let result = check_unused("v", "n1", volume.as_ref(), claim.as_ref());
            assert_eq!(result.err().map(|error| error.to_string()).as_deref(), refusal);
        }
    }
}
