//! Mutating and validating admission webhooks.
//!
//! Each [`AdmissionWebhook`] is recompiled whenever a webhook configuration changes. The [`mutating`]
//! webhooks are called sequentially, in the order of their configurations' names, and the [`validating`] ones
//! in parallel. Writes to webhook configurations and admission policies bypass all webhooks
//! but those from manifests, so that a lockout can always be undone.

mod call;
mod error;
mod metrics;
mod mutating;
mod review;
mod validating;

use std::sync::LazyLock;
use std::time::Duration;

use kube_api_cel::Environment;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::gates::BehaviorGate;
use kube_api_schema::object::{list, meta, text};
use serde_json::Value;
use tokio::time::Instant;

use super::AdmissionMetrics;
use super::expression::{CelInputs, MatchConditions, environment};
use super::matching::{AdmissionAttributes, MatchedApiVersion, RequestMatcher};
use super::metrics::MatchConditionLabels;
use super::source::{AdmissionSource, SourceFactory};
use crate::catalog::view::{StaticGroupResource, WatchedObjects};
use crate::net::outbound::{OutboundClient, OutboundTarget};
use crate::policy::auth::Authorizer;
use error::ClientConfigError;
use review::ReviewVersion;

pub(super) use mutating::MutatingAdmissionWebhookPlugin;
pub(super) use validating::ValidatingAdmissionWebhookPlugin;

pub(super) const GROUP: &str = "admissionregistration.k8s.io";
pub(super) const MUTATING: &[StaticGroupResource] = &[(GROUP, "mutatingwebhookconfigurations")];
pub(super) const VALIDATING: &[StaticGroupResource] = &[(GROUP, "validatingwebhookconfigurations")];

const DEFAULT_TIMEOUT_SECONDS: u64 = 10;
const MAX_TIMEOUT_SECONDS: u64 = 30;

/// The CEL environment of match conditions. A webhook has no `params`.
static ENVIRONMENT: LazyLock<Environment> = LazyLock::new(|| environment(false));

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WebhookType {
    Mutating,
    Validating,
}

impl WebhookType {
    fn resources(self) -> &'static [StaticGroupResource] {
        match self {
            Self::Mutating => MUTATING,
            Self::Validating => VALIDATING,
        }
    }

    /// Returns the value of the `type` metric label.
    fn metric_label(self) -> &'static str {
        match self {
            Self::Mutating => "admit",
            Self::Validating => "validating",
        }
    }

    fn audit_annotation_prefix(self) -> &'static str {
        match self {
            Self::Mutating => "mutation.webhook.admission.k8s.io/",
            Self::Validating => "validating.webhook.admission.k8s.io/",
        }
    }
}

/// One compiled webhook from a mutating or validating webhook configuration.
#[derive(Debug)]
struct AdmissionWebhook {
    configuration: String,
    name: String,
    webhook_type: WebhookType,
    matcher: RequestMatcher,
    conditions: MatchConditions,
    /// Whether `failurePolicy` is `Ignore`, so that a request proceeds if the call fails.
    ignores_failures: bool,
    /// Whether `sideEffects` allows calling the webhook for dry-run requests.
    supports_dry_run: bool,
    /// Whether `reinvocationPolicy` is `IfNeeded`.
    reinvoke_if_needed: bool,
    timeout: Duration,
    /// The `AdmissionReview` version sent to the webhook. If it accepts no known one, each call fails.
    review_version: Option<ReviewVersion>,
    metrics: AdmissionMetrics,
    /// An unusable `clientConfig` is kept as its error, which fails each call under the `failurePolicy`.
    client: Result<OutboundClient, ClientConfigError>,
}

