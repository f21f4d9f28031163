//! Objects of the kinds that have no diagnosis of their own, such as custom resources.

use kube::api::ObjectMeta;
use kube_api_values::json::{items, text};
use kube_ctrl_json::from_value;
use serde_json::Value;

use super::{Condition, Labels, Metadata, api_group};

/// The fields that objects of any kind have, by rule or by convention.
#[derive(Debug)]
pub(crate) struct GenericObject {
    group: String,
    kind: String,
    metadata: ObjectMeta,
    pub(crate) conditions: Vec<Condition>,
    /// The labels of the pod template, if the object has one where a Deployment does.
    pub(crate) pod_labels: Labels,
}

impl GenericObject {
    /// Fails only on invalid metadata. A custom resource's spec and status may have any shape, so fields of unexpected
    /// types are ignored.
    pub(super) fn decode(json: &Value) -> serde_json::Result<Self> {
        let status = &json["status"];
        let conditions =
            items(&status["conditions"]).iter().map(|condition| read_condition(condition, status));

        Ok(Self {
            group: api_group(text(&json["apiVersion"])).to_owned(),
            kind: text(&json["kind"]).to_owned(),
            metadata: from_value(&json["metadata"])?,
            conditions: conditions.collect(),
            pod_labels: from_value::<Labels>(&json["spec"]["template"]["metadata"]["labels"])
                .unwrap_or_default(),
        })
    }
}

impl Metadata for GenericObject {
    fn group(&self) -> &str {
        &self.group
    }

    fn kind(&self) -> &str {
        &self.kind
    }

    fn metadata(&self) -> &ObjectMeta {
        &self.metadata
    }
}

fn read_condition(condition: &Value, status: &Value) -> Condition {
    // A controller may report the generation in each condition, or once for the whole status.
    let observed_generation =
        condition["observedGeneration"].as_i64().max(status["observedGeneration"].as_i64());

    Condition {
        type_: text(&condition["type"]).to_owned(),
        status: text(&condition["status"]).to_owned(),
        reason: text(&condition["reason"]).to_owned(),
        message: text(&condition["message"]).to_owned(),
        last_transition_time: None,
        observed_generation,
    }
}
