//! Calls a single admission webhook.

use http::StatusCode;
use kube_api_schema::error::Error;
use kube_shared_telemetry::trace::Span;
use serde_json::Value;

use super::super::Recorder;
use super::super::expression::admission_request;
use super::super::matching::{AdmissionAttributes, MatchedApiVersion};
use super::AdmissionWebhook;
use super::metrics::CallMeter;
use super::review::{self, AdmissionResponse};
use crate::net::log_throttle::LogThrottle;

/// The reason why a webhook call did not admit the request.
#[derive(Debug)]
pub(super) enum WebhookError {
    /// The call failed, so the webhook's `failurePolicy` applies.
    CallFailed(String),
    /// The webhook denied the request or does not support dry run, or conversion failed.
    Rejected(Error),
}

impl AdmissionWebhook {
    /// Calls the webhook with the current `object`, and records metrics.
    pub(super) async fn call(
        &self,
        attrs: &AdmissionAttributes<'_>,
        matched: &MatchedApiVersion,
        object: Value,
        mutating: bool,
    ) -> Result<AdmissionResponse, WebhookError> {
        let meter = CallMeter::start(self, attrs.operation.0);
        let response = self.call_unmetered(attrs, matched, object, mutating).await;
        meter.finish(&response);
        response
    }

    async fn call_unmetered(
        &self,
        attrs: &AdmissionAttributes<'_>,
        matched: &MatchedApiVersion,
        object: Value,
        mutating: bool,
    ) -> Result<AdmissionResponse, WebhookError> {
        let name = &self.name;
        if attrs.review.dry_run && !self.supports_dry_run {
            let reason = format!("admission webhook {name:?} does not support dry run");
            return Err(WebhookError::Rejected(Error::bad_request(reason)));
        }

        // A failed conversion is not the webhook's failure, so `failurePolicy` must not skip the webhook.
        let old = matched.convert(attrs, attrs.old).await.map_err(WebhookError::Rejected)?;
        let response = self.send_review(attrs, matched, object, old, mutating).await;
        let response = response.map_err(|reason| {
            WebhookError::CallFailed(format!("failed calling webhook {name:?}: {reason}"))
        })?;

        // Annotations and warnings count even if the webhook denies the request.
        let recorder = &attrs.review.context.recorder;
        for (key, value) in &response.annotations {
            recorder.annotate(format!("{name}/{key}"), value.clone());
        }
        for warning in &response.warnings {
            recorder.warn(warning.clone());
        }

        if response.allowed {
            return Ok(response);
        }
        Err(WebhookError::Rejected(Error::Refused(Box::new(review::denial_status(name, response.status)))))
    }

    async fn send_review(
        &self,
        attrs: &AdmissionAttributes<'_>,
        matched: &MatchedApiVersion,
        object: Value,
        old: Value,
        mutating: bool,
    ) -> Result<AdmissionResponse, String> {
        let no_version = "could not create admission objects: webhook does not accept known AdmissionReview versions (v1, v1beta1)";
        let version = self.review_version.ok_or(no_version)?;
        let client = self.client.as_ref().map_err(|error| format!("could not get REST client: {error}"))?;
        let has_object = !object.is_null();
        let uid = uuid::Uuid::new_v4().to_string();
        let admission_review =
            review::build_request(version, &uid, admission_request(attrs, matched), object, old);
        let kind = attrs.review.kind;
        let span = Span::child(if mutating { "Call mutating webhook" } else { "Call validating webhook" })
            .with("configuration", &self.configuration)
            .with("webhook", &self.name)
            .with("resource", format_args!("{}/{}, Resource={}", kind.group, kind.version, kind.plural))
            .with("subresource", attrs.review.subresource)
            .with("operation", attrs.operation.0)
            .with("UID", &uid);
        let reply = span
            .instrument(client.post(attrs.lookup, admission_review.to_string().into(), self.timeout))
            .await;
        let reply = reply.map_err(|error| format!("failed to call webhook: {error}"))?;
        // The body of an error response is untrusted, so it is left out of the message.
        if !(StatusCode::OK..=StatusCode::PARTIAL_CONTENT).contains(&reply.status) {
            return Err(format!("failed to call webhook: the server answered {}", reply.status));
        }
        let response = review::parse_response(version, &uid, mutating, &reply.body);
        let response = response.map_err(|error| format!("received invalid webhook response: {error}"))?;

        match &response.unsupported_patch_type {
            // Without an object, a patch of any type fails the request instead of the call.
            Some(kind) if has_object => Err(format!("unsupported patch type {kind:?}")),
            _ => Ok(response),
        }
    }

    /// Records a failed call that is ignored (fail open) in the log, the metrics and the audit event.
    pub(super) fn record_fail_open(&self, recorder: &Recorder, failure: &str, prefix: &str, index: usize) {
        static THROTTLE: LogThrottle = LogThrottle::new();
        if THROTTLE.allows() {
            tracing::warn!(webhook = self.name, failure, "admission webhook call failed, failing open");
        }
        self.metrics.webhooks.fail_open.with_label_values([&self.name, self.metric_type]).inc();
        recorder.annotate(format!("failed-open.{prefix}round_0_index_{index}"), self.name.clone());
    }
}
