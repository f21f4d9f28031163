//! The `MutatingAdmissionWebhook` plugin, which calls mutating webhooks sequentially.

use std::sync::Arc;

use async_trait::async_trait;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::decode::decode_embedded_json;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::patch::{PatchError, json_patch};
use serde_json::{Value, json};

use super::super::matching::{AdmissionAttributes, MatchedApiVersion};
use super::super::source::{AdmissionSource, SourceFactory};
use super::super::{Admission, AdmissionContext, Review};
use super::{AdmissionWebhook, WebhookType, start_source};
use crate::policy::auth::Authorizer;

const PLUGIN_NAME: &str = "MutatingAdmissionWebhook";

#[derive(Debug)]
pub(in crate::policy::admission) struct MutatingAdmissionWebhookPlugin {
    hooks: AdmissionSource<AdmissionWebhook>,
    authorizer: Arc<dyn Authorizer>,
}

#[async_trait]
impl Admission for MutatingAdmissionWebhookPlugin {
    fn name(&self) -> &str {
        PLUGIN_NAME
    }

    fn handles(&self, review: &Review<'_>) -> bool {
        !self.hooks.for_request(review).is_empty()
    }

    async fn admit(
        &self,
        review: &Review<'_>,
        object: &mut Value,
        old: Option<&Value>,
        lookup: &dyn Lookup,
    ) -> Result<()> {
        let hooks = self.hooks.for_request(review);
        let reinvocation = &review.context.reinvocation;
        reinvocation.begin(PLUGIN_NAME, object);

        for (index, hook) in hooks.iter().enumerate() {
            let attrs = AdmissionAttributes::for_write(review, Some(object), old, lookup);
            let Some(matched) = hook.should_call(&attrs, &*self.authorizer).await? else { continue };
            let id = reinvocation_id(hook, hooks.iter().take(index));
            if !reinvocation.should_invoke(&id) {
                continue;
            }

            let changed = call_and_patch(hook, &matched, &attrs, index).await?;
            let prefix = WebhookType::Mutating.audit_annotation_prefix();
            let key = format!("{prefix}round_{}_index_{index}", reinvocation.round());
            let value = json!({
                "configuration": hook.configuration,
                "webhook": hook.name,
                "mutated": changed.is_some(),
            });
            review.context.recorder.annotate(key, value.to_string());

            // The mutation is recorded first, so that a webhook is not reinvoked for its own change.
            if let Some(changed) = changed {
                *object = changed;
                reinvocation.record_mutation();
            }
            if hook.reinvoke_if_needed {
                reinvocation.add_reinvocable(id);
            }
        }

        reinvocation.end(PLUGIN_NAME, object);
        Ok(())
    }

    /// Calls the mutating webhooks for a delete. They cannot mutate anything, but may deny the request.
    async fn validate(
        &self,
        review: &Review<'_>,
        object: Option<&Value>,
        old: Option<&Value>,
        lookup: &dyn Lookup,
    ) -> Result<()> {
        if object.is_some() {
            return Ok(());
        }
        self.call_without_mutation(&AdmissionAttributes::for_write(review, None, old, lookup)).await
    }

    async fn connect(&self, review: &Review<'_>, options: &Value, lookup: &dyn Lookup) -> Result<()> {
        self.call_without_mutation(&AdmissionAttributes::for_connect(review, options, lookup)).await
    }
}

impl MutatingAdmissionWebhookPlugin {
    /// Loads the webhooks, and keeps them up to date.
    pub(in crate::policy::admission) async fn start(
        sources: &mut SourceFactory<'_>,
        authorizer: Arc<dyn Authorizer>,
    ) -> Result<Self> {
        let hooks = start_source(sources, PLUGIN_NAME, WebhookType::Mutating).await?;
        Ok(Self { hooks, authorizer })
    }

    /// Calls the webhooks for a request that they may only allow or deny.
    async fn call_without_mutation(&self, attrs: &AdmissionAttributes<'_>) -> Result<()> {
        for (index, hook) in self.hooks.for_request(attrs.review).iter().enumerate() {
            let Some(matched) = hook.should_call(attrs, &*self.authorizer).await? else { continue };

            let changed = call_and_patch(hook, &matched, attrs, index).await?;
            if changed.is_some() {
                let name = &hook.name;
                let reason = "attempted to modify the object, which is not supported for this operation";
                return Err(Error::internal(format!("admission webhook {name:?} {reason}")));
            }
        }
        Ok(())
    }
}

/// Identifies a webhook in both rounds. Its index would not, since configurations can come and go between them.
/// A configuration that was created through `v1beta1` may repeat a name.
fn reinvocation_id<'h>(
    hook: &AdmissionWebhook,
    earlier: impl Iterator<Item = &'h AdmissionWebhook>,
) -> String {
    let duplicates =
        earlier.filter(|other| other.configuration == hook.configuration && other.name == hook.name);
    format!("{PLUGIN_NAME}/{}/{}/{}", hook.configuration, hook.name, duplicates.count())
}

/// Calls one webhook and returns the patched object, or `None` if it is unchanged.
async fn call_and_patch(
    hook: &AdmissionWebhook,
    matched: &MatchedApiVersion,
    attrs: &AdmissionAttributes<'_>,
    index: usize,
) -> Result<Option<Value>> {
    let before = matched.convert(attrs, attrs.object).await?;
    let Some(response) = hook.call(attrs, matched, before.clone(), index).await? else { return Ok(None) };
    if response.patch.is_empty() {
        return Ok(None);
    }

    // The call has succeeded, so a patch that does not apply fails the request under any `failurePolicy`.
    let mut after = before.clone();
    json_patch(&mut after, &response.patch).map_err(|error| match error {
        PatchError::TooDeep => {
            Error::bad_request(format!("the patch of a mutating webhook was refused: {error}"))
        }
        other => Error::internal(other),
    })?;
    annotate_patch(attrs.review.context, hook, index, &response.patch);
    if after == before {
        return Ok(None);
    }

    // A patch that only adds unknown fields to a built-in kind is no reason to reinvoke other webhooks.
    let after = matched.convert_back(attrs, after).await?;
    if attrs.object == Some(&after) { Ok(None) } else { Ok(Some(after)) }
}

/// Adds a webhook's patch to the audit event, unless it has no operations.
fn annotate_patch(context: &AdmissionContext<'_>, hook: &AdmissionWebhook, index: usize, patch: &[u8]) {
    let Ok(Value::Array(operations)) = decode_embedded_json(patch) else { return };
    if operations.is_empty() {
        return;
    }

    let value = json!({
        "configuration": hook.configuration,
        "webhook": hook.name,
        "patch": operations,
        "patchType": "JSONPatch",
    });
    context.recorder.annotate_patch(context.reinvocation.round(), index, value.to_string());
}