/// Loads the webhooks of one type for `plugin`, and keeps them up to date.
async fn start_source(
    sources: &mut SourceFactory<'_>,
    plugin: &'static str,
    webhook_type: WebhookType,
) -> Result<AdmissionSource<AdmissionWebhook>> {
    let metrics = sources.metrics.clone();
    let balances_calls = sources.reader.has_gate(BehaviorGate::WebhookRoundTripLoadBalancing);
    sources
        .start(plugin, webhook_type.resources(), move |objects: &WatchedObjects| {
            compile_webhooks(objects, webhook_type, &metrics, balances_calls)
        })
        .await
}

/// Compiles the webhooks of all configurations of one type.
fn compile_webhooks(
    objects: &WatchedObjects,
    webhook_type: WebhookType,
    metrics: &AdmissionMetrics,
    balances_calls: bool,
) -> Vec<AdmissionWebhook> {
    let mut webhooks = Vec::new();
    for (group, plural) in webhook_type.resources() {
        for configuration in objects.list(group, plural) {
            let name = meta(configuration, "name");
            for spec in list(configuration, "/webhooks") {
                let mut webhook = AdmissionWebhook::new(name, spec, webhook_type, metrics.clone());
                if let Ok(client) = &mut webhook.client {
                    client.balances_calls = balances_calls;
                }
                webhooks.push(webhook);
            }
        }
    }
    webhooks
}

impl AdmissionWebhook {
    fn new(configuration: &str, spec: &Value, webhook_type: WebhookType, metrics: AdmissionMetrics) -> Self {
        let timeout_seconds = spec["timeoutSeconds"].as_u64().unwrap_or(DEFAULT_TIMEOUT_SECONDS);
        let target = OutboundTarget::new(&spec["clientConfig"]);
        let client = target.map(OutboundClient::new).map_err(ClientConfigError::from);

        Self {
            configuration: configuration.to_owned(),
            name: text(spec, "/name").to_owned(),
            webhook_type,
            matcher: RequestMatcher::new(spec),
            conditions: MatchConditions::new(&ENVIRONMENT, spec),
            ignores_failures: text(spec, "/failurePolicy") == "Ignore",
            supports_dry_run: matches!(text(spec, "/sideEffects"), "None" | "NoneOnDryRun"),
            reinvoke_if_needed: text(spec, "/reinvocationPolicy") == "IfNeeded",
            timeout: Duration::from_secs(timeout_seconds.clamp(1, MAX_TIMEOUT_SECONDS)),
            review_version: preferred_review_version(spec),
            metrics,
            client,
        }
    }

    /// Returns the API version in which to send the object to the webhook, if its rules and `matchConditions`
    /// match the request.
    async fn should_call(
        &self,
        attrs: &AdmissionAttributes<'_>,
        authorizer: &dyn Authorizer,
    ) -> Result<Option<MatchedApiVersion>> {
        let Some(matched) = self.matcher.matches(attrs).await? else { return Ok(None) };
        if self.conditions.is_empty() {
            return Ok(Some(matched));
        }

        let inputs = CelInputs::new(attrs, &matched).await?;
        let started = Instant::now();
        let result = self.conditions.all_match(authorizer, attrs.review.user, &ENVIRONMENT, &inputs).await;
        let labels = MatchConditionLabels {
            name: &self.name,
            kind: "webhook",
            step: self.webhook_type.metric_label(),
            operation: attrs.operation,
        };
        self.metrics.record_match_conditions(labels, started.elapsed(), &result);

        match result {
            Ok(true) => Ok(Some(matched)),
            Ok(false) => Ok(None),
            Err(_) if self.ignores_failures => {
                // The error is left out, because it may quote the object, which may be a Secret.
                tracing::debug!(
                    webhook = self.name,
                    "skipping an admission webhook whose match conditions failed"
                );
                Ok(None)
            }
            Err(error) => Err(Error::forbidden(attrs.review.target(), error)),
        }
    }
}

/// Returns the first of a webhook's `admissionReviewVersions` that the server supports.
fn preferred_review_version(spec: &Value) -> Option<ReviewVersion> {
    list(spec, "/admissionReviewVersions").iter().filter_map(Value::as_str).find_map(ReviewVersion::parse)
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
