//! The `pods/eviction` subresource: deletes a pod if its PodDisruptionBudget allows it.

use std::sync::Arc;

use kube_api_http::request::{DeleteOptions, QueryParams, WriteOptions};
use kube_api_http::user::User;
use kube_api_kinds::apply::LiveObject;
use kube_api_kinds::kinds::ResourceOrSubresource;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::{is_deleting, meta, text};
use kube_api_values::eviction::{Budget, Health, Verdict, decide};
use serde_json::{Value, json};

use super::{SubresourceResponse, created_status, disruption};
use crate::policy::admission::{Operation, WebhookVisibleMetadata};
use crate::registry::delete::check_preconditions;
use crate::registry::{Registry, ResourceRequestContext, SubmittedObject};

/// The maximum number of attempts on write conflicts.
const MAX_ATTEMPTS: usize = 20;

pub(super) async fn evict(
    registry: &Registry,
    subject: &ResourceRequestContext,
    mut eviction: Value,
    options: &WriteOptions,
) -> Result<SubresourceResponse> {
    // Run admission before the PDB is decremented.
    let context = subject.admission_context(&options.admission);
    let review = subject.review(Operation::Create, options.dry_run, &context);
    registry
        .admission
        .admit(&*registry.reader, &review, &mut eviction, None, &mut WebhookVisibleMetadata::default())
        .await?;
    registry
        .admission
        .validate(&*registry.reader, &review, Some(&eviction), None, &WebhookVisibleMetadata::default())
        .await?;

    let body = eviction.get("deleteOptions").filter(|body| !body.is_null());
    let mut deletion = DeleteOptions::parse(&QueryParams::default(), body)?;
    deletion.dry_run |= options.dry_run;
    let mut options = WriteOptions { dry_run: deletion.dry_run, ..options.clone() };

    // Webhooks and policies have admitted the Eviction, so they do not see the writes that execute it.
    deletion.admission.is_admitted = true;
    options.admission.is_admitted = true;

    for _ in 0..MAX_ATTEMPTS {
        let pod = registry.get(subject).await?.value(&subject.kind)?;
        if let Some(health) = Health::of(&pod) {
            return evict_with_pdb(registry, subject, &pod, health, deletion, &options).await;
        }
        check_preconditions(subject, &pod, &deletion)?;

        // Pin the resourceVersion: if the pod starts running meanwhile, its PDB must be checked.
        let is_pending = text(&pod, "/status/phase") == "Pending" && !is_deleting(&pod);
        let version = is_pending.then(|| meta(&pod, "resourceVersion").to_owned());
        let attempt = DeleteOptions { version: deletion.version.clone().or(version), ..deletion.clone() };
        match mark_and_delete(registry, subject, attempt, &options).await {
            Err(Error::Conflict { .. }) if deletion.version.is_none() => {}
            result => return result.map(|()| created_status()),
        }
    }
    Err(Error::modified(subject.target()))
}

async fn evict_with_pdb(
    registry: &Registry,
    subject: &ResourceRequestContext,
    pod: &Value,
    health: Health,
    mut deletion: DeleteOptions,
    options: &WriteOptions,
) -> Result<SubresourceResponse> {
    let budgets = registry.list_from_store("policy", "poddisruptionbudgets", &subject.namespace).await?;
    let budgets: Vec<Arc<Value>> =
        budgets.into_iter().filter(|budget| disruption::selects_pod(budget, pod)).collect();
    let values: Vec<_> = budgets.iter().map(|budget| Budget::of(budget)).collect();
    let name = budgets.first().map_or("", |budget| meta(budget, "name"));

    let mut skipped_budget = None;
    match decide(health, &values) {
        Verdict::Unguarded => {}
        Verdict::Unhealthy => {
            // Pin the resourceVersion: if the pod becomes ready meanwhile, it counts against the PDB.
            if deletion.version.is_none() {
                deletion.version = Some(meta(pod, "resourceVersion").to_owned());
                skipped_budget = Some(name);
            }
        }
        // The update checks the latest status again, and explains a refusal.
        Verdict::Disruption | Verdict::Exhausted => {
            consume_disruption(registry, subject, name, options).await?
        }
        Verdict::Ambiguous => return Err(multiple_pdbs_error()),
    }
    match (mark_and_delete(registry, subject, deletion, options).await, skipped_budget) {
        (Err(Error::Conflict { .. }), Some(budget)) => Err(disruption::stale_budget_error(budget)),
        (result, _) => result.map(|()| created_status()),
    }
}

/// Consumes one allowed disruption from a PDB.
async fn consume_disruption(
    registry: &Registry,
    pod: &ResourceRequestContext,
    name: &str,
    options: &WriteOptions,
) -> Result<()> {
    let kind = registry.kind("policy", "v1", "poddisruptionbudgets")?;
    // The server writes the PDB under its own name, but as a part of the client's request.
    let budget = ResourceRequestContext {
        subresource: "status".to_owned(),
        recorder: pod.recorder.clone(),
        ..ResourceRequestContext::new(&kind, &pod.namespace, name, User::server())
    };

    let now = registry.config.clock.rfc3339();
    for _ in 0..MAX_ATTEMPTS {
        let take = |live: &LiveObject| {
            disruption::check_and_decrement(&live.object, &pod.name, &now).map(SubmittedObject::from)
        };
        match registry.guaranteed_update(&budget, ResourceOrSubresource::Status, options, take).await {
            Err(Error::Conflict { .. }) => {}
            result => return result.map(drop),
        }
    }
    let message = format!("Timeout: couldn't update PodDisruptionBudget {name:?} due to conflicts");
    Err(Error::Timeout { message, retry_after: 10, too_large_version: false })
}

/// Adds the `DisruptionTarget` condition to the pod and deletes it.
async fn mark_and_delete(
    registry: &Registry,
    subject: &ResourceRequestContext,
    mut deletion: DeleteOptions,
    options: &WriteOptions,
) -> Result<()> {
    if !deletion.dry_run {
        let now = registry.config.clock.rfc3339();
        let mut status = subject.clone();
        "status".clone_into(&mut status.subresource);
        let mark = |live: &LiveObject| {
            check_preconditions(subject, &live.object, &deletion)
                .map(|()| SubmittedObject::from(disruption::with_disruption_target(&live.object, &now)))
        };
        let marked =
            registry.guaranteed_update(&status, ResourceOrSubresource::Status, options, mark).await?;
        if deletion.version.is_some() {
            deletion.version = Some(marked.revision.to_string());
        }
    }
    registry.delete(subject, &deletion).await.map(drop)
}

fn multiple_pdbs_error() -> Error {
    let message =
        "This pod has more than one PodDisruptionBudget, which the eviction subresource does not support.";
    let value = json!({
        "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure", "message": message, "code": 500,
    });
    Error::Refused(Box::new(value))
}
