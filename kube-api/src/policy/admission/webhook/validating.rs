//! The `ValidatingAdmissionWebhook` plugin, which calls validating webhooks in parallel.

use std::sync::Arc;

use async_trait::async_trait;
use futures::future::join_all;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::Result;
use serde_json::Value;

use super::super::matching::{AdmissionAttributes, MatchedApiVersion};
use super::super::source::{AdmissionSource, SourceFactory};
use super::super::{Admission, Review};
use super::{AdmissionWebhook, WebhookType, start_source};
use crate::policy::auth::Authorizer;

const PLUGIN_NAME: &str = "ValidatingAdmissionWebhook";

#[derive(Debug)]
pub(in crate::policy::admission) struct ValidatingAdmissionWebhookPlugin {
    hooks: AdmissionSource<AdmissionWebhook>,
    authorizer: Arc<dyn Authorizer>,
}

#[async_trait]
impl Admission for ValidatingAdmissionWebhookPlugin {
    fn name(&self) -> &str {
        PLUGIN_NAME
    }

    fn handles(&self, review: &Review<'_>) -> bool {
        !self.hooks.for_request(review).is_empty()
    }

    async fn validate(
        &self,
        review: &Review<'_>,
        object: Option<&Value>,
        old: Option<&Value>,
        lookup: &dyn Lookup,
    ) -> Result<()> {
        self.call_all(&AdmissionAttributes::for_write(review, object, old, lookup)).await
    }

    async fn connect(&self, review: &Review<'_>, options: &Value, lookup: &dyn Lookup) -> Result<()> {
        self.call_all(&AdmissionAttributes::for_connect(review, options, lookup)).await
    }
}

impl ValidatingAdmissionWebhookPlugin {
    /// Loads the webhooks, and keeps them up to date.
    pub(in crate::policy::admission) async fn start(
        sources: &mut SourceFactory<'_>,
        authorizer: Arc<dyn Authorizer>,
    ) -> Result<Self> {
        let hooks = start_source(sources, PLUGIN_NAME, WebhookType::Validating).await?;
        Ok(Self { hooks, authorizer })
    }

    /// Calls all matching webhooks, and returns the first error in the order of the webhooks.
    async fn call_all(&self, attrs: &AdmissionAttributes<'_>) -> Result<()> {
        let hooks = self.hooks.for_request(attrs.review);
        let mut calls = Vec::new();
        for hook in hooks.iter() {
            if let Some(matched) = hook.should_call(attrs, &*self.authorizer).await? {
                let index = calls.len();
                calls.push(call_webhook(hook, matched, attrs, index));
            }
        }

        // A denial does not cancel the other calls, so that their warnings and audit annotations are recorded.
        join_all(calls).await.into_iter().collect()
    }
}

async fn call_webhook(
    hook: &AdmissionWebhook,
    matched: MatchedApiVersion,
    attrs: &AdmissionAttributes<'_>,
    index: usize,
) -> Result<()> {
    let object = matched.convert(attrs, attrs.object).await?;
    hook.call(attrs, &matched, object, index).await?;
    Ok(())
}
