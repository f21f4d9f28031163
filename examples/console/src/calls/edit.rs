//! Saves an edited object, or shows what saving it would change.

use http::{Method, StatusCode};
use kube::Client;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::edit::{Conflict, diff, from_yaml, merge, remove_metadata, to_yaml};
use crate::error::{ConsoleError, Result, invalid};
use crate::target::{FIELD_MANAGER, ResourceRef, fetch, with_json_body};

/// How often an update is tried while others keep changing the object.
const ATTEMPTS: usize = 4;
/// The metadata that changes with every write, and is no part of an edit.
const VOLATILE: [&str; 3] = ["resourceVersion", "generation", "managedFields"];
/// JSON pointers to the fields that identify an object.
const IDENTITY: [&str; 5] =
    ["/apiVersion", "/kind", "/metadata/namespace", "/metadata/name", "/metadata/uid"];

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct EditRequest {
    target: ResourceRef,
    /// The YAML that the editor started from.
    base: String,
    /// The edited YAML.
    yaml: String,
    dry_run: bool,
    /// The conflicts that the user has seen and chosen to overwrite.
    #[serde(default)]
    overwrite: Vec<Conflict>,
}

#[derive(Serialize)]
pub(super) struct EditResponse {
    saved: bool,
    conflicts: Vec<Conflict>,
    /// The lines of the diff from the live object to the updated one.
    diff: Vec<String>,
}

/// Returns the diff and the conflicts. Nothing is saved while there is a conflict that the user has not seen.
pub(super) async fn update(client: &Client, request: EditRequest) -> Result<EditResponse> {
    let mut base = from_yaml(&request.base)?;
    let mut mine = from_yaml(&request.yaml)?;
    for pointer in IDENTITY {
        if mine.pointer(pointer) != base.pointer(pointer) {
            let field = pointer.trim_prefix('/').replace('/', ".");
            return Err(invalid(format!("{field} cannot be changed")));
        }
    }
    remove_metadata(&mut base, &VOLATILE);
    remove_metadata(&mut mine, &VOLATILE);

    // A 409 means that the object changed after it was read. Each attempt reads and merges it again.
    let mut attempt = 1;
    loop {
        match try_update(client, &request, &base, &mine).await {
            Err(ConsoleError::Rejected { code: StatusCode::CONFLICT, .. }) if attempt < ATTEMPTS => {
                attempt += 1
            }
            outcome => return outcome,
        }
    }
}

async fn try_update(
    client: &Client,
    request: &EditRequest,
    base: &Value,
    mine: &Value,
) -> Result<EditResponse> {
    let mut live: Value = request.target.get(client).await?;
    if !live["metadata"]["uid"].is_string() || live["metadata"]["uid"] != base["metadata"]["uid"] {
        return Err(invalid("the object was deleted and created again since the editor was opened"));
    }

    // The merged object has the live resourceVersion, so the update fails if the object changes again.
    let (merged, conflicts) = merge(base, mine, &live);
    let should_save =
        !request.dry_run && conflicts.iter().all(|conflict| request.overwrite.contains(conflict));

    // An edit that is not saved is sent too, so that the diff shows the server's defaults and admission.
    let mut query = Vec::new();
    if !should_save {
        query.push(("dryRun", "All"));
    }
    query.extend([("fieldManager", FIELD_MANAGER), ("fieldValidation", "Strict")]);
    let put = with_json_body(request.target.request("", &query)?, Method::PUT, &merged);
    let mut updated = fetch(client, put).await?;

    remove_metadata(&mut live, &VOLATILE);
    remove_metadata(&mut updated, &VOLATILE);
    let lines = diff(&to_yaml(live)?, &to_yaml(updated)?);
    Ok(EditResponse { saved: should_save, conflicts, diff: lines })
}
