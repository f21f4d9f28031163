//! Binds pods to nodes, which is the most frequent write in a busy cluster.
//!
//! Binding is the only update that skips revalidating the stored object. It only writes the validated strings
//! of a [`PodBinding`] into a pod that was validated when it was stored.

use std::collections::BTreeMap;

use kube_api_http::request::WriteOptions;
use kube_api_kinds::apply::LiveObject;
use kube_api_schema::error::{Error, Result, Target};
use kube_api_schema::object::{field_mut, is_deleting, list, map_mut, meta, text};
use serde_json::{Value, json};

use super::commit::AdmittedWrite;
use super::update::MAX_CONFLICT_ATTEMPTS;
use super::{Registry, ResourceRequestContext};

/// A scheduler's request to bind a pod to a node.
#[derive(Debug)]
pub(crate) struct PodBinding {
    /// The name of the target node.
    pub(crate) node: String,
    /// The UID that the pod must have.
    pub(crate) uid: Option<String>,
    /// The resourceVersion that the pod must have.
    pub(crate) resource_version: Option<String>,
    /// Labels to add to the pod.
    pub(crate) labels: BTreeMap<String, String>,
    /// Annotations to add to the pod.
    pub(crate) annotations: BTreeMap<String, String>,
}

/// The reason why a pod cannot be bound, in upstream's words.
#[derive(Debug, thiserror::Error)]
enum BindingConflict<'a> {
    #[error("Precondition failed: {field} in precondition: {expected}, {field} in object meta: {actual}")]
    Precondition { field: &'static str, expected: &'a str, actual: &'a str },
    #[error("pod {name} is being deleted, cannot be assigned to a host")]
    Deleting { name: &'a str },
    #[error("pod {name} is already assigned to node {node:?}")]
    AlreadyAssigned { name: &'a str, node: &'a str },
    #[error("pod {name} has non-empty .spec.schedulingGates")]
    SchedulingGated { name: &'a str },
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
            let LiveObject { object: mut pod, managed_fields, .. } = stored.live(&subject.kind)?;
            if let Err(conflict) = binding.check(&subject.name, &pod) {
                let target = Target { resource: "pods/binding".to_owned(), ..subject.target() };
                return Err(Error::Conflict { target, detail: conflict.to_string() });
            }

            binding.apply_to(&mut pod, &now);
            let write = AdmittedWrite {
                stored: Some(&stored),
                // A binding changes no quota usage, so the pod need not be copied for a comparison.
                old: None,
                new: pod,
                managed_fields: &managed_fields,
                dry_run: options.dry_run,
            };
            let written = self.commit(subject, write).await?;
            if written.is_some() {
                return Ok(());
            }
        }
        Err(Error::modified(subject.target()))
    }
}

impl PodBinding {
    /// Checks that the pod meets the preconditions and can be bound.
    fn check<'a>(&'a self, name: &'a str, pod: &'a Value) -> Result<(), BindingConflict<'a>> {
        if let Some(uid) = &self.uid {
            check_precondition("UID", uid, meta(pod, "uid"))?;
        }
        if let Some(version) = &self.resource_version {
            check_precondition("ResourceVersion", version, meta(pod, "resourceVersion"))?;
        }

        if is_deleting(pod) {
            return Err(BindingConflict::Deleting { name });
        }
        let node = text(pod, "/spec/nodeName");
        if !node.is_empty() {
            return Err(BindingConflict::AlreadyAssigned { name, node });
        }
        if !list(pod, "/spec/schedulingGates").is_empty() {
            return Err(BindingConflict::SchedulingGated { name });
        }
        Ok(())
    }

    fn apply_to(&self, pod: &mut Value, now: &str) {
        field_mut(pod, "spec").insert("nodeName".to_owned(), self.node.as_str().into());
        extend_metadata_map(pod, "labels", &self.labels);
        extend_metadata_map(pod, "annotations", &self.annotations);

        // `nominatedNodeName` is obsolete once the pod is bound.
        let status = field_mut(pod, "status");
        status.remove("nominatedNodeName");
        set_pod_scheduled(status.entry("conditions").or_insert(Value::Null), now);
    }
}

fn check_precondition<'a>(
    field: &'static str,
    expected: &'a str,
    actual: &'a str,
) -> Result<(), BindingConflict<'a>> {
    if expected != actual {
        return Err(BindingConflict::Precondition { field, expected, actual });
    }
    Ok(())
}

/// Adds entries to the pod's `labels` or `annotations`.
fn extend_metadata_map(pod: &mut Value, field: &str, entries: &BTreeMap<String, String>) {
    // Nothing prunes the pod afterwards, so an empty map must not be created.
    if entries.is_empty() {
        return;
    }
    let existing = map_mut(field_mut(pod, "metadata").entry(field).or_insert(Value::Null));
    existing.extend(entries.iter().map(|(key, value)| (key.clone(), value.as_str().into())));
}

/// Sets the `PodScheduled` condition to `True`.
fn set_pod_scheduled(conditions: &mut Value, now: &str) {
    let scheduled = json!({
        "type": "PodScheduled",
        "status": "True",
        "lastProbeTime": null,
        "lastTransitionTime": now,
    });
    let Value::Array(conditions) = conditions else {
        *conditions = json!([scheduled]);
        return;
    };
    match conditions.iter_mut().find(|condition| condition["type"] == "PodScheduled") {
        Some(existing) => *existing = scheduled,
        None => conditions.push(scheduled),
    }
}
