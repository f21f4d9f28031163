//! Checks that the objects that a service account token is bound to still exist.

use jiff::Timestamp;
use kube_api_pki::token::{BoundObjectRef, KubernetesClaim};
use kube_api_schema::error::Result;
use kube_api_schema::object::meta;
use serde_json::Value;

use super::CLOCK_SKEW_SECONDS;
use crate::catalog::ApiStateReader;

/// Whether a token's ServiceAccount and its bound object still exist. The node in a pod-bound token is
/// informational only, and may be deleted before the pod.
pub(super) async fn bound_objects_exist(bound: &KubernetesClaim, reader: &ApiStateReader) -> Result<bool> {
    let namespace = bound.namespace.as_str();
    let now = reader.config.clock.now();

    if !object_exists(reader, "serviceaccounts", namespace, &bound.serviceaccount, now).await? {
        return Ok(false);
    }
    if let Some(pod) = &bound.pod
        && !object_exists(reader, "pods", namespace, pod, now).await?
    {
        return Ok(false);
    }
    if let Some(secret) = &bound.secret
        && !object_exists(reader, "secrets", namespace, secret, now).await?
    {
        return Ok(false);
    }
    if bound.pod.is_none()
        && let Some(node) = &bound.node
    {
        return object_exists(reader, "nodes", "", node, now).await;
    }
    Ok(true)
}

async fn object_exists(
    reader: &ApiStateReader,
    plural: &str,
    namespace: &str,
    reference: &BoundObjectRef,
    now: Timestamp,
) -> Result<bool> {
    let cached = reader.get_cached("", plural, namespace, &reference.name).await?;
    if cached.is_some_and(|object| matches_reference(&object, reference, now)) {
        return Ok(true);
    }

    // Fall back to the store, because another API server may just have recreated an object that is stale in
    // this cache.
    let stored = reader.lookup("", plural, namespace, &reference.name).await?;
    Ok(stored.is_some_and(|object| matches_reference(&object, reference, now)))
}

/// Whether an object has the UID that the token references, and is not past its `deletionTimestamp` by more
/// than the allowed clock skew.
fn matches_reference(object: &Value, reference: &BoundObjectRef, now: Timestamp) -> bool {
    let end = meta(object, "deletionTimestamp").parse::<Timestamp>();
    let is_deleted =
        end.is_ok_and(|end| end.as_second().saturating_add(CLOCK_SKEW_SECONDS) < now.as_second());
    meta(object, "uid") == reference.uid && !is_deleted
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn security_bound_token_rejects_recreated_or_deleted_object() {
        let now = "2026-01-01T00:02:00Z".parse().unwrap();
        for (metadata, expected) in [
            (json!({"uid": "1"}), true),
            (json!({"uid": "2"}), false),
            (json!({}), false),
            (json!({"uid": "1", "deletionTimestamp": "2026-01-01T00:01:30Z"}), true),
            (json!({"uid": "1", "deletionTimestamp": "2026-01-01T00:00:30Z"}), false),
        ] {
            let reference = BoundObjectRef { name: "a".to_owned(), uid: "1".to_owned() };
            assert_eq!(
                matches_reference(&json!({"metadata": metadata}), &reference, now),
                expected,
                "{metadata}"
            );
        }
    }
}
