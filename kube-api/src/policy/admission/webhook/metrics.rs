//! Records the metrics of an admission webhook call.

use std::time::Duration;

use http::StatusCode;
use kube_api_schema::error::Error;
use tokio::time::Instant;

use super::error::WebhookError;
use super::review::AdmissionResponse;
use super::{AdmissionWebhook, WebhookType};
use crate::policy::audit::Layer;

/// The cap on the status code label. A webhook may return any number, so higher codes are recorded as this value.
const MAX_CODE_LABEL: u16 = 600;

/// Times a call. One that is dropped, because the request has ended, counts as failed.
pub(super) struct CallMeter<'w> {
    webhook: &'w AdmissionWebhook,
    operation: &'static str,
    started: Instant,
    outcome: CallOutcome,
}

#[derive(Debug, Clone, Copy)]
enum CallOutcome {
    Allowed,
    /// The webhook denied the request, with this status code.
    Denied(u16),
    Failed,
    /// The server rejected the request without calling the webhook.
    InternalError,
}

impl<'w> CallMeter<'w> {
    pub(super) fn start(webhook: &'w AdmissionWebhook, operation: &'static str) -> Self {
        Self { webhook, operation, started: Instant::now(), outcome: CallOutcome::Failed }
    }

    /// Records the call with its result, by dropping the meter.
    pub(super) fn finish(mut self, result: &Result<AdmissionResponse, WebhookError>) {
        self.outcome = match result {
            Ok(_) => CallOutcome::Allowed,
            Err(WebhookError::CallFailed(_)) => CallOutcome::Failed,
            Err(WebhookError::Rejected(error @ Error::Refused(_))) => {
                CallOutcome::Denied(error.code().as_u16())
            }
            Err(WebhookError::Rejected(_)) => CallOutcome::InternalError,
        };
        drop(self);
    }
}

impl Drop for CallMeter<'_> {
    fn drop(&mut self) {
        self.webhook.record_metrics(self.operation, self.started.elapsed(), self.outcome);
    }
}

impl AdmissionWebhook {
    fn record_metrics(&self, operation: &str, elapsed: Duration, outcome: CallOutcome) {
        let layer = match self.webhook_type {
            WebhookType::Mutating => Layer::MutatingWebhook,
            WebhookType::Validating => Layer::ValidatingWebhook,
        };
        layer.record(elapsed);

        let code = match outcome {
            CallOutcome::Allowed => StatusCode::OK.as_u16(),
            CallOutcome::Denied(code) => code.min(MAX_CODE_LABEL),
            CallOutcome::Failed => StatusCode::SERVICE_UNAVAILABLE.as_u16(),
            CallOutcome::InternalError => 0,
        };
        let error_type = match outcome {
            CallOutcome::Allowed => None,
            // A failure that is ignored does not count as a rejection.
            CallOutcome::Failed if self.ignores_failures => None,
            CallOutcome::Failed => Some("calling_webhook_error"),
            CallOutcome::Denied(_) => Some("no_error"),
            CallOutcome::InternalError => Some("apiserver_internal_error"),
        };

        let name = self.name.as_str();
        let type_label = self.webhook_type.metric_label();
        let code = code.to_string();
        let rejected = if error_type.is_some() { "true" } else { "false" };

        let metrics = &self.metrics.webhooks;
        metrics
            .durations
            .with_label_values([name, type_label, operation, rejected])
            .observe(elapsed.as_secs_f64());
        metrics.requests.with_label_values([name, type_label, operation, &code, rejected]).inc();
        if let Some(error_type) = error_type {
            metrics.rejections.with_label_values([name, type_label, operation, error_type, &code]).inc();
        }
    }
}
