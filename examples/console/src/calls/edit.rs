//! Saves an edited object, or shows what saving it would change.

use http::Method;
use kube::Client;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::edit::{Conflict, diff, from_yaml, merge, remove_metadata, to_yaml};
use crate::error::{ConsoleError, Result, invalid};
use crate::target::{FIELD_MANAGER, ResourceRef, fetch, with_json_body};

/// How often an update is tried while others keep changing the object.
const ATTEMPTS: usize = 4;
/// The metadata that changes with every write, and is no part of an edit.
const VOLATILE: [&str; 3] = ["resourceVersion", "generation", "managedFields"];

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct EditRequest {
    target: ResourceRef,
    /// The YAML that the editor started from.
    base: String,
    yaml: String,
    dry_run: bool,
    /// The conflicts that the user has seen and chosen to overwrite.
    #[serde(default)]
    overwrite: Vec<Conflict>,
}

/// Returns the diff and the conflicts. Nothing is saved while there is a conflict that the user has not seen.
pub(super) async fn update(client: &Client, request: EditRequest) -> Result<Value> {
    let mut base = from_yaml(&request.base)?;
    let mut mine = from_yaml(&request.yaml)?;
    for pointer in ["/apiVersion", "/kind", "/metadata/namespace", "/metadata/name", "/metadata/uid"] {
        if mine.pointer(pointer) != base.pointer(pointer) {
            return Err(invalid(format!("{} cannot be changed", pointer[1..].replace('/', "."))));
        }
    }
    remove_metadata(&mut base, &VOLATILE);
    remove_metadata(&mut mine, &VOLATILE);
    for _ in 1..ATTEMPTS {
        match try_update(client, &request, &base, &mine).await {
            Err(ConsoleError::Rejected { code: 409, .. }) => {}
            outcome => return outcome,
        }
    }
    try_update(client, &request, &base, &mine).await
}

async fn try_update(client: &Client, request: &EditRequest, base: &Value, mine: &Value) -> Result<Value> {
    let mut live: Value = request.target.get(client).await?;
    if !live["metadata"]["uid"].is_string() || live["metadata"]["uid"] != base["metadata"]["uid"] {
        return Err(invalid("the object was deleted and created again since the editor was opened"));
    }
    // The merged object has the live resourceVersion, so the update fails if the object changes again.
    let (merged, conflicts) = merge(base, mine, &live);
    let saved = !request.dry_run && conflicts.iter().all(|it| request.overwrite.contains(it));
    let dry_run = if saved { "" } else { "All" };
    let query = [("dryRun", dry_run), ("fieldManager", FIELD_MANAGER), ("fieldValidation", "Strict")];
    let put = with_json_body(request.target.request("", &query)?, Method::PUT, &merged);
    let mut result = fetch(client, put).await?;
    remove_metadata(&mut live, &VOLATILE);
    remove_metadata(&mut result, &VOLATILE);
    Ok(json!({"saved": saved, "conflicts": conflicts, "diff": diff(&to_yaml(live)?, &to_yaml(result)?)}))
}
