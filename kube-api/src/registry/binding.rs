//! Binds pods to nodes, which is the most frequent write in a busy cluster.
//!
//! Binding is the only update that skips revalidating the stored object. It only writes the validated strings
//! of a [`PodBinding`] into a pod that was validated when it was stored.

use std::collections::BTreeMap;

use kube_api_http::request::WriteOptions;
use kube_api_kinds::apply::LiveObject;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::{field_mut, is_deleting, map_mut, meta, text};
use kube_api_schema::pointer::JsonLookupExt;
use serde_json::{Value, json};

use super::commit::AdmittedWrite;
use super::update::MAX_CONFLICT_ATTEMPTS;
use super::{Registry, ResourceRequestContext};

/// A scheduler's request to bind a pod to a node.
#[derive(Debug)]
pub(crate) struct PodBinding {
    /// The name of the target node.
    pub(crate) node: String,
    /// The pod UID precondition. Empty means none.
    pub(crate) uid: String,
    /// The resourceVersion precondition. Empty means none.
    pub(crate) resource_version: String,
    /// Labels to add to the pod.
    pub(crate) labels: BTreeMap<String, String>,
    /// Annotations to add to the pod.
    pub(crate) annotations: BTreeMap<String, String>,
}

impl Registry {
    /// Binds a pod to a node, unless it is already bound or is being deleted.
    pub(crate) async fn bind_pod(
        &self,
        subject: &ResourceRequestContext,
        binding: &PodBinding,
        options: &WriteOptions,
    ) -> Result<()> {
        let now = self.config.clock.rfc3339();
        for _ in 0..MAX_CONFLICT_ATTEMPTS {
            let stored = self.get(subject).await?;
            let LiveObject { object: mut pod, managed_fields: owners, .. } = stored.live(&subject.kind)?;
            if let Some(detail) = binding.conflict_reason(&subject.name, &pod) {
                let mut target = subject.target();
                "pods/binding".clone_into(&mut target.resource);
                return Err(Error::Conflict { target, detail });
            }
            binding.apply_to(&mut pod, &now);
            let decided = AdmittedWrite {
                stored: Some(&stored),
                old: None,
                new: pod,
                managed_fields: &owners,
                dry_run: options.dry_run,
            };
            if self.commit(subject, decided).await?.is_some() {
                return Ok(());
            }
        }
        Err(Error::modified(subject.target()))
    }
}

impl PodBinding {
    /// Returns the reason why the pod cannot be bound, if any.
    fn conflict_reason(&self, name: &str, pod: &Value) -> Option<String> {
        for (label, expected, key) in
            [("UID", &self.uid, "uid"), ("ResourceVersion", &self.resource_version, "resourceVersion")]
        {
            let actual = meta(pod, key);
            if !expected.is_empty() && expected != actual {
                return Some(format!(
                    "Precondition failed: {label} in precondition: {expected}, {label} in object meta: {actual}"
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

    fn apply_to(&self, pod: &mut Value, now: &str) {
        field_mut(pod, "spec").insert("nodeName".to_owned(), self.node.as_str().into());
        for (key, given) in [("labels", &self.labels), ("annotations", &self.annotations)] {
            if !given.is_empty() {
                let existing = map_mut(field_mut(pod, "metadata").entry(key).or_insert(Value::Null));
                existing.extend(given.iter().map(|(key, value)| (key.clone(), value.as_str().into())));
            }
        }
        // `nominatedNodeName` is obsolete once the pod is bound.
        let status = field_mut(pod, "status");
        status.remove("nominatedNodeName");
        set_pod_scheduled(status.entry("conditions").or_insert(Value::Null), now);
    }
}

/// Sets the `PodScheduled` condition to `True`.
fn set_pod_scheduled(conditions: &mut Value, now: &str) {
    let condition = json!({
        "type": "PodScheduled", "status": "True", "lastProbeTime": null, "lastTransitionTime": now,
    });
    match conditions {
        Value::Array(conditions) => match conditions.iter_mut().find(|c| c["type"] == "PodScheduled") {
            Some(existing) => *existing = condition,
            None => conditions.push(condition),
        },
        other => *other = json!([condition]),
    }
}
