//! Manages the pods of each StatefulSet: one per ordinal, with a stable name, hostname and PVCs.
//!
//! Pods are created in ordinal order and deleted in reverse, each once its predecessors are available, unless
//! `podManagementPolicy` is `Parallel`. A rolling update replaces them from the highest ordinal down to the partition,
//! at most `maxUnavailable` at a time. A pod of an old revision that is already unavailable is replaced even when that
//! limit is reached.

mod claims;
mod events;
mod levels;
mod member;
mod plan;
mod rollout;
mod status;
#[cfg(test)]
mod tests;

use crate::claim::{self, BY_CONTROLLER, Claim};
use crate::metrics::Tally;
use crate::pods::Pod;
use crate::runner::{Change, Informer, Informers, Key, Plan, Reconcile, Wiring, controller_of};
use crate::{Result, revisions};
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{ControllerRevision, StatefulSet, StatefulSetSpec};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube_ctrl_informer::Field;
use std::collections::HashMap;
use std::sync::Arc;

/// The controller `statefulset-controller`.
#[derive(Debug)]
pub struct StatefulSetController {
    informers: Arc<Informers>,
    sets: Informer<StatefulSet>,
    pods: Informer<Pod>,
    revisions: Informer<ControllerRevision>,
    claims: Informer<PersistentVolumeClaim>,
}

/// The observed state of one StatefulSet.
#[derive(Debug)]
pub struct View {
    set: Arc<StatefulSet>,
    pods: Claim<Pod>,
    revisions: Claim<ControllerRevision>,
    /// The revision that already has the name that the next one would get.
    namesake: Option<Arc<ControllerRevision>>,
    /// The volume claims of its pods, by name.
    claims: HashMap<String, Arc<PersistentVolumeClaim>>,
}

impl StatefulSetController {
    /// Creates the controller from shared informers.
    pub fn new(informers: &Arc<Informers>) -> Self {
        let (pods, revisions): (Informer<Pod>, Informer<ControllerRevision>) =
            (informers.get(), informers.get());
        pods.index(BY_CONTROLLER, claim::controller_words);
        revisions.index(BY_CONTROLLER, claim::controller_words);
        let informers = informers.clone();
        Self { sets: informers.get(), claims: informers.get(), pods, revisions, informers }
    }

    /// The claims of every pod that there is or should be.
    fn claims(
        &self,
        set: &StatefulSet,
        spec: &StatefulSetSpec,
        pods: &Claim<Pod>,
    ) -> HashMap<String, Arc<PersistentVolumeClaim>> {
        let members = pods.members();
        let there = members.iter().filter_map(|pod| member::ordinal(set, pod));
        let ordinals: std::collections::BTreeSet<i32> =
            member::places(spec, members.len()).chain(there).collect();
        let namespace = set.metadata.namespace.as_deref().unwrap_or_default();
        let templates = spec.volume_claim_templates.iter().flatten();
        let names = templates
            .flat_map(|template| ordinals.iter().map(move |ordinal| claims::name(set, template, *ordinal)));
        names.filter_map(|name| Some((name.clone(), self.claims.get(&Key::new(namespace, name))?))).collect()
    }
}

/// The owners that a changed revision concerns. A new one that has its controller tells it nothing: the controller has made it itself.
pub(crate) fn owners_of_revision<O: claim::Owner>(
    owners: &Informer<O>,
    change: &Change<ControllerRevision>,
) -> Vec<Key> {
    let new = change.old.is_none()
        && change.new.as_ref().is_some_and(|revision| controller_of(revision.as_ref()).is_some());
    if new { Vec::new() } else { claim::owners_of(owners, change) }
}

impl Reconcile for StatefulSetController {
    type View = View;

    fn name(&self) -> &'static str {
        "statefulset-controller"
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<StatefulSet>();
        let sets = self.sets.clone();
        wiring.watch::<Pod>(move |change| claim::owners_of(&sets, change));
        let sets = self.sets.clone();
        wiring.watch::<ControllerRevision>(move |change| owners_of_revision(&sets, change));
    }

    async fn observe(&self, key: &Key) -> Result<Option<View>> {
        let Some(set) = self.sets.get(key) else { return Ok(None) };
        let Some(spec) = set.spec.given() else { return Ok(None) };
        let member = |pod: &Pod| member::ordinal(&set, pod).is_some();
        let pods = Claim::of(&self.informers, set.as_ref(), &self.pods, member).await?;
        let revisions = Claim::of(&self.informers, set.as_ref(), &self.revisions, |_| true).await?;
        let collisions = set.status.as_ref().and_then(|status| status.collision_count);
        let (name, _) = revisions::name(set.as_ref(), &spec.template, collisions);
        let namesake = self.revisions.get(&Key::new(&key.namespace, name));
        let claims = self.claims(&set, spec, &pods);
        Ok(Some(View { claims, pods, revisions, namesake, set: set.clone() }))
    }

    fn plan(&self, view: &View, now: Timestamp) -> Plan {
        plan::plan(view, now)
    }

    fn report(&self, view: &View, outcome: &Result<()>, now: Timestamp) -> Plan {
        status::report(view, outcome, now)
    }

    fn measure(&self) -> Vec<Tally> {
        self.sets.list().iter().flat_map(|set| levels::levels(set)).collect()
    }
}
