//! Rolls a Deployment back to an earlier revision on the deprecated `rollback.to` annotation, which clients
//! older than `kubectl rollout undo` set.

use super::history::{ANNOTATIONS_TO_SKIP, ROLLBACK_TO, revision};
use super::template::has_template;
use crate::runner::{Action, EventToRecord};
use crate::workloads::pod_template::HASH_LABEL;
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet};
use kube_ctrl_informer::Field;
use std::sync::Arc;

const REVISION_NOT_FOUND: &str = "DeploymentRollbackRevisionNotFound";

/// Plans the rollback that the annotation requests, if any. Revision 0 means the previous revision. The
/// annotation is removed whatever the outcome.
pub(super) fn plan_rollback(deployment: &Deployment, sets: &[Arc<ReplicaSet>]) -> Option<Vec<Action>> {
    let to_revision: i64 = deployment.metadata.annotations.as_ref()?.get(ROLLBACK_TO)?.parse().ok()?;
    let template = &deployment.spec.given()?.template;
    let name = deployment.metadata.name.as_deref().unwrap_or_default();
    let mut updated = deployment.clone();
    let previous = || sets.iter().filter(|set| !has_template(set, template)).max_by_key(|set| revision(set));
    let event = match if to_revision == 0 {
        previous()
    } else {
        sets.iter().find(|set| revision(set) == to_revision)
    } {
        None if to_revision == 0 => {
            EventToRecord::warning(deployment, REVISION_NOT_FOUND, "Unable to find last revision.")
        }
        None => EventToRecord::warning(
            deployment,
            REVISION_NOT_FOUND,
            "Unable to find the revision to rollback to.",
        ),
        Some(set) if has_template(set, template) => {
            let message =
                format!("The rollback revision contains the same template as current deployment {name:?}");
            EventToRecord::warning(deployment, "DeploymentRollbackTemplateUnchanged", message)
        }
        Some(set) => {
            restore(&mut updated, set);
            let message = format!("Rolled back deployment {name:?} to revision {}", revision(set));
            EventToRecord::normal(deployment, "DeploymentRollback", message)
        }
    };
    updated.metadata.annotations.as_mut()?.remove(ROLLBACK_TO);
    Some(vec![Action::Update(updated.into()), event.into()])
}

/// Restores a Deployment's pod template and annotations from a ReplicaSet.
fn restore(deployment: &mut Deployment, set: &ReplicaSet) {
    let mut template = set.spec.given().and_then(|spec| spec.template.clone()).unwrap_or_default();
    if let Some(labels) = template.metadata.as_mut().and_then(|metadata| metadata.labels.as_mut()) {
        labels.remove(HASH_LABEL);
    }
    deployment.spec.given_mut().template = template;
    let is_skipped = |name: &String| ANNOTATIONS_TO_SKIP.contains(&name.as_str());
    let annotations = deployment.metadata.annotations.get_or_insert_default();
    annotations.retain(|name, _| is_skipped(name));
    annotations
        .extend(set.metadata.annotations.clone().into_iter().flatten().filter(|(name, _)| !is_skipped(name)));
}
