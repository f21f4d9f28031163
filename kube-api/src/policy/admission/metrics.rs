//! Admission metrics, with upstream's metric names.

use std::time::Duration;

use kube_api_storage::metrics::family::{BoundedFamily, UntypedCounter};
use kube_api_storage::metrics::histogram::{AtomicHistogram, MICROSECOND_SCALE};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::counter::Counter;

use super::expression::ExpressionError;
use super::matching::OperationName;

/// Upstream's histogram buckets in seconds, for phases and plugins, webhook calls, match conditions, and
/// policy checks.
const PLUGIN_BUCKETS: &[f64] = &[0.005, 0.025, 0.1, 0.5, 1.0, 2.5];
const WEBHOOK_BUCKETS: &[f64] = &[0.005, 0.025, 0.1, 0.5, 1.0, 2.5, 10.0, 25.0];
const MATCH_CONDITION_BUCKETS: &[f64] = &[0.001, 0.005, 0.01, 0.025, 0.1, 0.2, 0.25];
const POLICY_CHECK_BUCKETS: &[f64] = &[0.000_000_5, 0.001, 0.01, 0.1, 1.0];

/// All admission metrics. Clones share the same values.
#[derive(Debug, Clone, Default)]
pub(crate) struct AdmissionMetrics {
    pub(super) plugins: PluginMetrics,
    pub(super) webhooks: WebhookMetrics,
    pub(super) conditions: MatchConditionMetrics,
    pub(super) checks: PolicyCheckMetrics,
}

/// Latency metrics per admission plugin and per admission phase.
#[derive(Debug, Clone)]
pub(super) struct PluginMetrics {
    pub(super) phases: BoundedFamily<3, AtomicHistogram>,
    pub(super) per_plugin: BoundedFamily<4, AtomicHistogram>,
}

impl Default for PluginMetrics {
    fn default() -> Self {
        Self {
            phases: BoundedFamily::new(
                "apiserver_admission_step_admission_duration_seconds",
                "Admission sub-step latency in seconds, for each operation and step type (validate or admit)",
                ["type", "operation", "rejected"],
                || AtomicHistogram::new(PLUGIN_BUCKETS, MICROSECOND_SCALE),
            ),
            per_plugin: BoundedFamily::new(
                "apiserver_admission_controller_admission_duration_seconds",
                "Admission controller latency in seconds, by name, for each operation and type (validate or admit)",
                ["name", "type", "operation", "rejected"],
                || AtomicHistogram::new(PLUGIN_BUCKETS, MICROSECOND_SCALE),
            ),
        }
    }
}

/// Metrics for admission webhook calls.
#[derive(Debug, Clone)]
pub(super) struct WebhookMetrics {
    pub(super) durations: BoundedFamily<4, AtomicHistogram>,
    pub(super) requests: BoundedFamily<5, Counter>,
    pub(super) rejections: BoundedFamily<5, UntypedCounter>,
    pub(super) fail_open: BoundedFamily<2, UntypedCounter>,
}

impl Default for WebhookMetrics {
    fn default() -> Self {
        Self {
            durations: BoundedFamily::new(
                "apiserver_admission_webhook_admission_duration_seconds",
                "Admission webhook latency in seconds, by name, for each operation and type (validating or admit)",
                ["name", "type", "operation", "rejected"],
                || AtomicHistogram::new(WEBHOOK_BUCKETS, MICROSECOND_SCALE),
            ),
            requests: BoundedFamily::new(
                "apiserver_admission_webhook_request",
                "Admission webhook requests, by name, type, operation, HTTP status code and whether the request was rejected",
                ["name", "type", "operation", "code", "rejected"],
                Counter::default,
            ),
            rejections: BoundedFamily::new(
                "apiserver_admission_webhook_rejection_count",
                "Admission webhook rejections, by name, type, operation, kind of error and the code of the rejection",
                ["name", "type", "operation", "error_type", "rejection_code"],
                UntypedCounter::default,
            ),
            fail_open: BoundedFamily::new(
                "apiserver_admission_webhook_fail_open_count",
                "Failures of admission webhooks that were ignored, by name and type",
                ["name", "type"],
                UntypedCounter::default,
            ),
        }
    }
}

