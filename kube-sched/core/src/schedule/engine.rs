//! The scheduling cycle from PreFilter to Permit, with the state that it changes.
//!
//! For each pod, a caller looks up its profile with [`Engine::profile_index`], chooses a node with
//! [`Engine::decide`], claims it with [`Engine::reserve`], and hands the decision back to [`Engine::recycle`].

use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;

use super::plugin_forker::PluginForker;
use super::{Decision, EquivalenceCache, FailedAt, Outcome};
use crate::framework::{Binding, Code, NodeStatus, Observer, PermitDecision, Profile, Status};
use crate::pod::PodInfo;
use crate::snapshot::{DevicePlan, PodVolumeBindings, Snapshot};

/// Runs scheduling cycles for both the driver and a simulation. They differ in what follows a cycle: the driver
/// binds and evicts through an API server, and a simulation in the snapshot.
#[derive(Debug)]
pub struct Engine {
    pub snapshot: Snapshot,
    pub profiles: Vec<ProfileWithCache>,
    pub rng: Rng,
    /// A plugin that may have state, and is shared with the engine that this one was cloned from.
    pub(crate) shared_plugin: Option<&'static str>,
}

/// A profile and the results cached from its last scheduling cycle, since identical pods tend to arrive together.
#[derive(Debug)]
pub struct ProfileWithCache {
    pub profile: Arc<Profile>,
    pub cache: EquivalenceCache,
}

/// The Permit plugins that delay a pod, each with its timeout.
pub type PermitTimeouts = Vec<(&'static str, Duration)>;

/// The progress of [`Engine::reserve`]. A status code of `None` is success.
#[derive(Debug)]
pub enum ReserveEvent<'a> {
    /// The Reserve plugins have run.
    Reserved(Option<Code>),
    /// A Permit plugin allows another pod that waits for it.
    Allowed { pod: &'a str, plugin: &'static str },
    /// The Permit plugins have run. `waits` tells whether any of them delays the pod.
    Permitted { verdict: Option<Code>, waits: bool },
}

/// A rejection or error of a Reserve or Permit plugin.
struct PluginFailure {
    stage: FailedAt,
    plugin: &'static str,
    status: Status,
}

impl Engine {
    pub fn new(snapshot: Snapshot, profiles: &[Profile], rng: Rng) -> Self {
        let profiles = profiles.iter().cloned().map(Arc::new).map(ProfileWithCache::new).collect();
        Self { snapshot, profiles, rng, shared_plugin: None }
    }

    /// Returns the index of the profile for the pod's `schedulerName`, which the other methods take.
    pub fn profile_index(&self, pod: &PodInfo) -> Option<usize> {
        self.profiles.iter().position(|state| state.profile.scheduler_name == pod.scheduler_name())
    }

    /// Runs the PreEnqueue plugins for a caller without a queue, and returns the decision if the pod is gated.
    pub(crate) fn gate(&self, index: usize, pod: &PodInfo) -> Option<Decision> {
        super::cycle::run_pre_enqueue(&self.snapshot, pod, &self.profiles[index].profile)
    }

    /// Chooses a node or preemption victims. The observer is not generic, so that the loops over nodes are compiled
    /// in this crate, where the snapshot's accessors are inlined.
    pub fn decide(&mut self, index: usize, pod: &PodInfo, observer: &mut dyn Observer) -> Decision {
        let ProfileWithCache { profile, cache } = &mut self.profiles[index];
        cache.schedule_dequeued(&self.snapshot, pod, profile, &mut self.rng, observer)
    }

    /// Returns the decision for a cycle that panicked, and drops the results that it may have left half updated.
    pub fn recover_from_panic(&mut self, index: usize, message: &str) -> Decision {
        self.profiles[index].cache = EquivalenceCache::default();

        let status = Status::error(format!("the scheduling cycle panicked: {message}"));
        let outcome = Outcome::Failed { stage: FailedAt::Filter, plugin: "unknown", status };
        Decision { outcome, ..Decision::new(self.snapshot.node_count()) }
    }

