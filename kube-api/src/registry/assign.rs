//! Assigning pods to nodes: of all writes in a busy cluster the most frequent one.
//!
//! It is the only change that reads a stored object, and does not lead it through every check again: it can do no more than write
//! the texts of an [`Assignment`], which have been checked, into an object that was checked when it was written.

use std::collections::BTreeMap;

use kube_api_kinds::apply::Live;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::{field_mut, is_deleting, map_mut, meta, text};
use kube_api_schema::pointer::Reach;
use kube_api_storage::request::WriteOptions;
use serde_json::{Value, json};

use super::commit::Decided;
use super::update::ATTEMPTS;
use super::{Registry, Subject};

/// A scheduler's decision.
#[derive(Debug)]
pub(crate) struct Assignment {
    /// The name of the node.
    pub(crate) node: String,
    /// Of which pod it is; empty: whichever has the name.
    pub(crate) uid: String,
    /// Of which version of the pod it is; empty: any.
    pub(crate) version: String,
    /// Labels that the pod gets.
    pub(crate) labels: BTreeMap<String, String>,
    /// Annotations that the pod gets.
    pub(crate) annotations: BTreeMap<String, String>,
}

impl Registry {
    /// Assigns a pod, unless it is assigned or being deleted.
    pub(crate) async fn assign(
        &self,
        subject: &Subject,
        assignment: &Assignment,
        options: &WriteOptions,
    ) -> Result<()> {
        let now = self.config.clock.rfc3339();
        for _ in 0..ATTEMPTS {
            let stored = self.get(subject).await?;
            let Live { object: mut pod, owners, .. } = stored.live(&subject.kind)?;
            if let Some(detail) = assignment.refusal(&subject.name, &pod) {
                let mut target = subject.target();
                "pods/binding".clone_into(&mut target.resource);
                return Err(Error::Conflict { target, detail });
            }
            assignment.write(&mut pod, &now);
            let decided = Decided {
                stored: Some(&stored),
                old: None,
                new: pod,
                owners: &owners,
                is_dry: options.dry_run,
            };
            if self.commit(subject, decided).await?.is_some() {
                return Ok(());
            }
        }
        Err(Error::modified(subject.target()))
    }
}

impl Assignment {
    /// Why the pod cannot be assigned.
    fn refusal(&self, name: &str, pod: &Value) -> Option<String> {
        for (word, wanted, key) in
            [("UID", &self.uid, "uid"), ("ResourceVersion", &self.version, "resourceVersion")]
        {
            let actual = meta(pod, key);
            if !wanted.is_empty() && wanted != actual {
                return Some(format!(
                    "Precondition failed: {word} in precondition: {wanted}, {word} in object meta: {actual}"
                ));
            }
        }
        if is_deleting(pod) {
            return Some(format!("pod {name} is being deleted, cannot be assigned to a host"));
        }
        let bound = text(pod, "/spec/nodeName");
        if !bound.is_empty() {
            return Some(format!("pod {name} is already assigned to node {bound:?}"));
        }
        let gates = pod.at("/spec/schedulingGates").and_then(Value::as_array);
        let gated = gates.is_some_and(|gates| !gates.is_empty());
        gated.then(|| format!("pod {name} has non-empty .spec.schedulingGates"))
    }

    fn write(&self, pod: &mut Value, now: &str) {
        field_mut(pod, "spec").insert("nodeName".to_owned(), self.node.as_str().into());
        for (key, given) in [("labels", &self.labels), ("annotations", &self.annotations)] {
            if !given.is_empty() {
                let known = map_mut(field_mut(pod, "metadata").entry(key).or_insert(Value::Null));
                known.extend(given.iter().map(|(key, value)| (key.clone(), value.as_str().into())));
            }
        }
        // Where the pod was expected to go is no news any more.
        let status = field_mut(pod, "status");
        status.remove("nominatedNodeName");
        scheduled(status.entry("conditions").or_insert(Value::Null), now);
    }
}

/// Sets the condition `PodScheduled` to true.
fn scheduled(conditions: &mut Value, now: &str) {
    let condition = json!({
        "type": "PodScheduled", "status": "True", "lastProbeTime": null, "lastTransitionTime": now,
    });
    match conditions {
        Value::Array(conditions) => match conditions.iter_mut().find(|c| c["type"] == "PodScheduled") {
            Some(known) => *known = condition,
            None => conditions.push(condition),
        },
        other => *other = json!([condition]),
    }
}
