//! Webhooks: servers that are asked about writes.
//!
//! [`Hooks`] are compiled from the configurations whenever one changes. [`mutating`] webhooks are called one after another, in the order of
//! their configurations' names, [`validating`] ones all at once. Writes of the configurations themselves, and of policies, are never asked
//! about: who locks himself out could not help himself.

mod call;
mod count;
mod mutating;
mod review;
mod validating;

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use kube_api_cel::Environment;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::{meta, text};
use serde_json::Value;
use tokio::time::Instant;

use super::Counts;
use super::expression::{Conditions, Data, environment};
use super::matching::{Matched, Matching, Write};
use crate::catalog::view::{KindName, Objects, View};
use crate::net::outbound::{Client, Target};
use crate::policy::auth::Authorizer;

pub(super) use mutating::MutatingWebhooks;
pub(super) use validating::ValidatingWebhooks;

pub(super) const GROUP: &str = "admissionregistration.k8s.io";
pub(super) const MUTATING: &[KindName] = &[(GROUP, "mutatingwebhookconfigurations")];
pub(super) const VALIDATING: &[KindName] = &[(GROUP, "validatingwebhookconfigurations")];

static ENVIRONMENT: LazyLock<Environment> = LazyLock::new(|| environment(false));

/// The webhooks of all configurations.
pub(super) type Hooks = Vec<Hook>;

/// A webhook.
#[derive(Debug)]
pub(super) struct Hook {
    configuration: String,
    name: String,
    matching: Matching,
    conditions: Conditions,
    /// Whether a write goes on when the webhook cannot be asked.
    ignores_failures: bool,
    /// Whether it may be asked about writes that do not happen.
    takes_dry_run: bool,
    /// Whether it wants to see what others change after it.
    wants_again: bool,
    timeout: Duration,
    /// The version of reviews that it gets: `v1` or `v1beta1`.
    version: Option<&'static str>,
    /// What metrics call its kind: `admit` or `validating`.
    ty: &'static str,
    counts: Counts,
    client: Result<Client, String>,
}

/// The webhooks of the configurations of one kind.
pub(super) fn hooks(objects: &Objects, kind: KindName, counts: &Counts) -> Hooks {
    let ty = if kind == MUTATING[0] { "admit" } else { "validating" };
    let configurations = objects.of(kind.0, kind.1);
    let webhooks = configurations.flat_map(|configuration| {
        let webhooks = configuration.get("webhooks").and_then(Value::as_array).into_iter().flatten();
        webhooks.map(|webhook| Hook::new(meta(configuration, "name"), webhook, ty, counts.clone()))
    });
    webhooks.collect()
}

impl Hook {
    fn new(configuration: &str, webhook: &Value, ty: &'static str, counts: Counts) -> Self {
        let versions = webhook.get("admissionReviewVersions").and_then(Value::as_array);
        let mut versions = versions.into_iter().flatten().filter_map(Value::as_str);
        let seconds = webhook.get("timeoutSeconds").and_then(Value::as_u64).unwrap_or(10);
        Self {
            configuration: configuration.to_owned(),
            name: text(webhook, "/name").to_owned(),
            matching: Matching::new(webhook),
            conditions: Conditions::new(&ENVIRONMENT, webhook.get("matchConditions")),
            ignores_failures: text(webhook, "/failurePolicy") == "Ignore",
            takes_dry_run: matches!(text(webhook, "/sideEffects"), "None" | "NoneOnDryRun"),
            wants_again: text(webhook, "/reinvocationPolicy") == "IfNeeded",
            timeout: Duration::from_secs(seconds.clamp(1, 30)),
            version: versions
                .find_map(|version| ["v1", "v1beta1"].into_iter().find(|known| *known == version)),
            ty,
            counts,
            client: Target::new(webhook.get("clientConfig").unwrap_or(&Value::Null)).map(Client::new),
        }
    }

    /// As what it is asked about a write, if it is.
    async fn concerns(&self, write: &Write<'_>, authorizer: &dyn Authorizer) -> Result<Option<Matched>> {
        let Some(matched) = self.matching.matches(write, false).await? else { return Ok(None) };
        if self.conditions.is_empty() {
            return Ok(Some(matched));
        }
        let data = Data::new(write, &matched).await?;
        let started = Instant::now();
        let holds = self.conditions.hold(authorizer, write.review.user, &ENVIRONMENT, &data).await;
        let labels = [self.name.as_str(), "webhook", self.ty, write.action.0];
        self.counts.condition(labels, started.elapsed(), &holds);
        match holds {
            Ok(holds) => Ok(holds.then_some(matched)),
            Err(_) if self.ignores_failures => Ok(None),
            Err(error) => Err(Error::forbidden(write.review.target(), error)),
        }
    }
}

/// What both steps need.
#[derive(Debug)]
pub(super) struct Asking {
    pub(super) hooks: View<Hooks>,
    pub(super) authorizer: Arc<dyn Authorizer>,
}

/// Whether nobody is asked about writes of this kind: it says whom to ask.
pub(super) fn is_exempt(write: &super::Review<'_>) -> bool {
    const KINDS: [&str; 6] = [
        "mutatingadmissionpolicies",
        "mutatingadmissionpolicybindings",
        "mutatingwebhookconfigurations",
        "validatingadmissionpolicies",
        "validatingadmissionpolicybindings",
        "validatingwebhookconfigurations",
    ];
    write.kind.group == GROUP && KINDS.contains(&write.kind.plural.as_ref())
}
