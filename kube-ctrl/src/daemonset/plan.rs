//! What to do for one DaemonSet.

use super::node::{Fit, Place};
use super::{View, pod};
use crate::claim;
use crate::pods::{self, Pod};
use crate::replicaset::{announce, delete};
use crate::revisions::{self, Revisions, VERSION};
use crate::runner::{Action, Note, Patch, Plan, Target};
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::DaemonSetSpec;
use k8s_openapi::api::core::v1::Node;
use kube_ctrl_informer::Field;
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// At most so many pods are made, and so many deleted, in one plan.
const BURST: usize = 250;

/// A set while its plan is being made.
#[derive(Debug)]
pub(super) struct Steps<'a> {
    pub(super) view: &'a View,
    pub(super) spec: &'a DaemonSetSpec,
    pub(super) revisions: Revisions,
    /// The label of pods of the newest version.
    pub(super) version: String,
    pub(super) now: Timestamp,
    /// Every node that there is, with what it is to the set.
    pub(super) nodes: BTreeMap<&'a str, Place>,
    /// The pods by their node, those first that are bound, then the oldest.
    pub(super) pods: BTreeMap<String, Vec<Arc<Pod>>>,
}

/// The pods to make, by their nodes, and those to delete.
#[derive(Debug, Default)]
pub(super) struct Moves {
    pub(super) make: Vec<String>,
    pub(super) delete: Vec<Arc<Pod>>,
    pub(super) notes: Vec<Action>,
    pub(super) again: Option<Duration>,
}

/// The next steps.
pub(super) fn plan(view: &View, now: Timestamp) -> Plan {
    let set = view.set.as_ref();
    let mut actions = view.pods.actions(set);
    actions.extend(view.revisions.actions(set));
    let Some(spec) = set.spec.given().filter(|_| set.metadata.deletion_timestamp.is_none()) else {
        return Plan::of(actions);
    };
    if !claim::says_something(&spec.selector) {
        let message = "This daemon set is selecting all pods. A non-empty selector is required.";
        return Plan::of(vec![Note::warning(set, "SelectingAll", message).into()]);
    }
    let steps = Steps::of(view, spec, now);
    actions.extend(steps.revisions.write.clone());
    actions.extend(steps.merge_doubles());
    let mut moves = steps.manage();
    if moves.make.is_empty() && moves.delete.is_empty() {
        let rolled = steps.roll();
        moves = Moves { make: rolled.make, delete: rolled.delete, ..moves };
    }
    let again = moves.again;
    actions.extend(steps.carry_out(moves));
    let of = |revision: &_| steps.has_pods(revisions::version_of(revision));
    actions.extend(steps.revisions.truncate(spec.revision_history_limit, of));
    let plan = Plan::of(actions);
    again.into_iter().fold(plan, Plan::again_after)
}

impl<'a> Steps<'a> {
    pub(super) fn of(view: &'a View, spec: &'a DaemonSetSpec, now: Timestamp) -> Self {
        let set = view.set.as_ref();
        let collisions = set.status.as_ref().and_then(|status| status.collision_count);
        let revisions = Revisions::of(set, &view.revisions, &spec.template, collisions, VERSION);
        let version = revisions::version_of(revisions.newest()).unwrap_or_default().to_owned();
        let fit = Fit::of(set);
        let name = |node: &'a Arc<Node>| Some((node.metadata.name.as_deref()?, fit.on(node)));
        let nodes = view.nodes.iter().filter_map(name).collect();
        let mut pods: BTreeMap<String, Vec<Arc<Pod>>> = BTreeMap::new();
        let mut members = view.pods.members();
        members.retain(|pod| !(pods::is_terminal(pod) && pods::is_terminating(pod)));
        members.sort_by_key(|pod| {
            let created = pod.metadata.creation_timestamp.as_ref().map(|time| time.0);
            (pods::node(pod).is_empty(), created, pod.metadata.name.clone())
        });
        for pod in members {
            if let Some(node) = pod::node(&pod) {
                pods.entry(node.to_owned()).or_default().push(pod.clone());
            }
        }
        Self { view, spec, revisions, version, now, nodes, pods }
    }

    pub(super) fn is_current(&self, pod: &Pod) -> bool {
        version(pod) == Some(&self.version)
    }

    pub(super) fn is_available(&self, pod: &Pod) -> bool {
        pods::is_available(pod, self.spec.min_ready_seconds.unwrap_or(0), self.now)
    }

    fn has_pods(&self, wanted: Option<&str>) -> bool {
        self.view.pods.members().iter().any(|pod| version(pod) == wanted)
    }

