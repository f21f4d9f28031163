//! Applies addon objects of any kind with server-side apply, and prunes them.

use std::collections::{BTreeSet, HashMap};
use std::fmt;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{APIResource, ObjectMeta};
use kube::Client;
use kube::Error::BuildRequest;
use kube::api::{DeleteParams, GetParams, Patch, PatchParams, PostParams, Preconditions};
use kube::core::{PartialObjectMeta, Request};
use kube_cluster_compose::Failure;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::cascade::{self, Dependent, NEVER_PRUNED};
use super::origin::{Origin, is_managed_by_addons_alone};

pub(super) const FIELD_MANAGER: &str = "cluster-addons";
/// The annotation with which a user keeps an object that the machine's health names.
const KEEP_ANNOTATION: &str = "cluster.local/keep";

/// A reference to an applied addon object.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct AppliedObject {
    /// The API path of the object's collection.
    path: String,
    name: String,
    /// The [ID](super::directory::ManifestListing::identity) of the add-ons directory that the object was
    /// applied from. Empty if an earlier release applied the object.
    #[serde(default)]
    pub(super) directory: String,
    #[serde(default)]
    pub(super) origin: Origin,
    /// Whether the object is in no manifest any more, and the user has to decide whether it stays.
    #[serde(default)]
    pub(super) is_undecided: bool,
}

impl AppliedObject {
    /// Marks the object as undecided.
    pub(super) fn into_undecided(self) -> Self {
        // Clears the directory too, so that an earlier release does not prune the object after a rollback.
        Self { directory: String::new(), is_undecided: true, ..self }
    }
}

impl fmt::Display for AppliedObject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.path, self.name)
    }
}

/// The reason why an object of a manifest cannot be applied.
#[derive(Debug, thiserror::Error)]
enum ApplyError {
    #[error("{0} is not set")]
    MissingField(&'static str),
    #[error("no such kind in {api_version}{}", k3s_advice(.api_version))]
    UnknownKind { api_version: String },
    /// The API server has refused the write, with a message for the manifest's author.
    #[error("{message}")]
    Rejected { message: String },
}

/// The outcome of pruning an object.
#[derive(Debug, PartialEq)]
pub(super) enum Pruning {
    /// The object is deleted, or no longer managed.
    Finished,
    /// The object stays, because its creator is unknown.
    Undecided,
}

/// Applies and prunes addon objects during one sync pass.
pub(super) struct AddonApplier<'a> {
    client: &'a Client,
    /// The identity of the addons directory.
    directory: &'a str,
    /// The discovery cache, by API version.
    discovered: HashMap<String, Vec<APIResource>>,
}

impl<'a> AddonApplier<'a> {
    pub(super) fn new(client: &'a Client, directory: &'a str) -> Self {
        Self { client, directory, discovered: HashMap::new() }
    }

    /// Applies an object, and returns its UID and a reference to it.
    pub(super) async fn apply(&mut self, object: &Value) -> Result<(String, AppliedObject), Failure> {
        let metadata = &object["metadata"];
        let version = non_empty_str(&object["apiVersion"]).ok_or(ApplyError::MissingField("apiVersion"))?;
        let kind = non_empty_str(&object["kind"]).ok_or(ApplyError::MissingField("kind"))?;
        let name = non_empty_str(&metadata["name"]).ok_or(ApplyError::MissingField("metadata.name"))?;
        let namespace = non_empty_str(&metadata["namespace"]).unwrap_or("default");

        let Some(path) = self.collection(version, kind, namespace).await? else {
            return Err(ApplyError::UnknownKind { api_version: version.to_owned() }.into());
        };

        // The origin must be read first, because the write makes the addon manager a field manager of the object.
        let existing = self.metadata(&path, name).await?;
        let origin = Origin::of(existing.as_ref());

        let stored = match self.write(&Request::new(&path), name, object).await {
            Ok(stored) => stored,
            Err(kube::Error::Api(status)) => {
                return Err(ApplyError::Rejected { message: status.message }.into());
            }
            Err(error) => return Err(error.into()),
        };

        let directory = self.directory.to_owned();
        let applied = AppliedObject { path, name: name.to_owned(), directory, origin, is_undecided: false };
        Ok((stored.metadata.uid.unwrap_or_default(), applied))
    }

