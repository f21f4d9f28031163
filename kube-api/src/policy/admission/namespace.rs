//! NamespaceLifecycle: objects are created only in namespaces that exist and stay.

use std::sync::Arc;

use async_trait::async_trait;
use kube_api_kinds::lookup::Lookup;
use kube_api_kinds::notes;
use kube_api_schema::error::{Error, Result, Target};
use kube_api_schema::object::{is_deleting, meta, text};
use serde_json::Value;

use super::{Admission, Operation, Review};

/// Namespaces that cannot be deleted.
const IMMORTAL: [&str; 3] = ["default", "kube-system", "kube-public"];

/// The namespace of this name. Several steps want it for every write, which reads it once, so that all decide by the same.
pub(super) async fn read(name: &str, lookup: &dyn Lookup) -> Result<Option<Arc<Value>>> {
    let known = notes::round(|round| round.namespace.clone());
    if let Some(known) = known.filter(|known| meta(known, "name") == name) {
        return Ok(Some(known));
    }
    let found = lookup.get("", "namespaces", "", name).await?;
    notes::round(|round| round.namespace.clone_from(&found));
    Ok(found)
}

/// Refuses what is new in a namespace that ends.
pub(crate) fn stays(namespace: &Value, target: Target) -> Result<()> {
    if !is_deleting(namespace) && text(namespace, "/status/phase") != "Terminating" {
        return Ok(());
    }
    let name = meta(namespace, "name");
    let detail = format!("unable to create new content in namespace {name} because it is being terminated");
    Err(Error::Forbidden { target, detail, terminating: Some(name.to_owned()) })
}

#[derive(Debug)]
pub(super) struct NamespaceLifecycle;

#[async_trait]
impl Admission for NamespaceLifecycle {
    async fn admit(
        &self,
        review: &Review<'_>,
        _object: &mut Value,
        _old: Option<&Value>,
        lookup: &dyn Lookup,
    ) -> Result<()> {
        if review.operation != Operation::Create || review.namespace.is_empty() {
            return Ok(());
        }
        let name = review.namespace;
        let Some(namespace) = read(name, lookup).await? else {
            if !lookup.serves("", "namespaces") {
                return Ok(());
            }
            return Err(Error::NotFound(Target::new("", "namespaces", name)));
        };
        stays(&namespace, review.target())
    }

    async fn validate(
        &self,
        review: &Review<'_>,
        _object: Option<&Value>,
        _old: Option<&Value>,
        _lookup: &dyn Lookup,
    ) -> Result<()> {
        if review.is(Operation::Delete, "", "namespaces") && IMMORTAL.contains(&review.name) {
            return Err(Error::forbidden(review.target(), "this namespace may not be deleted"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use serde_json::json;

    use super::*;

    /// Has every namespace, and counts how often it is asked.
    #[derive(Default)]
    struct Cluster(AtomicUsize);

    #[async_trait]
    impl Lookup for Cluster {
        async fn get(&self, _: &str, _: &str, _: &str, name: &str) -> Result<Option<Arc<Value>>> {
            self.0.fetch_add(1, Ordering::Relaxed);
            Ok(Some(Arc::new(json!({"metadata": {"name": name}}))))
        }

        async fn list(&self, _: &str, _: &str, _: &str) -> Result<Vec<Arc<Value>>> {
            Ok(Vec::new())
        }

        fn suffix(&self) -> String {
            String::new()
        }
    }

    #[tokio::test]
    async fn a_write_reads_its_namespace_once() {
        let cluster = Cluster::default();
        let steps = async {
            for (name, reads) in [("a", 1), ("a", 1), ("b", 2)] {
                let found = read(name, &cluster).await.unwrap().unwrap();
                assert_eq!((meta(&found, "name"), cluster.0.load(Ordering::Relaxed)), (name, reads));
            }
            // So does the next one.
            notes::round(|round| *round = notes::Round::default());
            read("b", &cluster).await.unwrap();
        };
        notes::gathered(steps).await;
        assert_eq!(cluster.0.load(Ordering::Relaxed), 3);
    }
}
