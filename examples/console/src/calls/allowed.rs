//! Asks the API server what the user may do. Access reviews are exact with every authorizer, unlike a rules review.

use futures::{StreamExt, stream};
use http::Method;
use k8s_openapi::api::authorization::v1::{
    ResourceAttributes, SelfSubjectAccessReview, SelfSubjectAccessReviewSpec,
};
use kube::Client;
use serde_json::json;

use crate::error::{Result, invalid};
use crate::target::{ResourceRef, fetch_as, with_json_body};

const MAX_CHECKS: usize = 1024;
const CONCURRENCY: usize = 16;

/// Returns a boolean for each check.
pub(super) async fn review(client: &Client, checks: Vec<ResourceAttributes>) -> Result<Vec<bool>> {
    if checks.len() > MAX_CHECKS {
        return Err(invalid(format!("at most {MAX_CHECKS} permissions can be checked at once")));
    }

    // If a review fails, the page offers the action, and the API server decides when it is tried.
    let answers: Vec<bool> = stream::iter(checks)
        .map(|check| is_allowed(client, check))
        .buffered(CONCURRENCY)
        .map(|answer| answer.unwrap_or(true))
        .collect()
        .await;
    Ok(answers)
}

async fn is_allowed(client: &Client, check: ResourceAttributes) -> Result<bool> {
    let spec =
        SelfSubjectAccessReviewSpec { resource_attributes: Some(check), non_resource_attributes: None };
    let review = json!(SelfSubjectAccessReview { spec, ..SelfSubjectAccessReview::default() });
    let request = ResourceRef::of::<SelfSubjectAccessReview>().request("", &[])?;

    let reviewed: SelfSubjectAccessReview =
        fetch_as(client, with_json_body(request, Method::POST, &review)).await?;
    Ok(reviewed.status.is_some_and(|status| status.allowed))
}