    /// Returns the API path of a kind's collection, or `None` if the kind is unknown.
    async fn collection(
        &mut self,
        version: &str,
        kind: &str,
        namespace: &str,
    ) -> Result<Option<String>, Failure> {
        let Some(resource) = self.discover_resource(version, kind).await? else { return Ok(None) };
        let root = if is_core_group(version) { "api" } else { "apis" };

        let path = if resource.namespaced {
            format!("/{root}/{version}/namespaces/{namespace}/{}", resource.name)
        } else {
            format!("/{root}/{version}/{}", resource.name)
        };
        Ok(Some(path))
    }

    /// Returns an object's metadata, or `None` if the object does not exist.
    async fn metadata(&self, path: &str, name: &str) -> Result<Option<ObjectMeta>, Failure> {
        let request = Request::new(path).get_metadata(name, &GetParams::default())?;
        match self.client.request::<PartialObjectMeta>(request).await {
            Ok(object) => Ok(Some(object.metadata)),
            Err(kube::Error::Api(status)) if status.code == 404 => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Writes an object with server-side apply. Falls back to a merge patch, and then to a create.
    async fn write(
        &self,
        collection: &Request,
        name: &str,
        object: &Value,
    ) -> kube::Result<PartialObjectMeta> {
        let params = PatchParams::apply(FIELD_MANAGER).validation_strict();
        let apply = collection.patch_metadata(name, &params.clone().force(), &Patch::Apply(object));
        match self.client.request(apply.map_err(BuildRequest)?).await {
            // Server-side apply refuses a list with a repeated key, such as a variable's name. kubectl's does not.
            Err(kube::Error::Api(status)) if status.message.contains("duplicate entries for key") => {}
            applied => return applied,
        }

        let merge = collection.patch_metadata(name, &params, &Patch::Merge(object));
        match self.client.request(merge.map_err(BuildRequest)?).await {
            Err(kube::Error::Api(status)) if status.code == 404 => {}
            merged => return merged,
        }

        // Unlike server-side apply, a merge patch cannot create the object.
        let params = PostParams { field_manager: params.field_manager, dry_run: false };
        let create = collection.create(&params, object.to_string().into_bytes());
        self.client.request(create.map_err(BuildRequest)?).await
    }

    async fn discover_resource(&mut self, version: &str, kind: &str) -> Result<Option<APIResource>, Failure> {
        if !self.discovered.contains_key(version) {
            let listed = if is_core_group(version) {
                self.client.list_core_api_resources(version).await
            } else {
                self.client.list_api_group_resources(version).await
            };
            let resources = match listed {
                Ok(list) => list.resources,
                Err(kube::Error::Api(status)) if status.code == 404 => return Ok(None),
                Err(error) => return Err(error.into()),
            };
            self.discovered.insert(version.to_owned(), resources);
        }

        // A subresource, such as `pods/status`, may have the kind of its parent.
        let resources = self.discovered.get(version).map_or_default(Vec::as_slice);
        Ok(resources.iter().find(|resource| resource.kind == kind && !resource.name.contains('/')).cloned())
    }

    /// Lists the objects that are never pruned, but that the garbage collector would delete with an owner.
    pub(super) async fn dependents(&mut self) -> Result<Vec<Dependent>, Failure> {
        let mut dependents = cascade::list(self.client).await?;
        for dependent in &mut dependents {
            dependent.ancestors = self.ancestors(&dependent.metadata).await?;
        }
        Ok(dependents)
    }

    /// Returns the UIDs of an object's owners, of their owners, and so on.
    async fn ancestors(&mut self, object: &ObjectMeta) -> Result<BTreeSet<String>, Failure> {
        let namespace = object.namespace.as_deref().unwrap_or("default");
        let mut pending = object.owner_references.clone().unwrap_or_default();
        let mut uids = BTreeSet::new();

        while let Some(owner) = pending.pop() {
            // The claim of an ephemeral volume ends with its pod. If it stayed, it would block the next of that name.
            if owner.kind == "Pod" || !uids.insert(owner.uid.clone()) {
                continue;
            }

            let Some(path) = self.collection(&owner.api_version, &owner.kind, namespace).await? else {
                continue;
            };
            if let Some(metadata) = self.metadata(&path, &owner.name).await? {
                pending.extend(metadata.owner_references.unwrap_or_default());
            }
        }
        Ok(uids)
    }

    /// Deletes an object that was removed from `file`, if it was applied from this directory and an addon has
    /// created it. The `dependents` stay.
    pub(super) async fn prune(
        &self,
        uid: &str,
        file: &str,
        applied: &AppliedObject,
        dependents: &[Dependent],
    ) -> Result<Pruning, Failure> {
        let AppliedObject { path, name, directory, origin, .. } = applied;
        if directory != self.directory {
            tracing::warn!(
                "addon {applied} stays, and is no longer managed: {file} was in another directory"
            );
            return Ok(Pruning::Finished);
        }

        let plural = path.rsplit('/').next();
        if NEVER_PRUNED.iter().any(|resource| plural == Some(resource.plural)) {
            tracing::debug!("addon {applied} stays, because objects of its kind are never pruned");
            return Ok(Pruning::Finished);
        }

        let Some(metadata) = self.current(uid, applied).await? else { return Ok(Pruning::Finished) };
        match origin {
            Origin::Adopted => {
                tracing::warn!("addon {applied} stays, and is no longer managed: {file} did not create it");
                return Ok(Pruning::Finished);
            }
            Origin::Unknown if !is_managed_by_addons_alone(&metadata) => return Ok(Pruning::Undecided),
            Origin::Unknown | Origin::Created => {}
        }

        for dependent in dependents {
            if dependent.ancestors.contains(uid) {
                dependent.protect(self.client).await?;
            }
        }

        let params = DeleteParams::background()
            .preconditions(Preconditions { uid: Some(uid.to_owned()), resource_version: None });
        let request = Request::new(path).delete(name, &params)?;
        match self.client.request_text(request).await {
            Ok(_) => tracing::info!("deleted addon {applied}: it is gone from {file}"),
            // The object was deleted or replaced in the meantime.
            Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => {}
            Err(error) => return Err(error.into()),
        }
        Ok(Pruning::Finished)
    }

    /// Returns whether the user has deleted an undecided object, or has marked it to be kept.
    pub(super) async fn is_decided(&self, uid: &str, applied: &AppliedObject) -> bool {
        match self.current(uid, applied).await {
            Ok(Some(metadata)) => metadata.annotations.unwrap_or_default().contains_key(KEEP_ANNOTATION),
            Ok(None) => true,
            Err(error) => {
                tracing::debug!(%error, "failed to read addon {applied}, which stays undecided until the next sync");
                false
            }
        }
    }

    /// Returns the metadata of an applied object, unless it has been deleted or replaced.
    async fn current(&self, uid: &str, applied: &AppliedObject) -> Result<Option<ObjectMeta>, Failure> {
        let metadata = self.metadata(&applied.path, &applied.name).await?;
        Ok(metadata.filter(|metadata| metadata.uid.as_deref() == Some(uid)))
    }
}

fn non_empty_str(value: &Value) -> Option<&str> {
    value.as_str().filter(|text| !text.is_empty())
}

fn is_core_group(api_version: &str) -> bool {
    !api_version.contains('/')
}

/// Returns the end of the message for an unknown kind: advice if k3s ships its API group, and otherwise nothing.
fn k3s_advice(api_version: &str) -> &'static str {
    match api_version.split('/').next() {
        Some("helm.cattle.io") => {
            ": k3s's Helm controller is not built in, so use helm, or put the output of `helm template` here"
        }
        Some("traefik.io" | "traefik.containo.us") => {
            ": Traefik is not built in, so install it, or use an Ingress"
        }
        _ => "",
    }
}
