//! Whether what a token is bound to is still there.

use std::sync::Arc;

use jiff::Timestamp;
use kube_api_pki::token::{Bound, Kubernetes};
use kube_api_schema::error::Result;
use kube_api_schema::object::meta;
use serde_json::Value;

use super::LEEWAY;
use crate::catalog::Reader;

/// Whether the account and the one thing besides that a token is bound to exist. The node of a pod is only told, and may go before the pod.
pub(super) async fn is_alive(bound: &Kubernetes, reader: &Reader) -> Result<bool> {
    let namespace = bound.namespace.as_str();
    let node = bound.node.as_ref().filter(|_| bound.pod.is_none());
    let objects = [
        ("serviceaccounts", namespace, Some(&bound.serviceaccount)),
        ("pods", namespace, bound.pod.as_ref()),
        ("secrets", namespace, bound.secret.as_ref()),
        ("nodes", "", node),
    ];
    let now = reader.config.clock.now();
    for (plural, namespace, reference) in objects {
        let Some(reference) = reference else { continue };
        let is_there =
            |object: Option<Arc<Value>>| object.is_some_and(|object| is_it(&object, reference, now));
        let name = reference.name.as_str();
        // Another server may have made it a moment ago, in the place of one that is known here.
        if !is_there(reader.nearby("", plural, namespace, name).await?)
            && !is_there(reader.lookup("", plural, namespace, name).await?)
        {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Whether an object is the one that is meant: another one of its name is not, nor is one that should be gone by now.
fn is_it(object: &Value, reference: &Bound, now: Timestamp) -> bool {
    let end = meta(object, "deletionTimestamp").parse::<Timestamp>();
    let is_over = end.is_ok_and(|end| end.as_second().saturating_add(LEEWAY) < now.as_second());
    meta(object, "uid") == reference.uid && !is_over
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn security_14_another_object_of_the_name_is_not_it() {
        let now = "2026-01-01T00:02:00Z".parse().unwrap();
        for (metadata, expected) in [
            (json!({"uid": "1"}), true),
            (json!({"uid": "2"}), false),
            (json!({}), false),
            (json!({"uid": "1", "deletionTimestamp": "2026-01-01T00:01:30Z"}), true),
            (json!({"uid": "1", "deletionTimestamp": "2026-01-01T00:00:30Z"}), false),
        ] {
            let reference = Bound { name: "a".to_owned(), uid: "1".to_owned() };
            assert_eq!(is_it(&json!({"metadata": metadata}), &reference, now), expected, "{metadata}");
        }
    }
}
