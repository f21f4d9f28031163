//! Scales the target of each HorizontalPodAutoscaler (HPA) according to its metrics.
//!
//! Metrics come from the aggregated APIs `metrics.k8s.io`, `custom.metrics.k8s.io` and `external.metrics.k8s.io`, every
//! 15 seconds. Recent recommendations are kept in memory, as upstream does, so a restarted controller does not scale
//! down for five minutes. [`AutoscalingConfig`] sets these periods.
//!
//! With `minReplicas: 0` a target is scaled to zero and back, and the condition `ScaledToZero` says so meanwhile. A target that
//! somebody else has scaled to zero stays there.

mod config;
mod count;
mod limits;
mod metrics;
mod missing;
mod plan;
mod proposal;
mod quantity;
mod replicas;
mod selector;
#[cfg(test)]
mod tests;

pub use config::AutoscalingConfig;

use crate::metrics::Tally;
use crate::pods::Pod;
use crate::runner::{Change, Informer, Informers, Key, Look, Plan, Reconcile, Wiring};
use crate::scales::{NoScale, Scales};
use crate::{Clock, Config, Error, Result};
use jiff::Timestamp;
use k8s_openapi::api::autoscaling::v2::{HorizontalPodAutoscaler, HorizontalPodAutoscalerSpec};
use kube::api::ApiResource;
use kube::core::{Selector, SelectorExt};
use kube_ctrl_informer::Field;
use limits::Memory;
use parking_lot::Mutex;
use proposal::{Proposed, Refusal};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The controller `horizontal-pod-autoscaler-controller`.
#[doc(alias = "HPA")]
#[derive(Debug)]
pub struct HorizontalPodAutoscalerController {
    informers: Arc<Informers>,
    scalers: Informer<HorizontalPodAutoscaler>,
    pods: Informer<Pod>,
    scales: Scales,
    clock: Clock,
    config: AutoscalingConfig,
    /// What is remembered of each autoscaler that there is.
    known: Mutex<HashMap<Key, Known>>,
}

#[derive(Debug, Default)]
struct Known {
    memory: Memory,
    selector: Option<Selector>,
}

/// The observed state of one autoscaler.
#[derive(Debug)]
pub struct View {
    scaler: Arc<HorizontalPodAutoscaler>,
    /// What is scaled, or why nobody can tell.
    target: Result<Target, String>,
    /// What each metric asks for; none if none had to be asked.
    proposals: Vec<Proposed>,
    /// How long each metric took.
    took: Vec<Duration>,
    memory: Memory,
    config: AutoscalingConfig,
}

/// What an autoscaler scales.
#[derive(Clone, Debug)]
struct Target {
    resource: ApiResource,
    uid: String,
    /// The pods that it wants, and those that it has.
    wanted: i32,
    actual: i32,
    selector: String,
}

/// The least and the greatest size.
fn range(spec: &HorizontalPodAutoscalerSpec) -> (i32, i32) {
    (spec.min_replicas.unwrap_or(1), spec.max_replicas)
}

/// Whether somebody else has scaled the target to zero.
fn is_paused(scaler: &HorizontalPodAutoscaler, target: &Target) -> bool {
    let Some(status) = &scaler.status else { return target.wanted == 0 };
    let of = |type_: &str| {
        status.conditions.iter().flatten().find(|c| c.type_ == type_).map(|c| c.status == "True")
    };
    // Controllers before Kubernetes 1.36 scale to zero without that condition.
    let is_own =
        of(plan::SCALED_TO_ZERO).unwrap_or(status.desired_replicas == 0 && of("ScalingActive") == Some(true));
    target.wanted == 0 && !is_own
}

impl HorizontalPodAutoscalerController {
    /// Creates the controller from shared informers.
    pub fn new(informers: &Arc<Informers>, config: &Config) -> Self {
        Self {
            informers: informers.clone(),
            scalers: informers.get(),
            pods: informers.get(),
            scales: Scales::new(informers),
            clock: config.clock,
            config: config.autoscaling,
            known: Mutex::default(),
        }
    }

    async fn target(&self, namespace: &str, spec: &HorizontalPodAutoscalerSpec) -> Result<Target, String> {
        let wanted = &spec.scale_target_ref;
        let kind = (wanted.api_version.as_deref().unwrap_or_default(), wanted.kind.as_str());
        let (kind, scale) = self.scales.get(namespace, kind, &wanted.name).await.map_err(NoScale::message)?;
        let status = scale.status.unwrap_or_default();
        Ok(Target {
            resource: kind.resource,
            uid: scale.metadata.uid.unwrap_or_default(),
            wanted: scale.spec.and_then(|spec| spec.replicas).unwrap_or(0),
            actual: status.replicas,
            selector: status.selector.unwrap_or_default(),
        })
    }

