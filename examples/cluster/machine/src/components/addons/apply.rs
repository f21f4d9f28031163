//! Applies addon objects of any kind with server-side apply, and prunes them.

use std::collections::HashMap;
use std::fmt;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::APIResource;
use kube::Client;
use kube::api::{DeleteParams, Patch, PatchParams, Preconditions};
use kube::core::{PartialObjectMeta, Request};
use kube_cluster_compose::Failure;
use serde::{Deserialize, Serialize};
use serde_json::Value;

const FIELD_MANAGER: &str = "cluster-addons";
/// Resources that are never pruned, because deleting them would destroy data that no manifest can recreate.
const NEVER_PRUNED: [&str; 4] =
    ["namespaces", "customresourcedefinitions", "persistentvolumeclaims", "persistentvolumes"];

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
}

impl fmt::Display for AppliedObject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.path, self.name)
    }
}

/// Applies and prunes addon objects during one sync pass.
pub(super) struct AddonApplier<'a> {
    client: &'a Client,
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
        let text =
            |pointer: &str| object.pointer(pointer).and_then(Value::as_str).filter(|text| !text.is_empty());
        let required = |pointer: &str| {
            text(pointer).ok_or_else(|| format!("{} is not set", pointer[1..].replace('/', ".")))
        };

        let version = required("/apiVersion")?;
        let kind = required("/kind")?;
        let name = required("/metadata/name")?;

        let root = format!("/{}/{version}", if version.contains('/') { "apis" } else { "api" });
        let resource = self
            .discover_resource(version, kind)
            .await?
            .ok_or_else(|| format!("no such kind in {version}"))?;
        let path = match resource.namespaced {
            true => format!(
                "{root}/namespaces/{}/{}",
                text("/metadata/namespace").unwrap_or("default"),
                resource.name
            ),
            false => format!("{root}/{}", resource.name),
        };

        let params = PatchParams::apply(FIELD_MANAGER).force().validation_strict();
        let request = Request::new(&path).patch_metadata(name, &params, &Patch::Apply(object))?;
        let stored: PartialObjectMeta = match self.client.request(request).await {
            Err(kube::Error::Api(status)) => return Err(status.message.into()),
            stored => stored?,
        };

        Ok((
            stored.metadata.uid.unwrap_or_default(),
            AppliedObject { path, name: name.to_owned(), directory: self.directory.to_owned() },
        ))
    }

    async fn discover_resource(&mut self, version: &str, kind: &str) -> Result<Option<APIResource>, Failure> {
        if !self.discovered.contains_key(version) {
            let listed = match version.contains('/') {
                true => self.client.list_api_group_resources(version).await,
                false => self.client.list_core_api_resources(version).await,
            };
            match listed {
                Err(kube::Error::Api(status)) if status.code == 404 => return Ok(None),
                listed => self.discovered.insert(version.to_owned(), listed?.resources),
            };
        }

        let mut resources = self.discovered.get(version).into_iter().flatten();
        Ok(resources.find(|resource| resource.kind == kind && !resource.name.contains('/')).cloned())
    }

    /// Deletes an object that was removed from `file`, unless its UID has changed or it was applied from
    /// another directory.
    pub(super) async fn prune(&self, uid: &str, file: &str, applied: &AppliedObject) -> Result<(), Failure> {
        let AppliedObject { path, name, directory } = applied;
        if directory != self.directory {
            tracing::warn!(
                "addon {applied} stays, and is no longer managed: {file} was in another directory"
            );
            return Ok(());
        }
        if NEVER_PRUNED.contains(&path.rsplit('/').next().unwrap_or_default()) {
            return Ok(());
        }

        let params = DeleteParams::background()
            .preconditions(Preconditions { uid: Some(uid.to_owned()), resource_version: None });
        match self.client.request_text(Request::new(path).delete(name, &params)?).await {
            Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => Ok(()),
            deleted => {
                Ok(deleted.map(|_| tracing::info!("deleted addon {applied}: it is gone from {file}"))?)
            }
        }
    }
}
