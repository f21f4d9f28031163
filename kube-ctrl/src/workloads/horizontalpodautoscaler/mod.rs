//! Scales the target of each HorizontalPodAutoscaler (HPA) according to its metrics.
//!
//! Metrics come from the aggregated APIs `metrics.k8s.io`, `custom.metrics.k8s.io` and `external.metrics.k8s.io`, every
//! 15 seconds. Recent recommendations are kept in memory, as upstream does, so a restarted controller does not scale
//! down for five minutes. [`AutoscalingConfig`] sets these periods.
//!
//! A reconcile fetches each metric (`metrics`) and turns it into a replica count (`calculator`, `replicas`). The
//! highest count wins (`proposal`), is stabilized and rate-limited (`limits`), and is written to the target (`plan`).
//!
//! With `minReplicas: 0` a target can be scaled to zero and back up, and the `ScaledToZero` condition is true
//! while it is at zero. A target that was scaled to zero manually stays at zero.

mod calculator;
mod error;
mod fetch_error;
mod history;
mod limits;
mod metrics;
mod plan;
mod proposal;
mod quantity;
mod replicas;
mod selectors;
mod status;
mod telemetry;
#[cfg(test)]
mod tests;

use crate::Clock;
use crate::config::{AutoscalingConfig, Config};
use crate::error::{Error, Result};
use crate::metrics::MetricSample;
use crate::objects::label_index;
use crate::objects::pods::Pod;
use crate::runner::{Change, Informer, Informers, Key, Plan, Reconcile, ReconcileSummary, Wiring};
use crate::workloads::scales::{ScaleClient, ScaleSubresourceError};
use calculator::ReplicaCalculator;
use history::ScalingHistory;
use jiff::Timestamp;
use k8s_openapi::api::autoscaling::v2::{HorizontalPodAutoscaler, HorizontalPodAutoscalerSpec};
use kube::api::ApiResource;
use kube_api_values::selector::LabelSelector;
use kube_ctrl_informer::Field;
use metrics::MetricsClient;
use parking_lot::Mutex;
use proposal::{MetricFailure, ReplicaProposalResult};
use selectors::{TargetSelectors, required_labels, selects};
use status::{SCALED_TO_ZERO, SCALING_ACTIVE, find_condition};
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The `horizontal-pod-autoscaler-controller`, which scales workloads on their metrics.
#[derive(Debug)]
pub(crate) struct HorizontalPodAutoscalerController {
    informers: Arc<Informers>,
    hpas: Informer<HorizontalPodAutoscaler>,
    pods: Informer<Pod>,
    scales: ScaleClient,
    clock: Clock,
    config: AutoscalingConfig,
    /// The history of each existing HPA.
    histories: Mutex<HashMap<Key, ScalingHistory>>,
    selectors: Mutex<TargetSelectors>,
}

/// The observed state of one HorizontalPodAutoscaler.
#[derive(Debug)]
pub(crate) struct AutoscalerReconcileInput {
    hpa: Arc<HorizontalPodAutoscaler>,
    /// The scale target. A failure to read it is reported in the HPA's status.
    target: Result<ScaleTarget, ScaleSubresourceError>,
    /// The replica count computed from each metric, or the single failure of the target's selector. Empty if no
    /// metrics had to be fetched.
    proposals: Vec<ReplicaProposalResult>,
    /// The time taken to compute the replica count for each metric.
    computation_times: Vec<Duration>,
    history: ScalingHistory,
    config: AutoscalingConfig,
}

/// The result of each of an HPA's metrics and the time that it took, in the order of `spec.metrics`.
struct TimedProposals {
    proposals: Vec<ReplicaProposalResult>,
    computation_times: Vec<Duration>,
}

/// An HPA's scale target, as read from its `scale` subresource.
#[derive(Clone, Debug)]
struct ScaleTarget {
    resource: ApiResource,
    uid: String,
    spec_replicas: i32,
    status_replicas: i32,
    /// The label selector of the target's pods, in its text form.
    selector: String,
}

impl HorizontalPodAutoscalerController {
    /// Creates the controller from shared informers.
    pub(crate) fn new(informers: &Arc<Informers>, config: &Config) -> Self {
        label_index::index_labels(&informers.get::<Pod>());
        Self {
            informers: informers.clone(),
            hpas: informers.get(),
            pods: informers.get(),
            scales: ScaleClient::new(informers),
            clock: config.clock,
            config: config.autoscaling,
            histories: Mutex::default(),
            selectors: Mutex::default(),
        }
    }

