//! DefaultTolerationSeconds: how long a pod stays on a node that fails.

use async_trait::async_trait;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::Result;
use serde_json::{Value, json};

use super::{Admission, Operation, Review};

const TAINTS: [&str; 2] = ["node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable"];

/// With the seconds for each of the taints.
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
            if !tolerations.iter().any(|t| covers(t, key)) {
                tolerations.push(json!({
                    "key": key, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": seconds,
                }));
            }
        }
        Ok(())
    }
}

fn covers(toleration: &Value, key: &str) -> bool {
    let empty = |field: &str, also: &str| {
        let value = toleration[field].as_str().unwrap_or_default();
        value.is_empty() || value == also
    };
    empty("key", key) && empty("effect", "NoExecute")
}
