//! The `TaintNodesByCondition` admission plugin: taints a new node as `not-ready`, so that no pods are
//! scheduled until it is ready.

use async_trait::async_trait;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::Result;
use kube_api_schema::object::{field_mut, list};
use serde_json::{Value, json};

use super::{Admission, Operation, Review};

const NOT_READY: &str = "node.kubernetes.io/not-ready";
const NO_SCHEDULE: &str = "NoSchedule";

#[derive(Debug)]
pub(super) struct TaintNodesByCondition;

#[async_trait]
impl Admission for TaintNodesByCondition {
    fn handles(&self, review: &Review<'_>) -> bool {
        review.is(Operation::Create, "", "nodes")
    }

    async fn admit(
        &self,
        _review: &Review<'_>,
        object: &mut Value,
        _old: Option<&Value>,
        _lookup: &dyn Lookup,
    ) -> Result<()> {
        if list(object, "/spec/taints").iter().any(is_not_ready_taint) {
            return Ok(());
        }

        let taint = json!({"key": NOT_READY, "effect": NO_SCHEDULE});
        match field_mut(object, "spec").entry("taints").or_insert(Value::Null) {
            Value::Array(taints) => taints.push(taint),
            unset => *unset = json!([taint]),
        }
        Ok(())
    }
}

fn is_not_ready_taint(taint: &Value) -> bool {
    taint["key"] == NOT_READY && taint["effect"] == NO_SCHEDULE
}
