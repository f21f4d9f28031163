//! The `MutatingAdmissionWebhook` plugin, which calls mutating webhooks sequentially.

use async_trait::async_trait;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::decode::decode_embedded_json;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::patch::{PatchError, json_patch};
use serde_json::{Value, json};

use super::super::matching::{AdmissionAttributes, MatchedApiVersion};
use super::super::{Admission, AdmissionContext, Review, operation_name};
use super::call::WebhookError;
use super::{AdmissionWebhook, WebhookSource};

const AUDIT_ANNOTATION_PREFIX: &str = "mutation.webhook.admission.k8s.io/";
const PLUGIN_NAME: &str = "MutatingAdmissionWebhook";

#[derive(Debug)]
pub(in crate::policy::admission) struct MutatingAdmissionWebhookPlugin(
    pub(in crate::policy::admission) WebhookSource,
);

#[async_trait]
impl Admission for MutatingAdmissionWebhookPlugin {
    fn name(&self) -> &str {
        PLUGIN_NAME
    }

    fn handles(&self, review: &Review<'_>) -> bool {
        !self.0.hooks.for_request(review).is_empty()
    }

    async fn admit(
        &self,
        review: &Review<'_>,
        object: &mut Value,
        old: Option<&Value>,
        lookup: &dyn Lookup,
    ) -> Result<()> {
        let hooks = self.0.hooks.for_request(review);
        let reinvocation = &review.context.reinvocation;
        reinvocation.begin(PLUGIN_NAME, object);

        for (index, hook) in hooks.iter().enumerate() {
            let attrs = AdmissionAttributes {
                review,
                operation: operation_name(review.operation),
                object: Some(object),
                old,
                lookup,
            };
            let Some(matched) = hook.should_call(&attrs, &*self.0.authorizer).await? else { continue };
            let id = reinvocation_id(hook, hooks.iter().take(index));
            if !reinvocation.should_invoke(&id) {
                continue;
            }

            let changed = call_and_patch(hook, &matched, &attrs, index).await?;
            let key = format!("{AUDIT_ANNOTATION_PREFIX}round_{}_index_{index}", reinvocation.round());
            let value = json!({"configuration": hook.configuration, "webhook": hook.name, "mutated": changed.is_some()});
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
        self.call_without_mutation(&AdmissionAttributes {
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
        self.call_without_mutation(&AdmissionAttributes {
            review,
            operation: action,
            object,
            old: None,
            lookup,
        })
        .await
    }
}

impl MutatingAdmissionWebhookPlugin {
    async fn call_without_mutation(&self, attrs: &AdmissionAttributes<'_>) -> Result<()> {
        for (index, hook) in self.0.hooks.for_request(attrs.review).iter().enumerate() {
            if let Some(matched) = hook.should_call(attrs, &*self.0.authorizer).await?
                && call_and_patch(hook, &matched, attrs, index).await?.is_some()
            {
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
    let response = match hook.call(attrs, matched, before.clone(), true).await {
        Ok(response) => response,
        Err(WebhookError::Rejected(error)) => return Err(error),
        Err(WebhookError::CallFailed(failure)) if hook.ignores_failures => {
            hook.record_fail_open(&attrs.review.context.recorder, &failure, AUDIT_ANNOTATION_PREFIX, index);
            return Ok(None);
        }
        Err(WebhookError::CallFailed(failure)) => return Err(Error::internal(failure)),
    };
    if response.patch.is_empty() {
        return Ok(None);
    }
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
    Ok((attrs.object != Some(&after)).then_some(after))
}

fn annotate_patch(context: &AdmissionContext<'_>, hook: &AdmissionWebhook, index: usize, patch: &[u8]) {
    let Ok(Value::Array(patch)) = decode_embedded_json(patch) else { return };
    if !patch.is_empty() {
        let value = json!({"configuration": hook.configuration, "webhook": hook.name,
            "patch": patch, "patchType": "JSONPatch"});
        context.recorder.annotate_patch(context.reinvocation.round(), index, value.to_string());
    }
}
