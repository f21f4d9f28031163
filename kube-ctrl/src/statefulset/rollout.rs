//! Which version a pod is to be of, and which pod is replaced next.

use super::plan::Steps;
use super::{View, member, status};
use crate::pods::{self, Pod};
use crate::portion::portion;
use crate::revisions::{Revisions, template_of};
use crate::runner::Action;
use k8s_openapi::api::apps::v1::{RollingUpdateStatefulSetStrategy, StatefulSetSpec};
use k8s_openapi::api::core::v1::PodTemplateSpec;

const HASH: &str = "controller.kubernetes.io/hash";

/// The versions of a set's template.
#[derive(Debug)]
pub(super) struct Versions<'a> {
    pub(super) revisions: Revisions,
    /// The name of the one that pods are replaced from.
    pub(super) current: String,
    /// The name of the one that they are replaced with.
    pub(super) update: String,
    strategy: Option<&'a RollingUpdateStatefulSetStrategy>,
    is_rolling: bool,
}

/// How many of so many pods may be missing.
pub(super) fn max_unavailable(strategy: Option<&RollingUpdateStatefulSetStrategy>, replicas: usize) -> usize {
    let wanted = strategy.and_then(|strategy| strategy.max_unavailable.as_ref());
    let most = wanted.map_or(1, |wanted| portion(wanted, status::size(replicas), false));
    usize::try_from(most).unwrap_or(1).max(1)
}

impl<'a> Versions<'a> {
    pub(super) fn of(view: &View, spec: &'a StatefulSetSpec) -> Self {
        let known = view.set.status.as_ref();
        let collisions = known.and_then(|status| status.collision_count);
        let revisions = Revisions::of(view.set.as_ref(), &view.revisions, &spec.template, collisions, HASH);
        let update = revisions.newest().metadata.name.clone().unwrap_or_default();
        let current = known.and_then(|status| status.current_revision.clone());
        let current =
            current.filter(|name| revisions.named(name).is_some()).unwrap_or_else(|| update.clone());
        let strategy = spec.update_strategy.as_ref();
        let is_rolling = strategy.and_then(|strategy| strategy.type_.as_deref()) != Some("OnDelete");
        let strategy = strategy.and_then(|strategy| strategy.rolling_update.as_ref());
        Self { revisions, current, update, strategy, is_rolling }
    }

    fn partition(&self) -> i32 {
        self.strategy.and_then(|strategy| strategy.partition).unwrap_or(0)
    }

    /// The version and the template of a pod that is missing: below the partition the current one.
    pub(super) fn for_new(
        &self,
        view: &View,
        spec: &StatefulSetSpec,
        ordinal: i32,
    ) -> (String, PodTemplateSpec) {
        let status = view.set.status.as_ref();
        let kept = match self.strategy {
            Some(_) => self.partition(),
            None if self.is_rolling => status.and_then(|status| status.current_replicas).unwrap_or(0),
            None => 0,
        };
        let current = self.revisions.named(&self.current).and_then(|revision| template_of(revision));
        match current {
            Some(template) if ordinal < member::range(spec).start.saturating_add(kept) => {
                (self.current.clone(), template)
            }
            _ => (self.update.clone(), spec.template.clone()),
        }
    }

    /// Deletes old versions that no pod is of.
    pub(super) fn truncate(&self, view: &View, spec: &StatefulSetSpec) -> Vec<Action> {
        let members = view.pods.members();
        self.revisions.truncate(spec.revision_history_limit, |revision| {
            let name = revision.metadata.name.as_deref();
            name == Some(&self.current) || members.iter().any(|pod| member::version(pod) == name)
        })
    }
}

impl Steps<'_> {
    /// Replaces pods of other versions, the highest ordinals first.
    pub(super) fn roll(&self) -> Vec<Action> {
        if !self.versions.is_rolling {
            return Vec::new();
        }
        let outdated = |pod: &Pod| member::version(pod) != Some(&self.versions.update);
        let is_missing = |pod: Option<&Pod>| pod.is_none_or(|pod| !self.is_available(pod));
        let is_moving = |pod: Option<&Pod>| {
            is_missing(pod) && pod.is_none_or(|pod| pods::is_terminating(pod) || !outdated(pod))
        };
        let count = |which: &dyn Fn(Option<&Pod>) -> bool| {
            self.places.iter().filter(|(_, pod)| which(pod.as_deref())).count()
        };
        let most = max_unavailable(self.versions.strategy, self.places.len());
        let (mut missing, mut budget) = (count(&is_missing), most.saturating_sub(count(&is_moving)));
        let mut actions = Vec::new();
        let partition = usize::try_from(self.versions.partition()).unwrap_or(0);
        let candidates = self.places.iter().skip(partition).rev().filter_map(|(_, pod)| pod.as_deref());
        for pod in candidates.filter(|pod| outdated(pod) && !pods::is_terminating(pod)) {
            let available = self.is_available(pod);
            if budget == 0 || (available && missing >= most) {
                continue;
            }
            actions.extend(self.delete(pod));
            budget -= 1;
            missing += usize::from(available);
        }
        actions
    }
}
