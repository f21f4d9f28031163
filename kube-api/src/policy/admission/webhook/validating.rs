//! The `ValidatingAdmissionWebhook` plugin, which calls validating webhooks in parallel.

use async_trait::async_trait;
use futures::future::join_all;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::{Error, Result};
use serde_json::Value;

use super::super::matching::{AdmissionAttributes, MatchedApiVersion};
use super::super::{Admission, Review, operation_name};
use super::call::WebhookError;
use super::{AdmissionWebhook, WebhookSource};

const AUDIT_ANNOTATION_PREFIX: &str = "validating.webhook.admission.k8s.io/";

#[derive(Debug)]
pub(in crate::policy::admission) struct ValidatingAdmissionWebhookPlugin(
    pub(in crate::policy::admission) WebhookSource,
);

#[async_trait]
impl Admission for ValidatingAdmissionWebhookPlugin {
    fn name(&self) -> &str {
        "ValidatingAdmissionWebhook"
    }

    fn handles(&self, review: &Review<'_>) -> bool {
        !self.0.hooks.for_request(review).is_empty()
    }

    async fn validate(
        &self,
        review: &Review<'_>,
        object: Option<&Value>,
        old: Option<&Value>,
        lookup: &dyn Lookup,
    ) -> Result<()> {
        self.call_all(&AdmissionAttributes {
            review,
            operation: operation_name(review.operation),
            object,
            old,
            lookup,
        })
        .await
    }

    async fn connect(&self, review: &Review<'_>, options: &Value, lookup: &dyn Lookup) -> Result<()> {
        let action = super::super::CONNECT;
        let object = Some(options);
        self.call_all(&AdmissionAttributes { review, operation: action, object, old: None, lookup }).await
    }
}

impl ValidatingAdmissionWebhookPlugin {
    async fn call_all(&self, attrs: &AdmissionAttributes<'_>) -> Result<()> {
        let hooks = self.0.hooks.for_request(attrs.review);
        let mut matching = Vec::new();
        for hook in hooks.iter() {
            if let Some(matched) = hook.should_call(attrs, &*self.0.authorizer).await? {
                matching.push((hook, matched));
            }
        }
        let calls =
            matching.iter().enumerate().map(|(at, (hook, matched))| call_webhook(hook, matched, attrs, at));
        join_all(calls).await.into_iter().collect()
    }
}

async fn call_webhook(
    hook: &AdmissionWebhook,
    matched: &MatchedApiVersion,
    attrs: &AdmissionAttributes<'_>,
    index: usize,
) -> Result<()> {
    let object = matched.convert(attrs, attrs.object).await?;
    match hook.call(attrs, matched, object, false).await {
        Ok(_) => Ok(()),
        Err(WebhookError::Rejected(error)) => Err(error),
        Err(WebhookError::CallFailed(failure)) if hook.ignores_failures => {
            hook.record_fail_open(&attrs.review.context.recorder, &failure, AUDIT_ANNOTATION_PREFIX, index);
            Ok(())
        }
        Err(WebhookError::CallFailed(failure)) => Err(Error::internal(failure)),
    }
}
