//! What somebody may do, from somebody else.

use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use kube_api_storage::user::User;
use serde::Deserialize;

use super::ReviewVersion;
use super::answers::Answers;
use super::ask::ask;
use super::conditions::Conditions;
use super::review::{review, spec};
use crate::net::outbound::{Client, Target};
use crate::policy::auth::configuration::ConfigurationError;
use crate::policy::auth::{Attributes, Authorizer, Decision, Question, RuleList, Verdict};

/// Questions of this size and more are asked each time, in bytes: whoever sends them might want to fill the memory.
const MAX_QUESTION: usize = 10_000;

/// How a server that decides is asked.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct WebhookSettings {
    /// What messages call it. Default: `default`.
    pub name: String,
    /// The version of reviews that it gets. Default: `v1`.
    pub version: ReviewVersion,
    /// How long one answer may take. Default: 30 s.
    pub timeout: Duration,
    /// For how long a yes is good. Default: 5 min.
    pub authorized_time: Duration,
    /// For how long everything else is good. Default: 30 s.
    pub unauthorized_time: Duration,
    /// Whether nobody may do anything while it cannot be asked; else the next authorizer decides. Default: no.
    pub denies_on_failure: bool,
    /// Expressions over `request`, the specification of the review, that must hold for it to be asked. Default: none.
    pub match_conditions: Vec<String>,
}

impl Default for WebhookSettings {
    fn default() -> Self {
        Self {
            name: "default".to_owned(),
            version: ReviewVersion::V1,
            timeout: Duration::from_secs(30),
            authorized_time: Duration::from_secs(300),
            unauthorized_time: Duration::from_secs(30),
            denies_on_failure: false,
            match_conditions: Vec::new(),
        }
    }
}

/// A server that is sent a `SubjectAccessReview` for every request.
pub struct WebhookAuthorizer {
    client: Client,
    settings: WebhookSettings,
    conditions: Conditions,
    answers: Answers<Verdict>,
}

impl fmt::Debug for WebhookAuthorizer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WebhookAuthorizer").field("settings", &self.settings).finish_non_exhaustive()
    }
}

/// The status of such a review.
#[derive(Debug, Deserialize)]
struct Status {
    #[serde(default)]
    allowed: bool,
    #[serde(default)]
    denied: bool,
    #[serde(default)]
    reason: String,
}

impl From<Status> for Verdict {
    fn from(status: Status) -> Self {
        let reason = status.reason.into();
        match (status.denied, status.allowed) {
            (true, _) => Self::Deny(reason),
            (false, true) => Self::Allow(reason),
            (false, false) => Self::NoOpinion(reason),
        }
    }
}

impl WebhookAuthorizer {
    /// The server that a kubeconfig describes.
    ///
    /// # Errors
    /// If the file describes no server that can be called, or a condition makes no sense.
    pub fn new(kubeconfig: &Path, settings: WebhookSettings) -> Result<Self, ConfigurationError> {
        let mut errors = Vec::new();
        let conditions = Conditions::new(&settings.match_conditions, "matchConditions", &mut errors);
        if !errors.is_empty() {
            return Err(ConfigurationError::Fields(errors));
        }
        let target = Target::of_kubeconfig(kubeconfig).map_err(ConfigurationError::Connection)?;
        Ok(Self { client: Client::new(target), settings, conditions, answers: Answers::default() })
    }

    async fn answer(&self, question: &Question) -> Result<Verdict, String> {
        let spec = spec(question);
        if !self.conditions.hold(&spec)? {
            return Ok(Verdict::NoOpinion(Arc::default()));
        }
        let text = spec.to_string();
        if let Some(known) = self.answers.get(text.as_bytes()) {
            return Ok(known);
        }
        let review = review(&spec, self.settings.version);
        let status = ask(&self.client, &review, self.settings.timeout).await?;
        let status: Status = kube_api_compat::json::from_value(status)
            .map_err(|_| "the response is not a review".to_owned())?;
        let verdict = Verdict::from(status);
        if text.len() < MAX_QUESTION {
            let WebhookSettings { authorized_time, unauthorized_time, .. } = self.settings;
            let time = if verdict.is_allowed() { authorized_time } else { unauthorized_time };
            self.answers.put(text.as_bytes(), verdict.clone(), verdict.reason().len(), time);
        }
        Ok(verdict)
    }
}

#[async_trait]
impl Authorizer for WebhookAuthorizer {
    async fn authorize(&self, attributes: &Attributes) -> Decision {
        self.judge(&Question::new(attributes.clone())).await.into()
    }

    async fn judge(&self, question: &Question) -> Verdict {
        let answered = self.answer(question).await;
        answered.unwrap_or_else(|error| {
            let WebhookSettings { name, denies_on_failure, .. } = &self.settings;
            tracing::error!(name, error, denies_on_failure, "authorization webhook call failed");
            match denies_on_failure {
                true => Verdict::Deny(Arc::default()),
                false => Verdict::NoOpinion(Arc::default()),
            }
        })
    }

    async fn rules(&self, _user: &User, _namespace: &str) -> RuleList {
        let error = "webhook authorizer does not support user rule resolution".to_owned();
        RuleList { is_incomplete: true, error, ..RuleList::default() }
    }
}
