//! Maintains the ControllerRevisions of a DaemonSet.

use super::plan::DaemonSetPlanner;
use crate::runner::{Action, Patch, Target, TypedResource};
use crate::workloads::fields::saturating_i32;
use crate::workloads::revisions::{self, REVISION_HASH_LABEL, pod_revision, revision_hash};
use k8s_openapi::api::apps::v1::ControllerRevision;
use serde_json::json;
use std::collections::BTreeSet;

impl DaemonSetPlanner<'_> {
    /// Returns the writes that record the current template, and that repair unlabelled and duplicate revisions.
    pub(super) fn revision_writes(&self) -> Vec<Action> {
        let mut actions = Vec::new();
        if let Some(write) = &self.revisions.write {
            actions.push(write.clone());
        }

        // Pods refer to a revision without the label by its name, so the name becomes the label's value.
        for revision in &self.view.revisions.owned {
            if lacks_hash_label(revision) {
                actions.push(set_hash_label(revision.as_ref(), revision.metadata.name.as_deref()));
            }
        }

        for revision in self.revisions.old() {
            if revision.data == self.revisions.newest().data {
                actions.extend(self.delete_duplicate(revision));
            }
        }
        actions
    }

    /// Deletes unused revisions. Unlike a StatefulSet's, the old revisions in use count towards the limit.
    pub(super) fn truncate_history(&self) -> Vec<Action> {
        let members = self.view.pods.members();
        let used_hashes: BTreeSet<_> = members.iter().map(|pod| pod_revision(pod)).collect();

        let in_use =
            self.revisions.old().filter(|revision| used_hashes.contains(&revision_hash(revision))).count();
        let limit =
            self.spec.revision_history_limit.map(|limit| limit.saturating_sub(saturating_i32(in_use)).max(0));
        self.revisions.truncate(limit, |revision| used_hashes.contains(&revision_hash(revision)))
    }

    /// Deletes an exact copy of the newest revision.
    fn delete_duplicate(&self, duplicate: &ControllerRevision) -> Vec<Action> {
        // Its pods are relabelled first, or they would look outdated once the revision is gone.
        let mut actions = Vec::new();
        for pod in self.view.pods.members() {
            if pod_revision(&pod) == revision_hash(duplicate) {
                actions.push(set_hash_label(pod.as_ref(), Some(self.revision_hash.as_str())));
            }
        }

        actions.push(revisions::delete(duplicate));
        actions
    }
}

fn lacks_hash_label(revision: &ControllerRevision) -> bool {
    revision.metadata.labels.as_ref().is_some_and(|labels| !labels.contains_key(REVISION_HASH_LABEL))
}

fn set_hash_label<K: TypedResource>(object: &K, hash: Option<&str>) -> Action {
    let body = json!({"metadata": {"labels": {REVISION_HASH_LABEL: hash}}});
    Patch { target: Target::of(object), subresource: None, body }.into()
}
