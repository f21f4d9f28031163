//! DefaultStorageClass and DefaultIngressClass: who names no class gets the cluster's.

use std::cmp::Reverse;
use std::sync::Arc;

use async_trait::async_trait;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::Result;
use kube_api_schema::object::{meta, text};
use kube_api_schema::pointer::Reach;
use serde_json::Value;

use super::{Admission, Operation, Review};

/// A kind whose objects belong to classes.
#[derive(Debug)]
pub(super) struct DefaultClass {
    name: &'static str,
    /// The kind.
    of: (&'static str, &'static str),
    /// The kind of its classes.
    classes: (&'static str, &'static str),
    /// The field that names a class.
    field: &'static str,
    /// The annotation that did so before.
    annotation: &'static str,
    /// Annotations that mark a class as the default.
    marks: &'static [&'static str],
}

pub(super) const STORAGE: DefaultClass = DefaultClass {
    name: "DefaultStorageClass",
    of: ("", "persistentvolumeclaims"),
    classes: ("storage.k8s.io", "storageclasses"),
    field: "storageClassName",
    annotation: "volume.beta.kubernetes.io/storage-class",
    marks: &[
        "storageclass.kubernetes.io/is-default-class",
        "storageclass.beta.kubernetes.io/is-default-class",
    ],
};

pub(super) const INGRESS: DefaultClass = DefaultClass {
    name: "DefaultIngressClass",
    of: ("networking.k8s.io", "ingresses"),
    classes: ("networking.k8s.io", "ingressclasses"),
    field: "ingressClassName",
    annotation: "kubernetes.io/ingress.class",
    marks: &["ingressclass.kubernetes.io/is-default-class"],
};

#[async_trait]
impl Admission for DefaultClass {
    fn name(&self) -> &str {
        self.name
    }

    fn handles(&self, review: &Review<'_>) -> bool {
        review.is(Operation::Create, self.of.0, self.of.1)
    }

    async fn admit(
        &self,
        _review: &Review<'_>,
        object: &mut Value,
        _old: Option<&Value>,
        lookup: &dyn Lookup,
    ) -> Result<()> {
        let annotations = object.at("/metadata/annotations");
        let told = annotations.is_some_and(|annotations| annotations.get(self.annotation).is_some());
        let Some(spec) = object.get_mut("spec").and_then(Value::as_object_mut) else { return Ok(()) };
        if told || spec.get(self.field).is_some_and(|class| !class.is_null()) {
            return Ok(());
        }
        let classes = lookup.list(self.classes.0, self.classes.1, "").await?;
        if let Some(class) = newest(classes.iter().filter(|class| self.marked(class))) {
            spec.insert(self.field.to_owned(), meta(class, "name").into());
        }
        Ok(())
    }
}

impl DefaultClass {
    fn marked(&self, class: &Value) -> bool {
        let annotations = class.at("/metadata/annotations").unwrap_or(&Value::Null);
        self.marks.iter().any(|mark| annotations.get(*mark).is_some_and(|value| value == "true"))
    }
}

/// Of several defaults the newest counts, so that a cluster can move on to another; of those the first by name.
fn newest<'c>(classes: impl Iterator<Item = &'c Arc<Value>>) -> Option<&'c Value> {
    let age = |class: &&Arc<Value>| Reverse(text(class, "/metadata/creationTimestamp").to_owned());
    classes.min_by_key(|class| (age(class), meta(class, "name").to_owned())).map(Arc::as_ref)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_newest_default_counts() {
        let class =
            |name: &str, made: &str| Arc::new(json!({"metadata": {"name": name, "creationTimestamp": made}}));
        let classes = [class("b", "2026-01-02"), class("a", "2026-01-01"), class("c", "2026-01-02")];
        assert_eq!(newest(classes.iter()).map(|class| meta(class, "name")), Some("b"));
    }
}
