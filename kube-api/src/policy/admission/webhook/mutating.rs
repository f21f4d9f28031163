//! Webhooks that may change an object, asked one after another.

use async_trait::async_trait;
use kube_api_kinds::lookup::Lookup;
use kube_api_kinds::notes;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::patch::{PatchError, json_patch};
use serde_json::{Value, json};

use super::super::matching::{Matched, Write};
use super::super::{Admission, Review, action};
use super::call::Trouble;
use super::{Asking, Hook, is_exempt};

const PREFIX: &str = "mutation.webhook.admission.k8s.io/";
const STEP: &str = "MutatingAdmissionWebhook";

#[derive(Debug)]
pub(in crate::policy::admission) struct MutatingWebhooks(pub(in crate::policy::admission) Asking);

#[async_trait]
impl Admission for MutatingWebhooks {
    fn name(&self) -> &str {
        STEP
    }

    fn handles(&self, review: &Review<'_>) -> bool {
        !self.0.hooks.get().is_empty() && !is_exempt(review)
    }

    async fn admit(
        &self,
        review: &Review<'_>,
        object: &mut Value,
        old: Option<&Value>,
        lookup: &dyn Lookup,
    ) -> Result<()> {
        let hooks = self.0.hooks.get();
        notes::round(|round| round.begin(STEP, object));
        for (place, hook) in hooks.iter().enumerate() {
            let write = Write { review, action: action(review.operation), object: Some(object), old, lookup };
            let Some(matched) = hook.concerns(&write, &*self.0.authorizer).await? else { continue };
            let id = format!("{STEP}/{}/{place}/{}", hook.configuration, hook.name);
            let (calls, second) = notes::round(|round| (Some(round.calls(&id)), round.is_second));
            if calls == Some(false) {
                continue;
            }
            let changed = one(hook, &matched, &write, place).await?;
            let key = format!("{PREFIX}round_{}_index_{place}", u8::from(second));
            let value = json!({"configuration": hook.configuration, "webhook": hook.name, "mutated": changed.is_some()});
            notes::annotate(key, value.to_string());
            if let Some(changed) = changed {
                *object = changed;
                notes::round(notes::Round::changed);
            }
            if hook.wants_again {
                notes::round(|round| round.called.push(id));
            }
        }
        notes::round(|round| round.end(STEP, object));
        Ok(())
    }

    /// Nothing can be changed about a deletion, but who is registered for it is asked, and may refuse.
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
        self.refuse(&Write { review, action: action(review.operation), object, old, lookup }).await
    }

    async fn connect(&self, review: &Review<'_>, options: &Value, lookup: &dyn Lookup) -> Result<()> {
        let (action, object) = (super::super::CONNECT, Some(options));
        self.refuse(&Write { review, action, object, old: None, lookup }).await
    }
}

impl MutatingWebhooks {
    async fn refuse(&self, write: &Write<'_>) -> Result<()> {
        for (place, hook) in self.0.hooks.get().iter().enumerate() {
            if let Some(matched) = hook.concerns(write, &*self.0.authorizer).await?
                && one(hook, &matched, write, place).await?.is_some()
            {
                let name = &hook.name;
                let reason = "attempted to modify the object, which is not supported for this operation";
                return Err(Error::internal(format!("admission webhook {name:?} {reason}")));
            }
        }
        Ok(())
    }
}

/// What a webhook makes of the object, if it changes it.
async fn one(hook: &Hook, matched: &Matched, write: &Write<'_>, place: usize) -> Result<Option<Value>> {
    let before = matched.convert(write, write.object).await?;
    let answer = match hook.ask(write, matched, before.clone(), true).await {
        Ok(answer) => answer,
        Err(Trouble::Refused(error)) => return Err(error),
        Err(Trouble::Failed(failure)) if hook.overlooks(&failure, PREFIX, place) => return Ok(None),
        Err(Trouble::Failed(failure)) => return Err(Error::internal(failure)),
    };
    if answer.patch.is_empty() {
        return Ok(None);
    }
    let mut after = before.clone();
    json_patch(&mut after, &answer.patch).map_err(|error| match error {
        PatchError::TooDeep => {
            Error::bad_request(format!("the patch of a mutating webhook was refused: {error}"))
        }
        other => Error::internal(other),
    })?;
    if after == before {
        return Ok(None);
    }
    matched.restore(write, after).await.map(Some)
}