    /// Runs Reserve and Permit on the chosen node, and returns it for the caller to assign the pod.
    ///
    /// Returns `None` if the decision has no node, or if a plugin refuses. Nothing stays reserved then, and `decision`
    /// gets the cause.
    pub fn reserve(
        &mut self,
        index: usize,
        pod: &PodInfo,
        decision: &mut Decision,
        report: &mut dyn FnMut(ReserveEvent<'_>),
    ) -> Option<(Arc<str>, PermitTimeouts)> {
        let node = Arc::clone(decision.node()?);
        let profile = &self.profiles[index].profile;
        let binding = Binding { pod, node: &node, volumes: None, devices: None };

        match reserve_and_permit(&mut self.snapshot, profile, &binding, report) {
            Ok(timeouts) => Some((node, timeouts)),
            Err(failure) => {
                self.unreserve(&Arc::clone(profile), &binding);
                self.record_failure(decision, &node, failure);
                None
            }
        }
    }

    /// Rolls back every Reserve plugin of the profile, including those that never reserved anything for the pod.
    pub fn unreserve(&mut self, profile: &Profile, binding: &Binding<'_>) {
        for enabled in &profile.plugins {
            if let Some(reserve) = enabled.plugin.as_reserve() {
                reserve.unreserve(&mut self.snapshot, binding);
            }
        }
    }

    /// Returns the volume bindings that Reserve has planned for a pod.
    pub fn volume_plan(&self, pod: &str) -> Option<Arc<PodVolumeBindings>> {
        self.snapshot.storage().plan(pod).cloned()
    }

    /// Returns the device allocations that Reserve has planned for a pod.
    pub fn device_plan(&self, pod: &str) -> Option<Arc<DevicePlan>> {
        self.snapshot.devices().plan(pod).cloned()
    }

    /// Forgets the volume bindings and device allocations that were planned for a pod, once they are written.
    pub fn drop_plans(&mut self, pod: &str) {
        // Mutable access copies state that is shared, so it is taken only for a pod that has a plan.
        if self.snapshot.storage().plan(pod).is_some() {
            self.snapshot.storage_mut().drop_plan(pod);
        }
        if self.snapshot.devices().plan(pod).is_some() {
            self.snapshot.devices_mut().drop_plan(pod);
        }
    }

    /// Keeps the allocations of a finished cycle's decision for the next cycle.
    pub fn recycle(&mut self, index: usize, decision: Decision) {
        self.profiles[index].cache.recycle(decision);
    }

    fn record_failure(&self, decision: &mut Decision, node: &str, failure: PluginFailure) {
        let PluginFailure { stage, plugin, status } = failure;
        if !status.is_rejection() {
            decision.outcome = Outcome::Failed { stage, plugin, status };
            return;
        }

        // Only the chosen node was tried, so the message reads "0/1 nodes are available".
        let node = self.snapshot.node(node).map_or_default(|view| view.id());
        decision.outcome = Outcome::Unschedulable;
        decision.total_nodes = 1;
        decision.refused = vec![NodeStatus { node, plugin, status }];
    }
}

impl ProfileWithCache {
    fn new(profile: Arc<Profile>) -> Self {
        Self { profile, cache: EquivalenceCache::default() }
    }

    /// Prepares the cache for a caller that runs the phases of a cycle separately.
    pub fn prepare(&mut self, snapshot: &Snapshot, pod: &PodInfo) {
        self.cache.prepare(snapshot, pod, &self.profile);
    }
}

impl Clone for Engine {
    /// Forks the snapshot and the plugins. The caches start empty, which gives the same decisions.
    fn clone(&self) -> Self {
        let mut forker = PluginForker::default();
        let mut profiles = Vec::with_capacity(self.profiles.len());
        for state in &self.profiles {
            profiles.push(ProfileWithCache::new(forker.fork_profile(&state.profile)));
        }

        Self {
            profiles,
            snapshot: self.snapshot.fork(),
            rng: self.rng.clone(),
            shared_plugin: self.shared_plugin.or(forker.shared_plugin),
        }
    }
}

fn reserve_and_permit(
    snapshot: &mut Snapshot,
    profile: &Profile,
    binding: &Binding<'_>,
    report: &mut dyn FnMut(ReserveEvent<'_>),
) -> Result<PermitTimeouts, PluginFailure> {
    if let Err(failure) = run_reserve_plugins(snapshot, profile, binding) {
        report(ReserveEvent::Reserved(Some(failure.status.code)));
        return Err(failure);
    }
    report(ReserveEvent::Reserved(None));

    let result = run_permit_plugins(snapshot, profile, binding, report);
    let event = match &result {
        Ok(timeouts) => ReserveEvent::Permitted { verdict: None, waits: !timeouts.is_empty() },
        Err(failure) => ReserveEvent::Permitted { verdict: Some(failure.status.code), waits: false },
    };
    report(event);
    result
}

fn run_reserve_plugins(
    snapshot: &mut Snapshot,
    profile: &Profile,
    binding: &Binding<'_>,
) -> Result<(), PluginFailure> {
    for enabled in &profile.plugins {
        let Some(reserve) = enabled.plugin.as_reserve() else { continue };
        if let Err(status) = reserve.reserve(snapshot, binding) {
            return Err(PluginFailure { stage: FailedAt::Reserve, plugin: enabled.plugin.name(), status });
        }
    }
    Ok(())
}

fn run_permit_plugins(
    snapshot: &Snapshot,
    profile: &Profile,
    binding: &Binding<'_>,
    report: &mut dyn FnMut(ReserveEvent<'_>),
) -> Result<PermitTimeouts, PluginFailure> {
    let mut timeouts = PermitTimeouts::new();

    for enabled in &profile.plugins {
        let Some(permit) = enabled.plugin.as_permit() else { continue };
        let plugin = enabled.plugin.name();

        match permit.permit(snapshot, binding) {
            Ok(PermitDecision::Allow) => {}
            Ok(PermitDecision::AllowTogether(others)) => {
                for pod in &others {
                    report(ReserveEvent::Allowed { pod, plugin });
                }
            }
            Ok(PermitDecision::Wait(timeout)) => timeouts.push((plugin, timeout)),
            Err(status) => return Err(PluginFailure { stage: FailedAt::Permit, plugin, status }),
        }
    }
    Ok(timeouts)
}