    async fn scale_target(
        &self,
        namespace: &str,
        spec: &HorizontalPodAutoscalerSpec,
    ) -> Result<ScaleTarget, ScaleSubresourceError> {
        let target = &spec.scale_target_ref;
        let api_version = target.api_version.as_deref().unwrap_or_default();
        let (discovered, scale) = self.scales.get(namespace, api_version, &target.kind, &target.name).await?;

        let status = scale.status.unwrap_or_default();
        Ok(ScaleTarget {
            resource: discovered.resource,
            uid: scale.metadata.uid.unwrap_or_default(),
            spec_replicas: scale.spec.and_then(|spec| spec.replicas).unwrap_or(0),
            status_replicas: status.replicas,
            selector: status.selector.unwrap_or_default(),
        })
    }

    /// Returns the target's pods. Fails if the selector is missing or invalid, or if another HPA selects the
    /// same pods.
    fn target_pods(&self, key: &Key, target: &ScaleTarget) -> Result<Vec<Arc<Pod>>, MetricFailure> {
        if target.selector.is_empty() {
            return Err(MetricFailure::missing_selector());
        }
        let selector = LabelSelector::parse(&target.selector)
            .map_err(|error| MetricFailure::invalid_selector(&error))?;

        // The index covers only exact labels, so it returns candidates.
        let mut pods =
            label_index::with_labels(&self.pods, &key.namespace, Some(&required_labels(&selector)));
        pods.retain(|pod| selects(&selector, pod.metadata.labels.as_ref()));

        // Two HPAs over the same pods would undo each other's scaling, so neither may act.
        let mut selectors = self.selectors.lock();
        selectors.insert(key, selector);
        let hpas: BTreeSet<&Key> = pods
            .iter()
            .flat_map(|pod| selectors.selecting(&key.namespace, pod.metadata.labels.as_ref()))
            .collect();
        if hpas.len() > 1 {
            return Err(MetricFailure::ambiguous_selector(&target.selector, &hpas));
        }
        Ok(pods)
    }

    /// Computes the desired replica count for each metric, and measures how long each computation takes.
    async fn compute_proposals(
        &self,
        key: &Key,
        spec: &HorizontalPodAutoscalerSpec,
        target: &ScaleTarget,
    ) -> Result<TimedProposals, MetricFailure> {
        let pods = self.target_pods(key, target)?;

        let client = MetricsClient {
            client: self.informers.client(),
            scales: &self.scales,
            namespace: &key.namespace,
            target,
        };
        let mut proposals = Vec::new();
        let mut computation_times = Vec::new();
        for metric in spec.metrics.iter().flatten() {
            let started = Instant::now();
            let reading = client.read(metric).await;

            let calculator = ReplicaCalculator::new(spec, target, &pods, &self.config, self.clock.now());
            proposals.push(calculator.propose(metric, reading));
            computation_times.push(started.elapsed());
        }
        Ok(TimedProposals { proposals, computation_times })
    }

    /// Records the current recommendation and the last scale event, and returns the HPA's history.
    fn update_history(
        &self,
        key: &Key,
        target: &ScaleTarget,
        proposals: &[ReplicaProposalResult],
    ) -> ScalingHistory {
        let now = self.clock.now();
        let mut histories = self.histories.lock();
        let history = histories.entry(key.clone()).or_default();

        history.adjust_for_clock_jump(self.clock.step());
        history.prune_and_seed(now, target.spec_replicas);
        history.confirm_scale_event(target.spec_replicas);

        // Failed metrics recommend nothing. `plan` reports them.
        if !proposals.is_empty()
            && let Ok(highest) = proposal::highest_proposal(proposals, target.spec_replicas)
        {
            history.record_recommendation(now, highest.replicas);
        }
        history.clone()
    }

