//! The `NamespaceLifecycle` admission plugin: objects can be created only in namespaces that exist and are
//! not terminating.

use std::sync::Arc;

use async_trait::async_trait;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::{Error, Result, Target};
use kube_api_schema::object::{is_deleting, meta, text};
use serde_json::Value;

use super::{Admission, AdmissionContext, Operation, Review};

/// Namespaces that cannot be deleted.
const IMMORTAL_NAMESPACES: [&str; 3] = ["default", "kube-system", "kube-public"];

/// Returns a Namespace. It is cached in the write's context, so that all plugins share one read and see the same state.
pub(super) async fn read(
    name: &str,
    context: &AdmissionContext<'_>,
    lookup: &dyn Lookup,
) -> Result<Option<Arc<Value>>> {
    let cached = context.namespace.lock().clone();
    if let Some(cached) = cached
        && meta(&cached, "name") == name
    {
        return Ok(Some(cached));
    }

    let found = lookup.get("", "namespaces", "", name).await?;
    context.namespace.lock().clone_from(&found);
    Ok(found)
}

/// Rejects the creation of an object in a terminating namespace.
pub(crate) fn ensure_not_terminating(namespace: &Value, target: Target) -> Result<()> {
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
        let Some(namespace) = read(name, review.context, lookup).await? else {
            // A platform may serve only its own kinds, and then no Namespace can exist.
            if !lookup.serves("", "namespaces") {
                return Ok(());
            }
            return Err(Error::NotFound(Target::new("", "namespaces", name)));
        };
        ensure_not_terminating(&namespace, review.target())
    }

    async fn validate(
        &self,
        review: &Review<'_>,
        _object: Option<&Value>,
        _old: Option<&Value>,
        _lookup: &dyn Lookup,
    ) -> Result<()> {
        if review.is(Operation::Delete, "", "namespaces") && IMMORTAL_NAMESPACES.contains(&review.name) {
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

    /// A `Lookup` that finds every namespace and counts its reads.
    #[derive(Default)]
    struct CountingLookup(AtomicUsize);

    #[async_trait]
    impl Lookup for CountingLookup {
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
    async fn admission_reads_namespace_once_per_write() {
        let lookup = CountingLookup::default();
        let context = AdmissionContext::default();
        for (name, reads) in [("a", 1), ("a", 1), ("b", 2)] {
            let found = read(name, &context, &lookup).await.unwrap().unwrap();
            assert_eq!((meta(&found, "name"), lookup.0.load(Ordering::Relaxed)), (name, reads));
        }

        // The next write reads the namespace again.
        read("b", &AdmissionContext::default(), &lookup).await.unwrap();
        assert_eq!(lookup.0.load(Ordering::Relaxed), 3);
    }
}
