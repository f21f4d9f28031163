//! Asks the API server what the user may do. Access reviews are exact with every authorizer, unlike a rules review.

use futures::{StreamExt, stream};
use http::Method;
use k8s_openapi::api::authorization::v1::{ResourceAttributes, SelfSubjectAccessReview};
use kube::Client;
use serde_json::{Value, json};

use crate::error::{Result, invalid};
use crate::target::{ResourceRef, fetch, with_json_body};

const MAX_CHECKS: usize = 1024;

/// Returns a boolean for each check. If a review fails, the action is offered, and the API server decides.
pub(super) async fn review(client: &Client, checks: Vec<ResourceAttributes>) -> Result<Value> {
    if checks.len() > MAX_CHECKS {
        return Err(invalid(format!("at most {MAX_CHECKS} permissions can be checked at once")));
    }
    let answers = stream::iter(checks).map(|check| is_allowed(client, check)).buffered(16);
    Ok(answers.map(|answer| answer.unwrap_or(true)).collect::<Vec<_>>().await.into())
}

async fn is_allowed(client: &Client, check: ResourceAttributes) -> Result<bool> {
    let review = json!({"apiVersion": "authorization.k8s.io/v1", "kind": "SelfSubjectAccessReview",
        "spec": {"resourceAttributes": check}});
    let request = ResourceRef::of::<SelfSubjectAccessReview>().request("", &[])?;
    Ok(fetch(client, with_json_body(request, Method::POST, &review)).await?["status"]["allowed"] == true)
}
