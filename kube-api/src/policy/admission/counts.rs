//! What is counted of admission, under upstream's names.

use std::time::Duration;

use kube_api_storage::metrics::family::{Family, Plain};
use kube_api_storage::metrics::spread::{MICRO, Spread};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::counter::Counter;

/// In seconds, as upstream divides them: phases and steps, calls of webhooks, conditions, and expressions of policies.
const STEPS: &[f64] = &[0.005, 0.025, 0.1, 0.5, 1.0, 2.5];
const CALLS: &[f64] = &[0.005, 0.025, 0.1, 0.5, 1.0, 2.5, 10.0, 25.0];
const CONDITIONS: &[f64] = &[0.001, 0.005, 0.01, 0.025, 0.1, 0.2, 0.25];
const CHECKS: &[f64] = &[0.000_000_5, 0.001, 0.01, 0.1, 1.0];

/// Everything. Clones share what was counted.
#[derive(Debug, Clone, Default)]
pub(crate) struct Counts {
    pub(super) steps: Steps,
    pub(super) webhooks: Webhooks,
    pub(super) conditions: Conditions,
    pub(super) checks: Checks,
}

/// Steps, and all of a phase together.
#[derive(Debug, Clone)]
pub(super) struct Steps {
    pub(super) phases: Family<3, Spread>,
    pub(super) each: Family<4, Spread>,
}

impl Default for Steps {
    fn default() -> Self {
        Self {
            phases: Family::new(
                "apiserver_admission_step_admission_duration_seconds",
                "Admission sub-step latency in seconds, for each operation and step type (validate or admit)",
                ["type", "operation", "rejected"],
                || Spread::new(STEPS, MICRO),
            ),
            each: Family::new(
                "apiserver_admission_controller_admission_duration_seconds",
                "Admission controller latency in seconds, by name, for each operation and type (validate or admit)",
                ["name", "type", "operation", "rejected"],
                || Spread::new(STEPS, MICRO),
            ),
        }
    }
}

/// Calls of webhooks.
#[derive(Debug, Clone)]
pub(super) struct Webhooks {
    pub(super) times: Family<4, Spread>,
    pub(super) requests: Family<5, Counter>,
    pub(super) rejections: Family<5, Plain>,
    pub(super) overlooked: Family<2, Plain>,
}

impl Default for Webhooks {
    fn default() -> Self {
        Self {
            times: Family::new(
                "apiserver_admission_webhook_admission_duration_seconds",
                "Admission webhook latency in seconds, by name, for each operation and type (validating or admit)",
                ["name", "type", "operation", "rejected"],
                || Spread::new(CALLS, MICRO),
            ),
            requests: Family::new(
                "apiserver_admission_webhook_request",
                "Admission webhook requests, by name, type, operation, HTTP status code and whether the request was rejected",
                ["name", "type", "operation", "code", "rejected"],
                Counter::default,
            ),
            rejections: Family::new(
                "apiserver_admission_webhook_rejection_count",
                "Admission webhook rejections, by name, type, operation, kind of error and the code of the rejection",
                ["name", "type", "operation", "error_type", "rejection_code"],
                Plain::default,
            ),
            overlooked: Family::new(
                "apiserver_admission_webhook_fail_open_count",
                "Failures of admission webhooks that were ignored, by name and type",
                ["name", "type"],
                Plain::default,
            ),
        }
    }
}

/// Conditions under which webhooks and policies are asked.
#[derive(Debug, Clone)]
pub(super) struct Conditions {
    pub(super) times: Family<4, Spread>,
    pub(super) errors: Family<4, Counter>,
    pub(super) exclusions: Family<4, Counter>,
}

impl Default for Conditions {
    fn default() -> Self {
        let condition = ["name", "kind", "type", "operation"];
        Self {
            times: Family::new(
                "apiserver_admission_match_condition_evaluation_seconds",
                "Admission match condition evaluation time in seconds, by the webhook or policy that has them",
                condition,
                || Spread::new(CONDITIONS, MICRO),
            ),
            errors: Family::new(
                "apiserver_admission_match_condition_evaluation_errors",
                "Admission match conditions that could not be evaluated, by the webhook or policy that has them",
                condition,
                Counter::default,
            ),
            exclusions: Family::new(
                "apiserver_admission_match_condition_exclusions",
                "Requests that admission match conditions exclude, by the webhook or policy that has them",
                condition,
                Counter::default,
            ),
        }
    }
}

/// Objections of policies.
#[derive(Debug, Clone)]
pub(super) struct Checks {
    pub(super) all: Family<4, Counter>,
    pub(super) times: Family<4, Spread>,
}

impl Default for Checks {
    fn default() -> Self {
        let check = ["policy", "policy_binding", "error_type", "enforcement_action"];
        Self {
            all: Family::new(
                "apiserver_validating_admission_policy_check",
                "Objections of validating admission policies, by policy, binding, kind of error and action taken",
                check,
                Counter::default,
            ),
            times: Family::new(
                "apiserver_validating_admission_policy_check_duration_seconds",
                "Validation admission latency in seconds, by policy, binding, kind of error and action taken",
                check,
                || Spread::new(CHECKS, MICRO),
            ),
        }
    }
}

impl Counts {
    /// Counts whether the conditions of a webhook or a policy hold, by its name, what it is, its type and the operation.
    pub(super) fn condition(&self, labels: [&str; 4], took: Duration, holds: &Result<bool, String>) {
        self.conditions.times.of(labels).observe(took.as_secs_f64());
        match holds {
            Ok(true) => {}
            Ok(false) => _ = self.conditions.exclusions.of(labels).inc(),
            Err(_) => _ = self.conditions.errors.of(labels).inc(),
        }
    }
}

impl Collector for Counts {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> std::fmt::Result {
        let Self { steps, webhooks, conditions, checks } = self;
        for family in [&steps.each, &webhooks.times, &conditions.times, &checks.times] {
            family.encode(&mut encoder)?;
        }
        steps.phases.encode(&mut encoder)?;
        for family in [&conditions.errors, &conditions.exclusions, &checks.all] {
            family.encode(&mut encoder)?;
        }
        webhooks.requests.encode(&mut encoder)?;
        webhooks.rejections.encode(&mut encoder)?;
        webhooks.overlooked.encode(&mut encoder)
    }
}
