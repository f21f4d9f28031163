//! The `DefaultTolerationSeconds` admission plugin, which sets how long a pod tolerates a not-ready or
//! unreachable node.

use async_trait::async_trait;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::Result;
use serde_json::{Value, json};

use super::{Admission, Operation, Review};

const TAINTS: [&str; 2] = ["node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable"];

/// The plugin, with the default `tolerationSeconds` for the `not-ready` and `unreachable` taints.
#[derive(Debug)]
pub(super) struct DefaultTolerationSeconds(pub(super) [i64; 2]);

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
        for (key, seconds) in TAINTS.into_iter().zip(self.0) {
            if !tolerations.iter().any(|t| tolerates(t, key)) {
                tolerations.push(json!({
                    "key": key, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": seconds,
                }));
            }
        }
        Ok(())
    }
}

fn tolerates(toleration: &Value, key: &str) -> bool {
    let is_empty_or = |field: &str, also: &str| {
        let value = toleration[field].as_str().unwrap_or_default();
        value.is_empty() || value == also
    };
    is_empty_or("key", key) && is_empty_or("effect", "NoExecute")
}
