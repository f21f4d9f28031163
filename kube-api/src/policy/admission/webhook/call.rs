//! Calls a single admission webhook.

use http::StatusCode;
use kube_api_schema::error::{Error, Result};
use kube_shared_telemetry::trace::Span;
use serde_json::Value;

use super::super::expression::admission_request;
use super::super::matching::{AdmissionAttributes, MatchedApiVersion};
use super::error::{CallError, WebhookError};
use super::metrics::CallMeter;
use super::review::{self, AdmissionResponse};
use super::{AdmissionWebhook, WebhookType};
use crate::net::log_throttle::LogThrottle;

impl AdmissionWebhook {
    /// Calls the webhook with the current `object`, and applies its `failurePolicy`. Returns `None` if the call
    /// failed and that is ignored. `index` identifies the call in audit annotations.
    ///
    /// # Errors
    /// Fails if the webhook denies the request, or if the call fails and `failurePolicy` is `Fail`.
    pub(super) async fn call(
        &self,
        attrs: &AdmissionAttributes<'_>,
        matched: &MatchedApiVersion,
        object: Value,
        index: usize,
    ) -> Result<Option<AdmissionResponse>> {
        let meter = CallMeter::start(self, attrs.operation.as_str());
        let result = self.try_call(attrs, matched, object).await;
        meter.finish(&result);

        let error = match result {
            Ok(response) => return Ok(Some(response)),
            Err(WebhookError::Rejected(error)) => return Err(error),
            Err(WebhookError::CallFailed(error)) => error,
        };
        let failure = format!("failed calling webhook {:?}: {error}", self.name);
        if !self.ignores_failures {
            return Err(Error::internal(failure));
        }

        self.record_fail_open(attrs, &failure, index);
        Ok(None)
    }

    async fn try_call(
        &self,
        attrs: &AdmissionAttributes<'_>,
        matched: &MatchedApiVersion,
        object: Value,
    ) -> Result<AdmissionResponse, WebhookError> {
        let name = &self.name;
        if attrs.review.dry_run && !self.supports_dry_run {
            let reason = format!("admission webhook {name:?} does not support dry run");
            return Err(WebhookError::Rejected(Error::bad_request(reason)));
        }

        // A failed conversion is not the webhook's failure, so `failurePolicy` must not skip the webhook.
        let old = matched.convert(attrs, attrs.old).await.map_err(WebhookError::Rejected)?;
        let response =
            self.send_review(attrs, matched, object, old).await.map_err(WebhookError::CallFailed)?;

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
        let status = review::denial_status(name, response.status);
        Err(WebhookError::Rejected(Error::Refused(Box::new(status))))
    }

    async fn send_review(
        &self,
        attrs: &AdmissionAttributes<'_>,
        matched: &MatchedApiVersion,
        object: Value,
        old: Value,
    ) -> Result<AdmissionResponse, CallError> {
        let version = self.review_version.ok_or(CallError::NoReviewVersion)?;
        let client = self.client.as_ref().map_err(|error| CallError::ClientConfig(error.clone()))?;

        let has_object = !object.is_null();
        let uid = uuid::Uuid::new_v4().to_string();
        let request = review::build_request(version, &uid, admission_request(attrs, matched), object, old);
        let reply = self
            .span(attrs, &uid)
            .instrument(client.post(attrs.lookup, request.to_string().into(), self.timeout))
            .await
            .map_err(|error| CallError::Transport(Box::new(error)))?;

        // The body of an error response is untrusted, so it is left out of the message.
        if !(StatusCode::OK..=StatusCode::PARTIAL_CONTENT).contains(&reply.status) {
            return Err(CallError::Status(reply.status));
        }
        let response = review::parse_response(version, &uid, self.webhook_type, &reply.body)
            .map_err(CallError::Response)?;

        // Without an object, a patch of any type fails the request instead of the call.
        if has_object && let Some(patch_type) = &response.unsupported_patch_type {
            return Err(CallError::UnsupportedPatchType(patch_type.clone()));
        }
        Ok(response)
    }

    /// Starts the trace span of the call with this `AdmissionReview` UID.
    fn span(&self, attrs: &AdmissionAttributes<'_>, uid: &str) -> Span {
        let name = match self.webhook_type {
            WebhookType::Mutating => "Call mutating webhook",
            WebhookType::Validating => "Call validating webhook",
        };
        let kind = attrs.review.kind;
        Span::child(name)
            .with("configuration", &self.configuration)
            .with("webhook", &self.name)
            .with("resource", format_args!("{}/{}, Resource={}", kind.group, kind.version, kind.plural))
            .with("subresource", attrs.review.subresource)
            .with("operation", attrs.operation.as_str())
            .with("UID", uid)
    }

    /// Records a failed call that is ignored (fail open) in the log, the metrics and the audit event.
    fn record_fail_open(&self, attrs: &AdmissionAttributes<'_>, failure: &str, index: usize) {
        static THROTTLE: LogThrottle = LogThrottle::new();
        if THROTTLE.allows() {
            tracing::warn!(webhook = self.name, failure, "admission webhook call failed, failing open");
        }

        self.metrics
            .webhooks
            .fail_open
            .with_label_values([&self.name, self.webhook_type.metric_label()])
            .inc();

        let key = format!("failed-open.{}round_0_index_{index}", self.webhook_type.audit_annotation_prefix());
        attrs.review.context.recorder.annotate(key, self.name.clone());
    }
}
