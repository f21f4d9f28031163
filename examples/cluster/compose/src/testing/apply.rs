//! Applies YAML and JSON manifests to a test cluster.

use kube::Api;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind, Patch, PatchParams};
use serde_json::Value;

use super::TestCluster;
use crate::{Error, Result};

impl TestCluster {
    /// Applies YAML or JSON documents in order, like `kubectl apply --server-side --force-conflicts`. Objects
    /// without a namespace go into `default`. A CRD is served before the next document is applied.
    ///
    /// # Errors
    /// Returns an error for the first document that is malformed or rejected. Unknown fields are rejected.
    /// Nothing is applied if the text does not parse.
    pub async fn apply(&self, manifests: &str) -> Result<()> {
        let documents = kube_api_compat::yaml::documents::<Value>(manifests);
        let documents =
            documents.map_err(|error| Error::Invalid(format!("error parsing manifest: {error}")))?;
        for mut document in documents {
            let items = (document["kind"] == "List").then(|| document["items"].take());
            for object in if let Some(Value::Array(items)) = items { items } else { vec![document] } {
                self.apply_object(object).await?;
            }
        }
        Ok(())
    }

    pub(super) async fn apply_object(&self, object: Value) -> Result<()> {
        let text =
            |pointer: &str| object.pointer(pointer).and_then(Value::as_str).filter(|text| !text.is_empty());
        let required = |pointer: &str| {
            let missing = || {
                Error::Invalid(format!(
                    "error validating manifest: {} not set",
                    pointer[1..].replace('/', ".")
                ))
            };
            text(pointer).ok_or_else(missing)
        };
        let (version, kind, name) =
            (required("/apiVersion")?, required("/kind")?, required("/metadata/name")?);
        let unknown = || {
            Error::Invalid(format!(
                "no matches for kind {kind:?} in version {version:?}: ensure CRDs are installed first"
            ))
        };
        let kind_info = self.api().kinds().of_object(version, kind).cloned().ok_or_else(unknown)?;
        let resource = ApiResource::from_gvk_with_plural(
            &GroupVersionKind::gvk(&kind_info.group, &kind_info.version, kind),
            &kind_info.plural,
        );
        let api = self.dynamic_api(&resource, text("/metadata/namespace").unwrap_or("default"));
        api.patch(
            name,
            &PatchParams::apply("kube-cluster").force().validation_strict(),
            &Patch::Apply(&object),
        )
        .await?;
        Ok(())
    }

    /// Returns an admin `Api` for `resource`, scoped to `namespace` if the resource is namespaced.
    pub(super) fn dynamic_api(&self, resource: &ApiResource, namespace: &str) -> Api<DynamicObject> {
        let kinds = self.api().kinds();
        match kinds.find(&resource.group, &resource.version, &resource.plural) {
            Some(kind_info) if !kind_info.is_namespaced() => Api::all_with(self.admin(), resource),
            _ => Api::namespaced_with(self.admin(), namespace, resource),
        }
    }
}