    /// Counts a rescale against the HPA's scaling policies.
    fn record_rescale(&self, view: &AutoscalerReconcileInput, outcome: &Result<()>, now: Timestamp) {
        let has_policies = view.hpa.spec.given().is_some_and(|spec| spec.behavior.is_some());
        if !has_policies {
            return;
        }
        let Some(rescale) = plan::rescale(view) else { return };

        let mut histories = self.histories.lock();
        let history = histories.entry(Key::of(view.hpa.as_ref())).or_default();
        match outcome {
            Ok(()) => history.record_scale_event(now, rescale),
            // The failure may be that of the status update, after the target was scaled.
            Err(_) => history.record_unconfirmed_scale_event(now, rescale),
        }
    }
}

impl Reconcile for HorizontalPodAutoscalerController {
    type View = AutoscalerReconcileInput;

    /// Returns the source component of the controller's Events.
    fn name(&self) -> &'static str {
        "horizontal-pod-autoscaler"
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.watch::<HorizontalPodAutoscaler>(keys_to_enqueue);
    }

    async fn observe(&self, key: &Key) -> Result<Option<AutoscalerReconcileInput>> {
        let Some(hpa) = self.hpas.get(key) else {
            self.histories.lock().remove(key);
            self.selectors.lock().remove(key);
            return Ok(None);
        };
        let Some(spec) = hpa.spec.given() else { return Ok(None) };

        let mut view = AutoscalerReconcileInput {
            hpa: hpa.clone(),
            target: self.scale_target(&key.namespace, spec).await,
            proposals: Vec::new(),
            computation_times: Vec::new(),
            history: ScalingHistory::default(),
            config: self.config,
        };
        if let Ok(target) = &view.target {
            // Metrics are irrelevant while the replicas are outside `minReplicas` and `maxReplicas`.
            let is_within_bounds = (min_replicas(spec)..=spec.max_replicas).contains(&target.spec_replicas);
            if is_within_bounds && !is_paused(&hpa, target) {
                match self.compute_proposals(key, spec, target).await {
                    Ok(computed) => {
                        view.proposals = computed.proposals;
                        view.computation_times = computed.computation_times;
                    }
                    Err(selector_failure) => view.proposals = vec![Err(selector_failure)],
                }
            }
            view.history = self.update_history(key, target, &view.proposals);
        }
        Ok(Some(view))
    }

    fn plan(&self, view: &AutoscalerReconcileInput, now: Timestamp) -> Plan {
        plan::plan(view, now)
    }

    fn report(&self, view: &AutoscalerReconcileInput, outcome: &Result<()>, now: Timestamp) -> Plan {
        self.record_rescale(view, outcome, now);

        match outcome {
            Ok(()) | Err(Error::Conflict(_)) => Plan::nothing(),
            Err(error) => plan::report_failure(view, error, now),
        }
    }

    fn count(&self, view: &AutoscalerReconcileInput, summary: &ReconcileSummary<'_>) -> Vec<MetricSample> {
        telemetry::reconcile_metrics(view, summary)
    }
}

/// Enqueues a changed HPA, unless only its status or metadata has changed. That waits for the next sync period, or the
/// controller's own status updates would keep it fetching metrics.
fn keys_to_enqueue(change: &Change<HorizontalPodAutoscaler>) -> Vec<Key> {
    match (&change.old, &change.new) {
        (Some(old), Some(new)) if old.spec == new.spec => Vec::new(),
        (_, Some(hpa)) | (Some(hpa), None) => vec![Key::of(hpa.as_ref())],
        (None, None) => Vec::new(),
    }
}

/// Returns an HPA's `minReplicas`, which defaults to 1.
fn min_replicas(spec: &HorizontalPodAutoscalerSpec) -> i32 {
    spec.min_replicas.unwrap_or(1)
}

/// Whether the target was scaled to zero by something other than the HPA, which disables autoscaling.
fn is_paused(hpa: &HorizontalPodAutoscaler, target: &ScaleTarget) -> bool {
    target.spec_replicas == 0 && !has_scaled_to_zero(hpa)
}

fn has_scaled_to_zero(hpa: &HorizontalPodAutoscaler) -> bool {
    let Some(status) = &hpa.status else { return false };
    if let Some(condition) = find_condition(status, SCALED_TO_ZERO) {
        return condition.status == "True";
    }

    // Controllers before Kubernetes 1.36 scale to zero without setting the `ScaledToZero` condition.
    let is_active =
        find_condition(status, SCALING_ACTIVE).is_some_and(|condition| condition.status == "True");
    is_active && status.desired_replicas == 0
}
