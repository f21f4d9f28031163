//! Reads objects from a live cluster.

use http::StatusCode;
use kube::Client;
use kube::api::ListParams;
use kube::core::Request;
use serde_json::Value;

use super::Objects;
use super::kinds::{KINDS, Kind};
use crate::Error;

const PAGE_SIZE: u32 = 500;

impl Objects {
    /// Lists the objects of a cluster, and writes nothing. A kind that the client may not list becomes a warning.
    ///
    /// Requires the `client` feature of `kube-sched-core`, which `kube-sched` enables.
    ///
    /// # Errors
    /// [`Error::Api`] if a request fails, or if nodes or pods may not be listed.
    pub async fn list(client: &Client) -> Result<Self, Error> {
        let version = client.apiserver_version().await.map_err(api_error)?;
        let minor_version = version.minor.trim_end_matches('+').parse().ok();
        let mut objects = Self { minor_version, ..Self::default() };

        for kind in KINDS {
            let Err(error) = objects.list_kind(client, kind).await else { continue };

            let is_required = matches!(kind.name, "Node" | "Pod");
            if is_required {
                return Err(error);
            }
            match status_code(&error) {
                // The cluster does not serve this kind.
                Some(StatusCode::NOT_FOUND) => {}
                Some(StatusCode::FORBIDDEN) => {
                    objects.warnings.add("resources that may not be listed are missing", kind.plural);
                }
                _ => return Err(error),
            }
        }
        Ok(objects)
    }

    async fn list_kind(&mut self, client: &Client, kind: &Kind) -> Result<(), Error> {
        let root = if kind.api_version == "v1" { "api" } else { "apis" };
        let path = Request::new(format!("/{root}/{}/{}", kind.api_version, kind.plural));
        let mut params = ListParams::default().limit(PAGE_SIZE);

        loop {
            let request = path.list(&params).map_err(kube::Error::BuildRequest).map_err(api_error)?;
            let page: Value = client.request(request).await.map_err(api_error)?;
            let token = page["metadata"]["continue"].as_str().filter(|token| !token.is_empty());
            params.continue_token = token.map(str::to_owned);

            self.insert(page)?;
            if params.continue_token.is_none() {
                return Ok(());
            }
        }
    }
}

fn api_error(error: kube::Error) -> Error {
    Error::Api(Box::new(error))
}

/// Returns the HTTP status, if the error is a response of the API server.
fn status_code(error: &Error) -> Option<StatusCode> {
    let Error::Api(error) = error else { return None };
    let kube::Error::Api(status) = &**error else { return None };
    StatusCode::from_u16(status.code).ok()
}
