//! Mutating and validating admission webhooks.
//!
//! The [`AdmissionWebhooks`] are recompiled whenever a webhook configuration changes. The [`mutating`]
//! webhooks are called sequentially, in the order of their configurations' names, and the [`validating`] ones
//! in parallel. Writes to webhook configurations and admission policies bypass all webhooks
//! but those from manifests, so that a lockout can always be undone.

mod call;
mod metrics;
mod mutating;
mod review;
mod validating;

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use kube_api_cel::Environment;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::{meta, text};
use serde_json::Value;
use tokio::time::Instant;

use super::AdmissionMetrics;
use super::expression::{CelInputs, MatchConditions, environment};
use super::matching::{AdmissionAttributes, MatchedApiVersion, RequestMatcher};
use super::source::AdmissionSource;
use crate::catalog::view::{StaticGroupResource, WatchedObjects};
use crate::net::outbound::{OutboundClient, OutboundTarget};
use crate::policy::auth::Authorizer;

pub(super) use mutating::MutatingAdmissionWebhookPlugin;
pub(super) use validating::ValidatingAdmissionWebhookPlugin;

pub(super) const GROUP: &str = "admissionregistration.k8s.io";
pub(super) const MUTATING: &[StaticGroupResource] = &[(GROUP, "mutatingwebhookconfigurations")];
pub(super) const VALIDATING: &[StaticGroupResource] = &[(GROUP, "validatingwebhookconfigurations")];

static ENVIRONMENT: LazyLock<Environment> = LazyLock::new(|| environment(false));

/// The webhooks of all configurations of one kind.
pub(super) type AdmissionWebhooks = Vec<AdmissionWebhook>;

/// One compiled webhook from a mutating or validating webhook configuration.
#[derive(Debug)]
pub(super) struct AdmissionWebhook {
    configuration: String,
    name: String,
    matcher: RequestMatcher,
    conditions: MatchConditions,
    /// Whether `failurePolicy` is `Ignore`, so that a request proceeds if the call fails.
    ignores_failures: bool,
    /// Whether `sideEffects` allows calling the webhook for dry-run requests.
    supports_dry_run: bool,
    /// Whether `reinvocationPolicy` is `IfNeeded`.
    reinvoke_if_needed: bool,
    timeout: Duration,
    /// The `AdmissionReview` version sent to the webhook: `v1` or `v1beta1`.
    review_version: Option<&'static str>,
    /// The `type` metric label: `admit` or `validating`.
    metric_type: &'static str,
    metrics: AdmissionMetrics,
    client: Result<OutboundClient, String>,
}

/// Compiles the webhooks of all configurations of one kind.
pub(super) fn compile_webhooks(
    objects: &WatchedObjects,
    kind: StaticGroupResource,
    metrics: &AdmissionMetrics,
    balances_calls: bool,
) -> AdmissionWebhooks {
    let ty = if kind == MUTATING[0] { "admit" } else { "validating" };
    let configurations = objects.list(kind.0, kind.1);
    let webhooks = configurations.flat_map(|configuration| {
        let webhooks = configuration.get("webhooks").and_then(Value::as_array).into_iter().flatten();
        webhooks
            .map(|webhook| AdmissionWebhook::new(meta(configuration, "name"), webhook, ty, metrics.clone()))
    });
    let mut webhooks: AdmissionWebhooks = webhooks.collect();
    for client in webhooks.iter_mut().filter_map(|webhook| webhook.client.as_mut().ok()) {
        client.balances_calls = balances_calls;
    }
    webhooks
}

impl AdmissionWebhook {
    fn new(configuration: &str, webhook: &Value, ty: &'static str, metrics: AdmissionMetrics) -> Self {
        let versions = webhook.get("admissionReviewVersions").and_then(Value::as_array);
        let mut versions = versions.into_iter().flatten().filter_map(Value::as_str);
        let seconds = webhook.get("timeoutSeconds").and_then(Value::as_u64).unwrap_or(10);
        Self {
            configuration: configuration.to_owned(),
            name: text(webhook, "/name").to_owned(),
            matcher: RequestMatcher::new(webhook),
            conditions: MatchConditions::new(&ENVIRONMENT, webhook.get("matchConditions")),
            ignores_failures: text(webhook, "/failurePolicy") == "Ignore",
            supports_dry_run: matches!(text(webhook, "/sideEffects"), "None" | "NoneOnDryRun"),
            reinvoke_if_needed: text(webhook, "/reinvocationPolicy") == "IfNeeded",
            timeout: Duration::from_secs(seconds.clamp(1, 30)),
            review_version: versions
                .find_map(|version| ["v1", "v1beta1"].into_iter().find(|supported| *supported == version)),
            metric_type: ty,
            metrics,
            client: OutboundTarget::new(webhook.get("clientConfig").unwrap_or(&Value::Null))
                .map(OutboundClient::new),
        }
    }

    /// Returns the API version in which to send the object to the webhook, if its rules and `matchConditions`
    /// match the request.
    async fn should_call(
        &self,
        attrs: &AdmissionAttributes<'_>,
        authorizer: &dyn Authorizer,
    ) -> Result<Option<MatchedApiVersion>> {
        let Some(matched) = self.matcher.matches(attrs, false).await? else { return Ok(None) };
        if self.conditions.is_empty() {
            return Ok(Some(matched));
        }
        let inputs = CelInputs::new(attrs, &matched).await?;
        let started = Instant::now();
        let result = self.conditions.all_match(authorizer, attrs.review.user, &ENVIRONMENT, &inputs).await;
        let labels = [self.name.as_str(), "webhook", self.metric_type, attrs.operation.0];
        self.metrics.record_match_conditions(labels, started.elapsed(), &result);
        match result {
            Ok(result) => Ok(result.then_some(matched)),
            Err(_) if self.ignores_failures => Ok(None),
            Err(error) => Err(Error::forbidden(attrs.review.target(), error)),
        }
    }
}

/// The compiled webhooks and the authorizer, as used by both the mutating and the validating webhook plugin.
#[derive(Debug)]
pub(super) struct WebhookSource {
    pub(super) hooks: AdmissionSource<AdmissionWebhook>,
    pub(super) authorizer: Arc<dyn Authorizer>,
}

/// Whether the request writes admission configuration, which is exempt from the webhooks and policies in the API.
pub(super) fn is_exempt(review: &super::Review<'_>) -> bool {
    const EXEMPT_RESOURCES: [&str; 6] = [
        "mutatingadmissionpolicies",
        "mutatingadmissionpolicybindings",
        "mutatingwebhookconfigurations",
        "validatingadmissionpolicies",
        "validatingadmissionpolicybindings",
        "validatingwebhookconfigurations",
    ];
    review.kind.group == GROUP && EXEMPT_RESOURCES.contains(&review.kind.plural.as_ref())
}