/// Metrics for the `matchConditions` of webhooks and policies.
#[derive(Debug, Clone)]
pub(super) struct MatchConditionMetrics {
    pub(super) durations: BoundedFamily<4, AtomicHistogram>,
    pub(super) errors: BoundedFamily<4, Counter>,
    pub(super) exclusions: BoundedFamily<4, Counter>,
}

impl Default for MatchConditionMetrics {
    fn default() -> Self {
        let condition = ["name", "kind", "type", "operation"];
        Self {
            durations: BoundedFamily::new(
                "apiserver_admission_match_condition_evaluation_seconds",
                "Admission match condition evaluation time in seconds, by the webhook or policy that has them",
                condition,
                || AtomicHistogram::new(MATCH_CONDITION_BUCKETS, MICROSECOND_SCALE),
            ),
            errors: BoundedFamily::new(
                "apiserver_admission_match_condition_evaluation_errors",
                "Admission match conditions that could not be evaluated, by the webhook or policy that has them",
                condition,
                Counter::default,
            ),
            exclusions: BoundedFamily::new(
                "apiserver_admission_match_condition_exclusions",
                "Requests that admission match conditions exclude, by the webhook or policy that has them",
                condition,
                Counter::default,
            ),
        }
    }
}

/// Metrics for failed ValidatingAdmissionPolicy checks.
#[derive(Debug, Clone)]
pub(super) struct PolicyCheckMetrics {
    pub(super) total: BoundedFamily<4, Counter>,
    pub(super) durations: BoundedFamily<4, AtomicHistogram>,
}

impl Default for PolicyCheckMetrics {
    fn default() -> Self {
        let check = ["policy", "policy_binding", "error_type", "enforcement_action"];
        Self {
            total: BoundedFamily::new(
                "apiserver_validating_admission_policy_check",
                "Objections of validating admission policies, by policy, binding, kind of error and action taken",
                check,
                Counter::default,
            ),
            durations: BoundedFamily::new(
                "apiserver_validating_admission_policy_check_duration_seconds",
                "Validation admission latency in seconds, by policy, binding, kind of error and action taken",
                check,
                || AtomicHistogram::new(POLICY_CHECK_BUCKETS, MICROSECOND_SCALE),
            ),
        }
    }
}

/// The labels of the [`MatchConditionMetrics`].
#[derive(Debug, Clone, Copy)]
pub(super) struct MatchConditionLabels<'l> {
    /// The name of the webhook or policy.
    pub(super) name: &'l str,
    /// `webhook` or `policy`.
    pub(super) kind: &'static str,
    /// The admission step, which is the `type` label.
    pub(super) step: &'static str,
    pub(super) operation: OperationName,
}

impl AdmissionMetrics {
    /// Records one evaluation of `matchConditions`.
    pub(super) fn record_match_conditions(
        &self,
        labels: MatchConditionLabels<'_>,
        elapsed: Duration,
        result: &Result<bool, ExpressionError>,
    ) {
        let values = [labels.name, labels.kind, labels.step, labels.operation.as_str()];
        self.conditions.durations.with_label_values(values).observe(elapsed.as_secs_f64());

        let counter = match result {
            Ok(true) => return,
            Ok(false) => &self.conditions.exclusions,
            Err(_) => &self.conditions.errors,
        };
        counter.with_label_values(values).inc();
    }
}

impl Collector for AdmissionMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> std::fmt::Result {
        let Self { plugins, webhooks, conditions, checks } = self;
        for family in [&plugins.per_plugin, &webhooks.durations, &conditions.durations, &checks.durations] {
            family.encode(&mut encoder)?;
        }
        plugins.phases.encode(&mut encoder)?;
        for family in [&conditions.errors, &conditions.exclusions, &checks.total] {
            family.encode(&mut encoder)?;
        }
        webhooks.requests.encode(&mut encoder)?;
        webhooks.rejections.encode(&mut encoder)?;
        webhooks.fail_open.encode(&mut encoder)
    }
}
