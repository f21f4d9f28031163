//! Asking one webhook.

use http::StatusCode;
use kube_api_kinds::notes;
use kube_api_schema::error::Error;
use serde_json::Value;
use tokio::time::Instant;

use super::super::expression::request;
use super::super::matching::{Matched, Write};
use super::Hook;
use super::review::{self, Answer};

/// Why there is no answer that lets a write go on.
#[derive(Debug)]
pub(super) enum Trouble {
    /// The webhook could not be asked.
    Failed(String),
    /// It says no, or may not be asked.
    Refused(Error),
}

impl Hook {
    /// Asks about a write; `object` is what it is about now.
    pub(super) async fn ask(
        &self,
        write: &Write<'_>,
        matched: &Matched,
        object: Value,
        mutating: bool,
    ) -> Result<Answer, Trouble> {
        let started = Instant::now();
        let answer = self.asked(write, matched, object, mutating).await;
        self.count(write.action.0, started.elapsed(), &answer);
        answer
    }

    async fn asked(
        &self,
        write: &Write<'_>,
        matched: &Matched,
        object: Value,
        mutating: bool,
    ) -> Result<Answer, Trouble> {
        let name = &self.name;
        if write.review.dry_run && !self.takes_dry_run {
            let reason = format!("admission webhook {name:?} does not support dry run");
            return Err(Trouble::Refused(Error::bad_request(reason)));
        }
        let answer = self.exchange(write, matched, object, mutating).await;
        let answer =
            answer.map_err(|reason| Trouble::Failed(format!("failed calling webhook {name:?}: {reason}")))?;
        for (key, value) in &answer.annotations {
            notes::annotate(format!("{name}/{key}"), value.clone());
        }
        answer.warnings.iter().cloned().for_each(notes::warn);
        if answer.allowed {
            return Ok(answer);
        }
        Err(Trouble::Refused(Error::Refused(Box::new(review::refusal(name, answer.status)))))
    }

    async fn exchange(
        &self,
        write: &Write<'_>,
        matched: &Matched,
        object: Value,
        mutating: bool,
    ) -> Result<Answer, String> {
        let none = "could not create admission objects: webhook does not accept known AdmissionReview versions (v1, v1beta1)";
        let version = self.version.ok_or(none)?;
        let client = self.client.as_ref().map_err(|error| format!("could not get REST client: {error}"))?;
        let old = matched.convert(write, write.old).await.map_err(|error| error.to_string())?;
        let uid = uuid::Uuid::new_v4().to_string();
        let question = review::question(version, &uid, request(write, matched), object, old);
        let reply = client.post(write.lookup, question.to_string().into(), self.timeout).await;
        let reply = reply.map_err(|error| format!("failed to call webhook: {error}"))?;
        // What stands in any other answer is a stranger's, and not repeated.
        if !matches!(reply.status, StatusCode::OK | StatusCode::CREATED | StatusCode::ACCEPTED) {
            return Err(format!("failed to call webhook: the server answered {}", reply.status));
        }
        let answer = review::answer(version, &uid, mutating, &reply.body);
        answer.map_err(|error| format!("received invalid webhook response: {error}"))
    }

    /// Whether a failure is overlooked; it is named in the audit event then.
    pub(super) fn overlooks(&self, failure: &str, prefix: &str, place: usize) -> bool {
        if self.ignores_failures {
            tracing::warn!(webhook = self.name, failure, "admission webhook call failed, failing open");
            self.counts.webhooks.overlooked.of([&self.name, self.ty]).inc();
            notes::annotate(format!("failed-open.{prefix}round_0_index_{place}"), self.name.clone());
        }
        self.ignores_failures
    }
}
