//! What is counted of one webhook.

use std::time::Duration;

use kube_api_schema::error::Error;

use super::Hook;
use super::call::Trouble;
use super::review::Answer;

/// Codes above this one are counted as this: a webhook may answer any number.
const HIGHEST: u16 = 600;

impl Hook {
    /// Counts an answer, or that there was none. A failure that is overlooked is no rejection.
    pub(super) fn count(&self, action: &str, took: Duration, answer: &Result<Answer, Trouble>) {
        let (error, code) = match answer {
            Ok(_) => (None, 200),
            Err(Trouble::Failed(_)) => (Some("calling_webhook_error"), 503),
            Err(Trouble::Refused(error @ Error::Refused(_))) => (Some("no_error"), error.code().as_u16()),
            Err(Trouble::Refused(_)) => (Some("apiserver_internal_error"), 0),
        };
        let overlooked = self.ignores_failures && matches!(answer, Err(Trouble::Failed(_)));
        let (name, ty, code) = (self.name.as_str(), self.ty, code.min(HIGHEST).to_string());
        let error = error.filter(|_| !overlooked);
        let rejected = if error.is_some() { "true" } else { "false" };
        self.counts.webhooks.times.of([name, ty, action, rejected]).observe(took.as_secs_f64());
        self.counts.webhooks.requests.of([name, ty, action, &code, rejected]).inc();
        if let Some(error) = error {
            self.counts.webhooks.rejections.of([name, ty, action, error, &code]).inc();
        }
    }
}
