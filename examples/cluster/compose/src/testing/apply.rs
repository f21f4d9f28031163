//! Applies YAML and JSON manifests to a test cluster.

use std::path::{Path, PathBuf};

use kube::Api;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind, Patch, PatchParams};
use kube_api_values::yaml::{self, AliasBudget};
use kube_shared_base::bounded;
use serde_json::Value;

use super::TestCluster;
use super::served::later_version_hint;
use crate::{Error, Result};

impl TestCluster {
    /// Applies YAML or JSON documents in order, like `kubectl apply --server-side --force-conflicts`. Objects
    /// without a namespace go into `default`. A CRD is served before the next document is applied.
    ///
    /// # Errors
    /// Returns an error for the first document that is malformed or rejected. Unknown fields are rejected.
    /// Nothing is applied if the text does not parse.
    pub async fn apply(&self, manifests: &str) -> Result<()> {
        for object in parse(manifests, &mut AliasBudget::default())? {
            self.apply_json(&object).await?;
        }
        Ok(())
    }

    /// Applies the `.yaml`, `.yml` and `.json` files in a directory and its subdirectories, like
    /// [`apply`](Self::apply). Namespaces and CRDs go first, and the other objects in the order of their paths.
    ///
    /// # Errors
    /// Returns an error that names the file, or an error if there is no manifest. Nothing is applied if a file
    /// does not parse.
    pub async fn apply_dir(&self, dir: impl AsRef<Path>) -> Result<()> {
        for (path, object) in read_manifests(dir.as_ref())? {
            self.apply_json(&object).await.map_err(|error| in_file(&path, &error))?;
        }
        Ok(())
    }

    pub(super) async fn apply_json(&self, object: &Value) -> Result<()> {
        let metadata = &object["metadata"];
        let version = required(&object["apiVersion"], "apiVersion")?;
        let kind = required(&object["kind"], "kind")?;
        let name = required(&metadata["name"], "metadata.name")?;
        let namespace = non_empty(&metadata["namespace"]).unwrap_or("default");

        let resource = self.find_resource(version, kind)?;
        let api = self.dynamic_api(&resource, namespace);
        let params = PatchParams::apply("kube-cluster").force().validation_strict();
        api.patch(name, &params, &Patch::Apply(object)).await?;
        Ok(())
    }

    fn find_resource(&self, version: &str, kind: &str) -> Result<ApiResource> {
        let kinds = self.api().kinds();
        let Some(kind_info) = kinds.of_object(version, kind) else {
            let hint = later_version_hint(self.api(), |kinds| kinds.of_object(version, kind).is_some());
            let hint = hint.as_deref().unwrap_or("ensure CRDs are installed first");
            let message = format!("no matches for kind {kind:?} in version {version:?}: {hint}");
            return Err(Error::Invalid(message));
        };

        let gvk = GroupVersionKind::gvk(&kind_info.group, &kind_info.version, kind);
        Ok(ApiResource::from_gvk_with_plural(&gvk, &kind_info.plural))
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

/// Returns the objects of a file or a directory, each with its file. Namespaces and CRDs come first.
pub(super) fn read_manifests(root: &Path) -> Result<Vec<(PathBuf, Value)>> {
    let files = if root.is_file() { Ok(vec![root.to_owned()]) } else { manifest_files(root) };
    let mut objects = Vec::new();
    let mut aliases = AliasBudget::default();
    for path in files.map_err(|error| in_file(root, &error))? {
        bounded::ensure_regular(&path).map_err(|error| in_file(&path, &error))?;
        let text = kube_shared_base::text::read(&path).map_err(|error| in_file(&path, &error))?;
        let parsed = parse(&text, &mut aliases).map_err(|error| in_file(&path, &error))?;
        objects.extend(parsed.into_iter().map(|object| (path.clone(), object)));
    }
    if objects.is_empty() {
        return Err(in_file(root, &"no manifests found"));
    }

    objects.sort_by_key(|(_, object)| {
        object["kind"] != "Namespace" && object["kind"] != "CustomResourceDefinition"
    });
    Ok(objects)
}

/// Returns the objects of YAML or JSON documents, with each `List` replaced by its items.
fn parse(manifests: &str, aliases: &mut AliasBudget) -> Result<Vec<Value>> {
    let documents = yaml::documents_within::<Value>(manifests, aliases)
        .map_err(|error| Error::Invalid(format!("error parsing manifest: {error}")))?;

    let mut objects = Vec::new();
    for mut document in documents {
        if document["kind"] == "List"
            && let Value::Array(items) = document["items"].take()
        {
            objects.extend(items);
        } else {
            objects.push(document);
        }
    }
    Ok(objects)
}

/// Returns the string in a manifest's field, or an error that names its `path`.
fn required<'a>(field: &'a Value, path: &str) -> Result<&'a str> {
    non_empty(field).ok_or_else(|| Error::Invalid(format!("error validating manifest: {path} not set")))
}

fn non_empty(field: &Value) -> Option<&str> {
    field.as_str().filter(|text| !text.is_empty())
}

/// Returns the manifests below `dir`, sorted. Links to directories are not followed, because they may form a loop.
fn manifest_files(dir: &Path) -> std::io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in dir.read_dir()? {
        let entry = entry?;
        let path = entry.path();
        if entry.file_type()?.is_dir() {
            files.extend(manifest_files(&path)?);
        } else if path.extension().is_some_and(|end| end == "yaml" || end == "yml" || end == "json") {
            files.push(path);
        }
    }
    files.sort();
    Ok(files)
}

pub(super) fn in_file(path: &Path, error: &dyn std::fmt::Display) -> Error {
    Error::Invalid(format!("{}: {error}", path.display()))
}