    /// The pods of a target, unless another autoscaler has them too.
    fn members(&self, key: &Key, target: &Target) -> Result<Vec<Arc<Pod>>, Refusal> {
        if target.selector.is_empty() {
            let message = "the HPA target's scale is missing a selector";
            let refusal = Refusal::of("InvalidSelector", message.into(), "selector is required".into());
            return Err(Refusal { event: "SelectorRequired", ..refusal });
        }
        let selector = selector::parse(&target.selector).map_err(|why| {
            let why =
                format!("couldn't convert selector into a corresponding internal selector object: {why}");
            Refusal::of("InvalidSelector", why.clone(), why)
        })?;
        let none = BTreeMap::new();
        let selects = |by: &Selector, pod: &Pod| by.matches(pod.metadata.labels.as_ref().unwrap_or(&none));
        let mut pods = self.pods.in_namespace(&key.namespace);
        pods.retain(|pod| selects(&selector, pod));
        let mut known = self.known.lock();
        known.entry(key.clone()).or_default().selector = Some(selector);
        let same =
            |other: &Known| other.selector.as_ref().is_some_and(|by| pods.iter().any(|pod| selects(by, pod)));
        let rivals = known.iter().filter(|(other, known)| other.namespace == key.namespace && same(known));
        let mut rivals: Vec<String> = rivals.map(|(other, _)| other.to_string()).collect();
        if rivals.len() < 2 {
            return Ok(pods);
        }
        rivals.sort();
        let why = format!("pods by selector {} are controlled by multiple HPAs: {rivals:?}", target.selector);
        Err(Refusal::of("AmbiguousSelector", why.clone(), why))
    }

    /// What each metric asks for, and how long it took to know.
    async fn propose(
        &self,
        key: &Key,
        spec: &HorizontalPodAutoscalerSpec,
        target: &Target,
    ) -> (Vec<Proposed>, Vec<Duration>) {
        let (least, most) = range(spec);
        // Where the size is off limits, no metric matters.
        if target.wanted > most || target.wanted < least {
            return (Vec::new(), Vec::new());
        }
        let pods = match self.members(key, target) {
            Ok(pods) => pods,
            Err(refusal) => return (vec![Err(refusal)], Vec::new()),
        };
        let (mut proposals, mut took) = (Vec::new(), Vec::new());
        for metric in spec.metrics.iter().flatten() {
            let began = Instant::now();
            let source =
                metrics::Source { client: self.informers.client(), namespace: &key.namespace, target };
            let reading = source.read(metric).await;
            let now = self.clock.now();
            proposals.push(proposal::propose(spec, metric, reading, target, &pods, (&self.config, now)));
            took.push(began.elapsed());
        }
        (proposals, took)
    }

    /// Remembers what the metrics ask for, and how the target was last scaled.
    fn remember(
        &self,
        key: &Key,
        scaler: &HorizontalPodAutoscaler,
        target: &Target,
        proposals: &[Proposed],
    ) -> Memory {
        let (now, mut known) = (self.clock.now(), self.known.lock());
        let memory = &mut known.entry(key.clone()).or_default().memory;
        memory.follow(self.clock.step());
        memory.begin(now, target.wanted);
        if let Some(status) = &scaler.status
            && let Some(at) = &status.last_scale_time
        {
            memory.scaled(at.0, status.desired_replicas - status.current_replicas.unwrap_or(0));
        }
        if let Ok((replicas, _)) = proposal::highest(proposals, target.wanted) {
            memory.asked(now, replicas);
        }
        memory.clone()
    }
}

/// An autoscaler whose status alone has changed is looked at when its time comes.
fn is_news(change: &Change<HorizontalPodAutoscaler>) -> bool {
    change.old.as_ref().zip(change.new.as_ref()).is_none_or(|(old, new)| old.spec != new.spec)
}

impl Reconcile for HorizontalPodAutoscalerController {
    type View = View;

    /// The name that events carry.
    fn name(&self) -> &'static str {
        "horizontal-pod-autoscaler"
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.watch::<HorizontalPodAutoscaler>(|change| {
            let scaler = change.latest().filter(|_| is_news(change));
            scaler.map(|scaler| Key::of(scaler.as_ref())).into_iter().collect()
        });
    }

    async fn observe(&self, key: &Key) -> Result<Option<View>> {
        let Some(scaler) = self.scalers.get(key) else {
            self.known.lock().remove(key);
            return Ok(None);
        };
        let Some(spec) = scaler.spec.given() else { return Ok(None) };
        let target = self.target(&key.namespace, spec).await;
        let (mut proposals, mut took, mut memory) = (Vec::new(), Vec::new(), Memory::default());
        if let Ok(target) = &target {
            if !is_paused(&scaler, target) {
                (proposals, took) = self.propose(key, spec, target).await;
            }
            memory = self.remember(key, &scaler, target, &proposals);
        }
        Ok(Some(View { target, proposals, took, memory, scaler: scaler.clone(), config: self.config }))
    }

    fn plan(&self, view: &View, now: Timestamp) -> Plan {
        plan::plan(view, now)
    }

    fn report(&self, view: &View, outcome: &Result<()>, now: Timestamp) -> Plan {
        match outcome {
            Ok(()) | Err(Error::Conflict(_)) => Plan::nothing(),
            Err(error) => plan::failed(view, error, now),
        }
    }

    fn count(&self, view: &View, look: &Look<'_>) -> Vec<Tally> {
        count::count(view, look)
    }
}
