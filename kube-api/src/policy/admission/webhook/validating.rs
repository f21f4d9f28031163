//! Webhooks that may refuse a write, asked all at once.

use async_trait::async_trait;
use futures::future::join_all;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::{Error, Result};
use serde_json::Value;

use super::super::matching::{Matched, Write};
use super::super::{Admission, Review, action};
use super::call::Trouble;
use super::{Asking, Hook, is_exempt};

const PREFIX: &str = "validating.webhook.admission.k8s.io/";

#[derive(Debug)]
pub(in crate::policy::admission) struct ValidatingWebhooks(pub(in crate::policy::admission) Asking);

#[async_trait]
impl Admission for ValidatingWebhooks {
    fn name(&self) -> &str {
        "ValidatingAdmissionWebhook"
    }

    fn handles(&self, review: &Review<'_>) -> bool {
        !self.0.hooks.get().is_empty() && !is_exempt(review)
    }

    async fn validate(
        &self,
        review: &Review<'_>,
        object: Option<&Value>,
        old: Option<&Value>,
        lookup: &dyn Lookup,
    ) -> Result<()> {
        self.all(&Write { review, action: action(review.operation), object, old, lookup }).await
    }

    async fn connect(&self, review: &Review<'_>, options: &Value, lookup: &dyn Lookup) -> Result<()> {
        let (action, object) = (super::super::CONNECT, Some(options));
        self.all(&Write { review, action, object, old: None, lookup }).await
    }
}

impl ValidatingWebhooks {
    async fn all(&self, write: &Write<'_>) -> Result<()> {
        let hooks = self.0.hooks.get();
        let mut concerned = Vec::new();
        for hook in hooks.iter() {
            if let Some(matched) = hook.concerns(write, &*self.0.authorizer).await? {
                concerned.push((hook, matched));
            }
        }
        let answers = concerned.iter().enumerate().map(|(at, (hook, matched))| one(hook, matched, write, at));
        join_all(answers).await.into_iter().collect()
    }
}

async fn one(hook: &Hook, matched: &Matched, write: &Write<'_>, place: usize) -> Result<()> {
    let object = matched.convert(write, write.object).await?;
    match hook.ask(write, matched, object, false).await {
        Ok(_) => Ok(()),
        Err(Trouble::Refused(error)) => Err(error),
        Err(Trouble::Failed(failure)) if hook.overlooks(&failure, PREFIX, place) => Ok(()),
        Err(Trouble::Failed(failure)) => Err(Error::internal(failure)),
    }
}
