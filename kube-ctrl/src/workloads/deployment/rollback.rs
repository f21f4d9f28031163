//! Rolls a Deployment back to an earlier revision on the deprecated `rollback.to` annotation, which clients
//! older than `kubectl rollout undo` set.

use super::history::{ROLLBACK_TO, is_copied_annotation, revision};
use super::template::has_template;
use crate::objects::metadata::annotation;
use crate::runner::{Action, EventToRecord};
use crate::workloads::pod_template::HASH_LABEL;
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet};
use kube_ctrl_informer::Field;
use std::sync::Arc;

/// The value of the annotation that stands for the revision before the current one.
const PREVIOUS_REVISION: i64 = 0;

/// Plans the rollback that the annotation requests, if any. The annotation is removed whatever the outcome.
pub(super) fn plan_rollback(deployment: &Deployment, sets: &[Arc<ReplicaSet>]) -> Option<Vec<Action>> {
    // A value that is not a number requests nothing.
    let to_revision: i64 = annotation(&deployment.metadata, ROLLBACK_TO)?.parse().ok()?;
    let template = &deployment.spec.given()?.template;
    let name = deployment.metadata.name.as_deref().unwrap_or_default();

    let target = if to_revision == PREVIOUS_REVISION {
        sets.iter().filter(|set| !has_template(set, template)).max_by_key(|set| revision(set))
    } else {
        sets.iter().find(|set| revision(set) == to_revision)
    };

    let mut updated = deployment.clone();
    updated.metadata.annotations.get_or_insert_default().remove(ROLLBACK_TO);

    let event = match target {
        None => revision_not_found_event(deployment, to_revision),
        Some(set) if has_template(set, template) => {
            let message =
                format!("The rollback revision contains the same template as current deployment {name:?}");
            EventToRecord::warning(deployment, "DeploymentRollbackTemplateUnchanged", message)
        }
        Some(set) => {
            // Restoring the template is enough: it starts an ordinary rollout to this ReplicaSet.
            restore(&mut updated, set);
            let message = format!("Rolled back deployment {name:?} to revision {}", revision(set));
            EventToRecord::normal(deployment, "DeploymentRollback", message)
        }
    };
    Some(vec![Action::Update(updated.into()), event.into()])
}

fn revision_not_found_event(deployment: &Deployment, to_revision: i64) -> EventToRecord {
    let message = if to_revision == PREVIOUS_REVISION {
        "Unable to find last revision."
    } else {
        "Unable to find the revision to rollback to."
    };
    EventToRecord::warning(deployment, "DeploymentRollbackRevisionNotFound", message)
}

/// Restores a Deployment's pod template and annotations from a ReplicaSet.
fn restore(deployment: &mut Deployment, set: &ReplicaSet) {
    let mut template = set.spec.given().and_then(|spec| spec.template.clone()).unwrap_or_default();
    if let Some(labels) = template.metadata.as_mut().and_then(|metadata| metadata.labels.as_mut()) {
        labels.remove(HASH_LABEL);
    }
    deployment.spec.given_mut().template = template;

    let annotations = deployment.metadata.annotations.get_or_insert_default();
    annotations.retain(|name, _| !is_copied_annotation(name));
    for (name, value) in set.metadata.annotations.iter().flatten() {
        if is_copied_annotation(name) {
            annotations.insert(name.clone(), value.clone());
        }
    }
}
