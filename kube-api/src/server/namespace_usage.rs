//! Serves `/debug/storage/namespaces`, the namespaces whose objects take the most space. A metric would need a
//! label for each namespace.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use kube_api_schema::error::Target;
use serde_json::{Value, json};

use crate::catalog::ServedApiCatalog;

const MAX_NAMESPACES: usize = 10;

#[derive(Debug, Default)]
struct NamespaceUsage {
    bytes: usize,
    largest_resource: String,
    largest_resource_bytes: usize,
}

/// Returns the largest namespaces in descending order.
pub(super) fn largest_namespaces(catalog: &ServedApiCatalog) -> Value {
    let mut namespaces = BTreeMap::<String, NamespaceUsage>::new();
    for (group, plural, cache) in catalog.caches() {
        for (namespace, bytes) in cache.namespace_bytes() {
            let usage = namespaces.entry(namespace).or_default();
            usage.bytes += bytes;
            if bytes > usage.largest_resource_bytes {
                usage.largest_resource = Target::new(group, plural, "").group_resource();
                usage.largest_resource_bytes = bytes;
            }
        }
    }

    // The sort is stable, so namespaces of equal size stay in the order of their names.
    let mut namespaces: Vec<_> = namespaces.into_iter().collect();
    namespaces.sort_by_key(|(_, usage)| Reverse(usage.bytes));
    namespaces
        .into_iter()
        .take(MAX_NAMESPACES)
        .map(|(name, usage)| json!({"name": name, "bytes": usage.bytes, "largestResource": usage.largest_resource}))
        .collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use http::Request;
    use http_body_util::BodyExt;
    use kube_store::{MemoryStore, StoreExt};
    use tower::ServiceExt;

    use super::*;
    use crate::{ApiServer, Body, User};

    async fn usage(server: &ApiServer) -> Value {
        // With paused time, this ends once the watch caches are idle.
        tokio::time::sleep(Duration::from_secs(1)).await;
        let request = Request::get("/debug/storage/namespaces").body(Body::empty()).unwrap();
        let response = server.as_user(User::admin()).oneshot(request).await.unwrap();
        serde_json::from_slice(&response.into_body().collect().await.unwrap().to_bytes()).unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn namespace_usage_adds_up_all_kinds_and_follows_deletions() {
        let store = Arc::new(MemoryStore::new());
        let object = |bytes: usize| json!({"a": "a".repeat(bytes - r#"{"a":""}"#.len())}).to_string();
        store.put("/registry/core/events/tenant/a", object(30_000)).await.unwrap();
        let server = ApiServer::builder(store.clone()).build().await.unwrap();
        store.put("/registry/core/secrets/tenant/a", object(20_000)).await.unwrap();
        store.put("/registry/apps/controllerrevisions/other/a", object(40_000)).await.unwrap();
        store.put("/registry/core/nodes/a", object(90_000)).await.unwrap();

        let tenant = json!({"name": "tenant", "bytes": 50_000, "largestResource": "events"});
        let other = json!({"name": "other", "bytes": 40_000, "largestResource": "controllerrevisions.apps"});
        assert_eq!(usage(&server).await.as_array().unwrap()[..2], [tenant, other]);

        store.delete("/registry/core/events/tenant/a").await.unwrap();
        store.delete("/registry/apps/controllerrevisions/other/a").await.unwrap();
        let after = usage(&server).await;
        assert_eq!(after[0], json!({"name": "tenant", "bytes": 20_000, "largestResource": "secrets"}));
        assert!(after.as_array().unwrap().iter().all(|usage| usage["name"] != "other"));
    }
}
