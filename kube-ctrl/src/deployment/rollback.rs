//! Going back to an earlier revision by an annotation, as clients from before `kubectl rollout undo` ask for it.

use super::history::{NOT_COPIED, ROLLBACK_TO, revision};
use super::template::{HASH_LABEL, is_made_from};
use crate::runner::{Action, Note};
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet};
use kube_ctrl_informer::Field;
use std::sync::Arc;

const NOT_FOUND: &str = "DeploymentRollbackRevisionNotFound";

/// The steps if the deployment asks for a revision; 0 is the one before the newest. It asks once, whatever comes of it.
pub(super) fn steps(deployment: &Deployment, sets: &[Arc<ReplicaSet>]) -> Option<Vec<Action>> {
    let asked: i64 = deployment.metadata.annotations.as_ref()?.get(ROLLBACK_TO)?.parse().ok()?;
    let template = &deployment.spec.given()?.template;
    let (name, mut after) = (deployment.metadata.name.as_deref().unwrap_or_default(), deployment.clone());
    let earlier = || sets.iter().filter(|set| !is_made_from(set, template)).max_by_key(|set| revision(set));
    let note = match if asked == 0 { earlier() } else { sets.iter().find(|set| revision(set) == asked) } {
        None if asked == 0 => Note::warning(deployment, NOT_FOUND, "Unable to find last revision."),
        None => Note::warning(deployment, NOT_FOUND, "Unable to find the revision to rollback to."),
        Some(set) if is_made_from(set, template) => {
            let message =
                format!("The rollback revision contains the same template as current deployment {name:?}");
            Note::warning(deployment, "DeploymentRollbackTemplateUnchanged", message)
        }
        Some(set) => {
            restore(&mut after, set);
            let message = format!("Rolled back deployment {name:?} to revision {}", revision(set));
            Note::normal(deployment, "DeploymentRollback", message)
        }
    };
    after.metadata.annotations.as_mut()?.remove(ROLLBACK_TO);
    Some(vec![Action::Update(after.into()), note.into()])
}

/// Gives a deployment the template and the annotations that a set was made from.
fn restore(deployment: &mut Deployment, set: &ReplicaSet) {
    let mut template = set.spec.given().and_then(|spec| spec.template.clone()).unwrap_or_default();
    if let Some(labels) = template.metadata.as_mut().and_then(|metadata| metadata.labels.as_mut()) {
        labels.remove(HASH_LABEL);
    }
    deployment.spec.given_mut().template = template;
    let is_own = |name: &String| NOT_COPIED.contains(&name.as_str());
    let annotations = deployment.metadata.annotations.get_or_insert_default();
    annotations.retain(|name, _| is_own(name));
    annotations
        .extend(set.metadata.annotations.clone().into_iter().flatten().filter(|(name, _)| !is_own(name)));
}
