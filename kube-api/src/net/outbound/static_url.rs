//! Calls to URLs configured by an administrator, which need no Service lookup.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::Result;
use serde_json::Value;

use super::client::{BufferedResponse, OutboundClient};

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
    ) -> Result<BufferedResponse, String> {
        self.post(&EmptyObjectLookup, body, timeout).await
    }

    /// GETs the target's URL and returns the response body.
    pub(crate) async fn fetch(&self, timeout: Duration) -> Result<Bytes, String> {
        let reply = self
            .with_timeout_and_metrics(
                ("GET", 0),
                timeout,
                self.send_with_redirects(&EmptyObjectLookup, None, timeout),
            )
            .await;
        match reply.map_err(|reason| self.get_error(&reason))? {
            reply if reply.status.is_success() => Ok(reply.body),
            // The response body is untrusted, so it is left out of the error.
            reply => Err(self.get_error(&format!("the server answered {}", reply.status))),
        }
    }

    /// GETs the target's URL and parses the response as JSON.
    pub(crate) async fn fetch_json(&self, timeout: Duration) -> Result<Value, String> {
        serde_json::from_slice(&self.fetch(timeout).await?)
            .map_err(|_| self.get_error("the response is not JSON"))
    }

    fn get_error(&self, reason: &str) -> String {
        format!("Get {:?}: {reason}", self.target.url)
    }
}
