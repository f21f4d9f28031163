//! The `pods/eviction` subresource: deletes a pod if its PodDisruptionBudget (PDB) allows it.
//!
//! An eviction takes up to three writes: it consumes a disruption from the PDB, adds the `DisruptionTarget`
//! condition to the pod, and deletes the pod.

use kube_api_http::request::{DeleteOptions, QueryParams, WriteOptions};
use kube_api_http::user::User;
use kube_api_kinds::kinds::ResourceOrSubresource;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::{is_deleting, meta, text};
use kube_api_values::eviction::{Budget, Health, Verdict, decide};
use serde_json::{Value, json};

use super::{
    SubresourceResponse, created_status, disruption, run_mutating_admission, run_validating_admission,
};
use crate::policy::admission::Operation;
use crate::registry::delete::check_preconditions;
use crate::registry::{Registry, ResourceRequestContext, SubmittedObject};

/// The maximum number of attempts on write conflicts.
const MAX_ATTEMPTS: usize = 20;

/// Admits an Eviction, and then evicts its pod.
pub(super) async fn evict(
    registry: &Registry,
    subject: &ResourceRequestContext,
    mut eviction: Value,
    options: &WriteOptions,
) -> Result<SubresourceResponse> {
    // Run admission before the PDB is decremented.
    let context = subject.admission_context(&options.admission);
    let review = subject.review(Operation::Create, options.dry_run, &context);
    run_mutating_admission(registry, &review, &mut eviction).await?;
    run_validating_admission(registry, &review, &eviction).await?;

    // Either the URL or the body may ask for a dry run.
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
            evict_with_pdb(registry, subject, &pod, health, deletion, &options).await?;
            return Ok(created_status());
        }

        // The pod is pending, finished or terminating, so no PDB protects it.
        check_preconditions(subject, &pod, &deletion)?;

        // Pin the resourceVersion: if the pod starts running meanwhile, its PDB must be checked.
        let mut attempt = deletion.clone();
        let is_pending = text(&pod, "/status/phase") == "Pending" && !is_deleting(&pod);
        if is_pending && attempt.version.is_none() {
            attempt.version = Some(meta(&pod, "resourceVersion").to_owned());
        }

        match mark_and_delete(registry, subject, attempt, &options).await {
            Ok(()) => return Ok(created_status()),
            // A conflict with the client's own resourceVersion is final.
            Err(Error::Conflict { .. }) if deletion.version.is_none() => continue,
            Err(error) => return Err(error),
        }
    }
    Err(Error::modified(subject.target()))
}

/// Evicts a pod that a PDB may protect.
async fn evict_with_pdb(
    registry: &Registry,
    subject: &ResourceRequestContext,
    pod: &Value,
    health: Health,
    mut deletion: DeleteOptions,
    options: &WriteOptions,
) -> Result<()> {
    let mut objects = registry.list_from_store("policy", "poddisruptionbudgets", &subject.namespace).await?;
    objects.retain(|budget| disruption::selects_pod(budget, pod));
    let budgets: Vec<_> = objects.iter().map(|budget| Budget::of(budget)).collect();
    let budget_name = objects.first().map_or("", |budget| meta(budget, "name"));

    let mut is_pinned_as_unhealthy = false;
    match decide(health, &budgets) {
        Verdict::Unguarded => {}
        Verdict::Unhealthy => {
            // Pin the resourceVersion: if the pod becomes ready meanwhile, it counts against the PDB.
            if deletion.version.is_none() {
                deletion.version = Some(meta(pod, "resourceVersion").to_owned());
                is_pinned_as_unhealthy = true;
            }
        }
        // The update checks the latest status again, and explains a refusal.
        Verdict::Disruption | Verdict::Exhausted => {
            consume_disruption(registry, subject, budget_name, options).await?;
        }
        Verdict::Ambiguous => return Err(multiple_pdbs_error()),
    }

    match mark_and_delete(registry, subject, deletion, options).await {
        // The client has set no precondition, so it is told to retry and not of a conflict.
        Err(Error::Conflict { .. }) if is_pinned_as_unhealthy => {
            Err(disruption::stale_budget_error(budget_name))
        }
        result => result,
    }
}

/// Consumes one allowed disruption from a PDB.
async fn consume_disruption(
    registry: &Registry,
    pod: &ResourceRequestContext,
    name: &str,
    options: &WriteOptions,
) -> Result<()> {
    // The server writes the PDB under its own name, but as a part of the client's request.
    let kind = registry.kind("policy", "v1", "poddisruptionbudgets")?;
    let budget = ResourceRequestContext {
        subresource: "status".to_owned(),
        recorder: pod.recorder.clone(),
        ..ResourceRequestContext::new(&kind, &pod.namespace, name, User::server())
    };

    let now = registry.config.clock.rfc3339();
    for _ in 0..MAX_ATTEMPTS {
        let result = registry
            .guaranteed_update(&budget, ResourceOrSubresource::Status, options, |live| {
                disruption::check_and_decrement(&live.object, &pod.name, &now).map(SubmittedObject::from)
            })
            .await;
        match result {
            Ok(_) => return Ok(()),
            Err(Error::Conflict { .. }) => continue,
            Err(error) => return Err(error),
        }
    }

    Err(Error::Timeout {
        message: format!("Timeout: couldn't update PodDisruptionBudget {name:?} due to conflicts"),
        retry_after: disruption::RETRY_AFTER_SECONDS,
        too_large_version: false,
    })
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
        let status = ResourceRequestContext { subresource: "status".to_owned(), ..subject.clone() };
        let marked = registry
            .guaranteed_update(&status, ResourceOrSubresource::Status, options, |live| {
                // A pod that the deletion would refuse must not be marked.
                check_preconditions(subject, &live.object, &deletion)?;
                Ok(disruption::with_disruption_target(&live.object, &now).into())
            })
            .await?;

        // The precondition has held, and the condition has given the pod a new resourceVersion.
        if deletion.version.is_some()
            && let Some(revision) = marked.revision
        {
            deletion.version = Some(revision.to_string());
        }
    }

    registry.delete(subject, &deletion).await?;
    Ok(())
}

fn multiple_pdbs_error() -> Error {
    Error::Refused(Box::new(json!({
        "kind": "Status",
        "apiVersion": "v1",
        "metadata": {},
        "status": "Failure",
        "message": "This pod has more than one PodDisruptionBudget, which the eviction subresource does not support.",
        "code": 500,
    })))
}
