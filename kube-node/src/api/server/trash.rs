//! The `/trash` endpoint, which lists, restores and purges the node's deleted local volumes.

use http::{Response, StatusCode};

use super::{Body, json, text};
use crate::{Error, LocalVolumes, Result};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum TrashRequest {
    List,
    Restore(String),
    Purge(String),
}

pub(super) async fn handle(local: &LocalVolumes, request: TrashRequest) -> Result<Response<Body>> {
    match request {
        TrashRequest::List => {
            let volumes = serde_json::to_value(local.list_trash().await?);
            return Ok(json(&volumes.map_err(|error| Error::Failed(error.to_string()))?));
        }
        TrashRequest::Restore(name) => local.restore_from_trash(&name).await?,
        TrashRequest::Purge(name) => local.purge_from_trash(&name).await?,
    }
    Ok(text(StatusCode::OK, ""))
}
