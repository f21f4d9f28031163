//! The `DefaultTolerationSeconds` admission plugin, which sets how long a pod tolerates a not-ready or
//! unreachable node.

use async_trait::async_trait;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::Result;
use kube_api_schema::object::text;
use serde_json::{Value, json};

use super::{Admission, Operation, Review};

/// The plugin, with the default `tolerationSeconds` for the `not-ready` and `unreachable` taints.
#[derive(Debug)]
pub(super) struct DefaultTolerationSeconds {
    pub(super) not_ready_seconds: i64,
    pub(super) unreachable_seconds: i64,
}

#[async_trait]
impl Admission for DefaultTolerationSeconds {
    fn handles(&self, review: &Review<'_>) -> bool {
        review.is(Operation::Create, "", "pods") || review.is(Operation::Update, "", "pods")
    }

    async fn admit(
        &self,
        _review: &Review<'_>,
        object: &mut Value,
        _old: Option<&Value>,
        _lookup: &dyn Lookup,
    ) -> Result<()> {
        let Some(spec) = object.get_mut("spec").and_then(Value::as_object_mut) else { return Ok(()) };
        let tolerations = spec.entry("tolerations").or_insert_with(|| json!([]));
        let Some(tolerations) = tolerations.as_array_mut() else { return Ok(()) };

        add_if_missing(tolerations, "node.kubernetes.io/not-ready", self.not_ready_seconds);
        add_if_missing(tolerations, "node.kubernetes.io/unreachable", self.unreachable_seconds);
        Ok(())
    }
}

/// Adds a toleration for the `NoExecute` taint with this key, unless one applies to it already.
fn add_if_missing(tolerations: &mut Vec<Value>, taint_key: &str, seconds: i64) {
    if tolerations.iter().any(|toleration| tolerates(toleration, taint_key)) {
        return;
    }
    tolerations.push(json!({
        "key": taint_key,
        "operator": "Exists",
        "effect": "NoExecute",
        "tolerationSeconds": seconds,
    }));
}

fn tolerates(toleration: &Value, taint_key: &str) -> bool {
    // An empty key or effect matches every taint.
    let key = text(toleration, "/key");
    (key.is_empty() || key == taint_key) && matches!(text(toleration, "/effect"), "" | "NoExecute")
}
