//! `pods/eviction`: a delete that asks the pod's disruption budget first.

use std::sync::Arc;

use kube_api_kinds::apply::Live;
use kube_api_kinds::kinds::Part;
use kube_api_kinds::notes;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::{is_deleting, meta, text};
use kube_api_storage::request::{DeleteOptions, Query, WriteOptions};
use kube_api_storage::user::User;
use serde_json::{Value, json};

use super::{Output, disruption, done};
use crate::policy::admission::{Operation, Shown};
use crate::registry::{Proposal, Registry, Subject};

/// How often an eviction is tried again when somebody else was faster.
const ATTEMPTS: usize = 20;

pub(super) async fn evict(
    registry: &Registry,
    subject: &Subject,
    mut eviction: Value,
    options: &WriteOptions,
) -> Result<Output> {
    // Before a budget gives anything away.
    let review = subject.review(Operation::Create, options.dry_run);
    registry.admission.admit(&*registry.reader, &review, &mut eviction, None, &mut Shown::default()).await?;
    registry.admission.check(&*registry.reader, &review, Some(&eviction), None, &Shown::default()).await?;
    notes::decide();
    let body = eviction.get("deleteOptions").filter(|o| !o.is_null());
    let mut deletion = DeleteOptions::parse(&Query::default(), body)?;
    deletion.dry_run |= options.dry_run;
    let options = WriteOptions { dry_run: deletion.dry_run, ..options.clone() };
    for _ in 0..ATTEMPTS {
        let pod = registry.get(subject).await?.value(&subject.kind)?;
        if counts(&pod) {
            return protected(registry, subject, &pod, deletion, &options).await;
        }
        // Should it begin to count meanwhile, its budget must be asked after all.
        let is_pending = text(&pod, "/status/phase") == "Pending" && !is_deleting(&pod);
        let version = is_pending.then(|| meta(&pod, "resourceVersion").to_owned());
        let attempt = DeleteOptions { version: deletion.version.clone().or(version), ..deletion.clone() };
        match delete(registry, subject, attempt, &options).await {
            Err(Error::Conflict { .. }) if deletion.version.is_none() => {}
            result => return result.map(|()| done()),
        }
    }
    Err(Error::modified(subject.target()))
}

/// Whether a budget counts the pod: it has begun, and has not ended.
fn counts(pod: &Value) -> bool {
    !matches!(text(pod, "/status/phase"), "Succeeded" | "Failed" | "Pending") && !is_deleting(pod)
}

async fn protected(
    registry: &Registry,
    subject: &Subject,
    pod: &Value,
    mut deletion: DeleteOptions,
    options: &WriteOptions,
) -> Result<Output> {
    let budgets = registry.all("policy", "poddisruptionbudgets", &subject.namespace).await?;
    let budgets: Vec<Arc<Value>> =
        budgets.into_iter().filter(|budget| disruption::covers(budget, pod)).collect();
    let mut unasked = None;
    match budgets.as_slice() {
        [] => {}
        [budget] if disruption::is_free(budget, pod) => {
            // Only as it was seen: should it become healthy, it counts.
            if deletion.version.is_none() {
                deletion.version = Some(meta(pod, "resourceVersion").to_owned());
                unasked = Some(meta(budget, "name"));
            }
        }
        [budget] => reserve(registry, subject, meta(budget, "name"), options).await?,
        _ => return Ok(several()),
    }
    match (delete(registry, subject, deletion, options).await, unasked) {
        (Err(Error::Conflict { .. }), Some(budget)) => Err(disruption::unsettled(budget)),
        (result, _) => result.map(|()| done()),
    }
}

/// Takes one of the disruptions that a budget allows.
async fn reserve(registry: &Registry, pod: &Subject, name: &str, options: &WriteOptions) -> Result<()> {
    let kind = registry.kind("policy", "v1", "poddisruptionbudgets")?;
    let server = User::server();
    let mut budget = Subject::new(&kind, &pod.namespace, name, server);
    "status".clone_into(&mut budget.subresource);
    let now = registry.config.clock.rfc3339();
    for _ in 0..ATTEMPTS {
        let take = |live: &Live| disruption::take(&live.object, &pod.name, &now).map(Proposal::from);
        match registry.change(&budget, Part::Status, options, take).await {
            Err(Error::Conflict { .. }) => {}
            result => return result.map(drop),
        }
    }
    let message = format!("Timeout: couldn't update PodDisruptionBudget {name:?} due to conflicts");
    Err(Error::Timeout { message, retry_after: 10, too_large_version: false })
}

/// Says in the pod's status why it goes, and deletes it.
async fn delete(
    registry: &Registry,
    subject: &Subject,
    mut deletion: DeleteOptions,
    options: &WriteOptions,
) -> Result<()> {
    if !deletion.dry_run {
        let now = registry.config.clock.rfc3339();
        let mut status = subject.clone();
        "status".clone_into(&mut status.subresource);
        let mark = |live: &Live| {
            let current = &live.object;
            let wanted = [("uid", &deletion.uid), ("resourceVersion", &deletion.version)];
            match wanted.iter().find(|(key, wanted)| wanted.as_ref().is_some_and(|w| w != meta(current, key)))
            {
                Some(_) => Err(Error::modified(subject.target())),
                None => Ok(disruption::mark(current, &now).into()),
            }
        };
        let marked = registry.change(&status, Part::Status, options, mark).await?;
        if deletion.version.is_some() {
            deletion.version = Some(marked.revision.to_string());
        }
    }
    registry.delete(subject, &deletion).await.map(drop)
}

/// Upstream answers this as something that was created, too.
fn several() -> Output {
    let message =
        "This pod has more than one PodDisruptionBudget, which the eviction subresource does not support.";
    let value = json!({
        "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure", "message": message, "code": 500,
    });
    Output { value, created: true, warnings: Vec::new() }
}
