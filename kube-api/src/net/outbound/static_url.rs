//! Calls to URLs configured by an administrator, which need no Service lookup.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::Result;
use serde_json::Value;

use super::client::{BufferedResponse, OutboundClient};
use super::error::{RequestError, TransportError};

/// A `Lookup` that finds no objects.
pub(super) struct EmptyObjectLookup;

#[async_trait]
impl Lookup for EmptyObjectLookup {
    async fn get(&self, _: &str, _: &str, _: &str, _: &str) -> Result<Option<Arc<Value>>> {
        Ok(None)
    }

    async fn list(&self, _: &str, _: &str, _: &str) -> Result<Vec<Arc<Value>>> {
        Ok(Vec::new())
    }

    fn suffix(&self) -> String {
        String::new()
    }
}

impl OutboundClient {
    /// POSTs a JSON body to a target that is a URL rather than a Service.
    pub(crate) async fn post_to_url(
        &self,
        body: Bytes,
        timeout: Duration,
    ) -> Result<BufferedResponse, RequestError> {
        self.post(&EmptyObjectLookup, body, timeout).await
    }

    /// GETs the target's URL and returns the body of a successful response.
    pub(crate) async fn fetch(&self, timeout: Duration) -> Result<Bytes, RequestError> {
        match self.call(&EmptyObjectLookup, None, timeout).await {
            Ok(reply) if reply.status.is_success() => Ok(reply.body),
            Ok(reply) => Err(self.fetch_error(TransportError::Status(reply.status))),
            Err(cause) => Err(self.fetch_error(cause)),
        }
    }

    /// GETs the target's URL and parses the response as JSON.
    pub(crate) async fn fetch_json(&self, timeout: Duration) -> Result<Value, RequestError> {
        let body = self.fetch(timeout).await?;
        serde_json::from_slice(&body).map_err(|error| {
            tracing::debug!(%error, "failed to parse the response of an outbound call as JSON");
            self.fetch_error(TransportError::NotJson)
        })
    }

    fn fetch_error(&self, cause: TransportError) -> RequestError {
        RequestError { method: "Get", url: self.target.url.clone(), cause }
    }
}
