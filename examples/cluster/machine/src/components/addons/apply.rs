//! Applies addon objects of any kind with server-side apply, and prunes them.

use std::collections::HashMap;
use std::fmt;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::APIResource;
use kube::Client;
use kube::Error::BuildRequest;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams, Preconditions};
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
        let resource =
            self.discover_resource(version, kind).await?.ok_or_else(|| unknown_kind_error(version))?;
        let path = match resource.namespaced {
            true => format!(
                "{root}/namespaces/{}/{}",
                text("/metadata/namespace").unwrap_or("default"),
                resource.name
            ),
            false => format!("{root}/{}", resource.name),
        };

        let stored = match self.write(&Request::new(&path), name, object).await {
            Err(kube::Error::Api(status)) => return Err(status.message.into()),
            stored => stored?,
        };

        Ok((
            stored.metadata.uid.unwrap_or_default(),
            AppliedObject { path, name: name.to_owned(), directory: self.directory.to_owned() },
        ))
    }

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

        let params = PostParams { field_manager: params.field_manager, dry_run: false };
        let create = collection.create(&params, object.to_string().into_bytes());
        self.client.request(create.map_err(BuildRequest)?).await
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

fn unknown_kind_error(version: &str) -> String {
    let advice = match version.split('/').next() {
        Some("helm.cattle.io") => {
            ": k3s's Helm controller is not built in, so use helm, or put the output of `helm template` here"
        }
        Some("traefik.io" | "traefik.containo.us") => {
            ": Traefik is not built in, so install it, or use an Ingress"
        }
        _ => "",
    };
    format!("no such kind in {version}{advice}")
}
