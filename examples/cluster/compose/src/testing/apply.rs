//! Manifests.

use kube::Api;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind, Patch, PatchParams};
use serde_json::Value;

use super::TestCluster;
use crate::{Error, Result};

impl TestCluster {
    /// Applies YAML or JSON documents in their order, as `kubectl apply --server-side --force-conflicts` does. Objects without a namespace go
    /// into `default`. A CRD is served when the next document is applied.
    ///
    /// # Errors
    /// The first that is malformed or refused; unknown fields are refused. Nothing is applied if the text does not parse.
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
        let row = self.api().kinds().of_object(version, kind).cloned().ok_or_else(unknown)?;
        let resource = ApiResource::from_gvk_with_plural(
            &GroupVersionKind::gvk(&row.group, &row.version, kind),
            &row.plural,
        );
        let api = self.objects(&resource, text("/metadata/namespace").unwrap_or("default"));
        api.patch(
            name,
            &PatchParams::apply("kube-cluster").force().validation_strict(),
            &Patch::Apply(&object),
        )
        .await?;
        Ok(())
    }

    /// The objects of a resource: those in `namespace`, if it has namespaces.
    pub(super) fn objects(&self, resource: &ApiResource, namespace: &str) -> Api<DynamicObject> {
        let kinds = self.api().kinds();
        match kinds.find(&resource.group, &resource.version, &resource.plural) {
            Some(row) if !row.is_namespaced() => Api::all_with(self.admin(), resource),
            _ => Api::namespaced_with(self.admin(), namespace, resource),
        }
    }
}
