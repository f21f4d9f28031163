//! Server-side apply of objects of any kind.

use std::collections::HashMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::APIResource;
use kube::Client;
use kube::api::{DeleteParams, Patch, PatchParams, Preconditions};
use kube::core::{PartialObjectMeta, Request};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::cli::Failure;

const MANAGER: &str = "cluster-addons";
/// Deleting one of these would destroy data that no manifest has.
const NEVER_PRUNED: [&str; 4] =
    ["namespaces", "customresourcedefinitions", "persistentvolumeclaims", "persistentvolumes"];

/// Where an object is.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Applied {
    /// The path of its collection.
    path: String,
    name: String,
}

/// For one pass over the files.
pub(super) struct Applier<'a> {
    client: &'a Client,
    /// By API version.
    discovered: HashMap<String, Vec<APIResource>>,
}

impl<'a> Applier<'a> {
    pub(super) fn new(client: &'a Client) -> Self {
        Self { client, discovered: HashMap::new() }
    }

    /// The object's UID and place.
    pub(super) async fn apply(&mut self, object: &Value) -> Result<(String, Applied), Failure> {
        let text =
            |pointer: &str| object.pointer(pointer).and_then(Value::as_str).filter(|text| !text.is_empty());
        let required = |pointer: &str| {
            text(pointer).ok_or_else(|| format!("{} is not set", pointer[1..].replace('/', ".")))
        };
        let (version, kind, name) =
            (required("/apiVersion")?, required("/kind")?, required("/metadata/name")?);
        let root = format!("/{}/{version}", if version.contains('/') { "apis" } else { "api" });
        let resource =
            self.resource(version, kind).await?.ok_or_else(|| format!("no such kind in {version}"))?;
        let path = match resource.namespaced {
            true => format!(
                "{root}/namespaces/{}/{}",
                text("/metadata/namespace").unwrap_or("default"),
                resource.name
            ),
            false => format!("{root}/{}", resource.name),
        };
        let params = PatchParams::apply(MANAGER).force().validation_strict();
        let request = Request::new(&path).patch_metadata(name, &params, &Patch::Apply(object))?;
        let stored: PartialObjectMeta = match self.client.request(request).await {
            Err(kube::Error::Api(status)) => return Err(status.message.into()),
            stored => stored?,
        };
        Ok((stored.metadata.uid.unwrap_or_default(), Applied { path, name: name.to_owned() }))
    }

    async fn resource(&mut self, version: &str, kind: &str) -> Result<Option<APIResource>, Failure> {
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

    /// Deletes an object, unless it is another one by now.
    pub(super) async fn prune(&self, uid: &str, Applied { path, name }: &Applied) -> Result<(), Failure> {
        if NEVER_PRUNED.contains(&path.rsplit('/').next().unwrap_or_default()) {
            return Ok(());
        }
        let params = DeleteParams::background()
            .preconditions(Preconditions { uid: Some(uid.to_owned()), resource_version: None });
        match self.client.request_text(Request::new(path).delete(name, &params)?).await {
            Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => Ok(()),
            deleted => Ok(deleted.map(drop)?),
        }
    }
}