    /// Of several revisions with the same template one stays, and the others' pods become its own.
    fn merge_doubles(&self) -> Vec<Action> {
        let mut actions = Vec::new();
        for double in self.revisions.doubles() {
            let members = self.view.pods.members();
            let theirs = members.iter().filter(|pod| version(pod) == revisions::version_of(double));
            let body = json!({"metadata": {"labels": {VERSION: self.version}}});
            actions.extend(theirs.map(|pod| {
                let target = Target::of(pod.as_ref());
                Action::from(Patch { target, subresource: None, body: body.clone() })
            }));
            actions.push(revisions::delete(double));
        }
        actions
    }

    /// Gives every node the pod that it lacks, and takes away what is one too many.
    fn manage(&self) -> Moves {
        let mut moves = Moves::default();
        for (node, place) in &self.nodes {
            match (place, self.pods.get(*node)) {
                (Place::Wanted, None) => moves.make.push((*node).to_owned()),
                (_, None) => {}
                (Place::Unfit, Some(pods)) => {
                    moves.delete.extend(pods.iter().filter(|pod| !pods::is_terminating(pod)).cloned());
                }
                (place, Some(pods)) => self.manage_node(node, *place, pods, &mut moves),
            }
        }
        // Nobody will ever bind a pod to a node that is gone.
        let lost = self.pods.iter().filter(|(node, _)| !self.nodes.contains_key(node.as_str()));
        moves
            .delete
            .extend(lost.flat_map(|(_, pods)| pods).filter(|pod| pods::node(pod).is_empty()).cloned());
        moves.make.truncate(moves.make.len().saturating_sub(self.homeless()));
        moves
    }

    /// How many pods are for nobody knows which node, since somebody has changed them on their way. Without them in the count there would be more
    /// and more.
    fn homeless(&self) -> usize {
        let members = self.view.pods.members();
        members.iter().filter(|pod| pods::is_active(pod) && pod::node(pod).is_none()).count()
    }

    fn manage_node(&self, node: &str, place: Place, pods: &[Arc<Pod>], moves: &mut Moves) {
        let mut running = Vec::new();
        for pod in pods.iter().filter(|pod| !pods::is_terminating(pod)) {
            if !pods::is_terminal(pod) {
                running.push(pod.clone());
            } else if let Some(left) = self.patience(pod) {
                moves.again = Some(moves.again.map_or(left, |known| known.min(left)));
            } else {
                moves.notes.push(self.ended(pod, node));
                moves.delete.push(pod.clone());
            }
        }
        if self.max_surge(1) == 0 {
            moves.delete.extend(running.into_iter().skip(1));
        } else if running.is_empty() && place == Place::Wanted {
            moves.make.push(node.to_owned());
        } else if running.len() > 1 {
            moves.delete.extend(self.after_surge(running));
        }
    }

    fn patience(&self, pod: &Pod) -> Option<Duration> {
        let left = self.view.patience.get(pod.metadata.uid.as_deref()?)?;
        Some(*left).filter(|left| !left.is_zero())
    }

    fn ended(&self, pod: &Pod, node: &str) -> Action {
        let meta = &pod.metadata;
        let name = [&meta.namespace, &meta.name].map(|part| part.as_deref().unwrap_or_default()).join("/");
        let set = self.view.set.as_ref();
        if pods::phase(pod) == "Failed" {
            let message = format!("Found failed daemon pod {name} on node {node}, will try to kill it");
            return Note::warning(set, "FailedDaemonPod", message).into();
        }
        let message = format!("Found succeeded daemon pod {name} on node {node}, will try to delete it");
        Note::normal(set, "SucceededDaemonPod", message).into()
    }

    fn carry_out(&self, moves: Moves) -> Vec<Action> {
        let set = self.view.set.as_ref();
        let mut actions = moves.notes;
        let doomed: Vec<Action> = moves.delete.iter().take(BURST).map(|pod| delete(set, pod)).collect();
        if !doomed.is_empty() {
            actions.push(Action::Together(doomed));
        }
        let make = |node: &String| {
            Action::Create(pod::make(set, &self.version, node).into(), Some(Box::new(announce(set))))
        };
        let made: Vec<Action> = moves.make.iter().take(BURST).map(make).collect();
        if !made.is_empty() {
            actions.push(Action::SlowStart(made));
        }
        actions
    }
}

fn version(pod: &Pod) -> Option<&str> {
    pod.metadata.labels.as_ref()?.get(VERSION).map(String::as_str)
}
