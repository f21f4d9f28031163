//! The `DefaultStorageClass` and `DefaultIngressClass` admission plugins, which assign the cluster's default
//! class to objects that name none.

use std::cmp::Reverse;
use std::sync::Arc;

use async_trait::async_trait;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::Result;
use kube_api_schema::object::{meta, text};
use kube_api_schema::pointer::JsonLookupExt;
use serde_json::Value;

use super::{Admission, Operation, Review};

/// An admission plugin that sets the default class on new PVCs or Ingresses.
#[derive(Debug)]
pub(super) struct DefaultClassPlugin {
    name: &'static str,
    /// The resource of the objects to default.
    resource: Resource,
    class_resource: Resource,
    /// The `spec` field that names the class.
    field: &'static str,
    /// The deprecated annotation that names the class.
    legacy_annotation: &'static str,
    /// Annotations that mark a class as the default.
    default_annotations: &'static [&'static str],
}

#[derive(Debug)]
struct Resource {
    group: &'static str,
    plural: &'static str,
}

pub(super) const STORAGE: DefaultClassPlugin = DefaultClassPlugin {
    name: "DefaultStorageClass",
    resource: Resource { group: "", plural: "persistentvolumeclaims" },
    class_resource: Resource { group: "storage.k8s.io", plural: "storageclasses" },
    field: "storageClassName",
    legacy_annotation: "volume.beta.kubernetes.io/storage-class",
    default_annotations: &[
        "storageclass.kubernetes.io/is-default-class",
        "storageclass.beta.kubernetes.io/is-default-class",
    ],
};

pub(super) const INGRESS: DefaultClassPlugin = DefaultClassPlugin {
    name: "DefaultIngressClass",
    resource: Resource { group: "networking.k8s.io", plural: "ingresses" },
    class_resource: Resource { group: "networking.k8s.io", plural: "ingressclasses" },
    field: "ingressClassName",
    legacy_annotation: "kubernetes.io/ingress.class",
    default_annotations: &["ingressclass.kubernetes.io/is-default-class"],
};

#[async_trait]
impl Admission for DefaultClassPlugin {
    fn name(&self) -> &str {
        self.name
    }

    fn handles(&self, review: &Review<'_>) -> bool {
        review.is(Operation::Create, self.resource.group, self.resource.plural)
    }

    async fn admit(
        &self,
        _review: &Review<'_>,
        object: &mut Value,
        _old: Option<&Value>,
        lookup: &dyn Lookup,
    ) -> Result<()> {
        let annotations = object.at("/metadata/annotations");
        let has_annotation =
            annotations.is_some_and(|annotations| annotations.get(self.legacy_annotation).is_some());
        let Some(spec) = object.get_mut("spec").and_then(Value::as_object_mut) else { return Ok(()) };
        if has_annotation || spec.get(self.field).is_some_and(|class| !class.is_null()) {
            return Ok(());
        }

        let classes = lookup.list(self.class_resource.group, self.class_resource.plural, "").await?;
        if let Some(class) = newest(classes.iter().filter(|class| self.is_default(class))) {
            spec.insert(self.field.to_owned(), meta(class, "name").into());
        }
        Ok(())
    }
}

impl DefaultClassPlugin {
    fn is_default(&self, class: &Value) -> bool {
        let annotations = class.at("/metadata/annotations").unwrap_or(&Value::Null);
        self.default_annotations.iter().any(|key| annotations.get(*key).is_some_and(|value| value == "true"))
    }
}

/// Picks the newest of several default classes, so that a cluster can migrate to a new default. Ties go to
/// the first name.
fn newest<'c>(classes: impl Iterator<Item = &'c Arc<Value>>) -> Option<&'c Value> {
    classes
        .map(Arc::as_ref)
        .min_by_key(|&class| (Reverse(text(class, "/metadata/creationTimestamp")), meta(class, "name")))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn default_class_picks_newest_then_first_by_name() {
        let class = |name: &str, created: &str| {
            Arc::new(json!({"metadata": {"name": name, "creationTimestamp": created}}))
        };
        let classes = [class("b", "2026-01-02"), class("a", "2026-01-01"), class("c", "2026-01-02")];
        assert_eq!(newest(classes.iter()).map(|class| meta(class, "name")), Some("b"));
    }
}
