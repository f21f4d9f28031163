//! Calls to servers that an administrator has written down, which need nothing of the cluster to be found.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::Result;
use serde_json::Value;

use super::client::{Client, Reply};

/// A cluster without objects.
struct Nothing;

#[async_trait]
impl Lookup for Nothing {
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

impl Client {
    /// Sends JSON to such a server.
    pub(crate) async fn ask(&self, body: Bytes, timeout: Duration) -> Result<Reply, String> {
        self.post(&Nothing, body, timeout).await
    }

    /// Reads what is there.
    pub(crate) async fn fetch(&self, timeout: Duration) -> Result<Bytes, String> {
        let reply = self.counted(("GET", 0), timeout, self.follow(&Nothing, None, timeout)).await;
        match reply.map_err(|reason| self.failed(&reason))? {
            reply if reply.status.is_success() => Ok(reply.body),
            // What stands in it is a stranger's, and not repeated.
            reply => Err(self.failed(&format!("the server answered {}", reply.status))),
        }
    }

    /// Reads a JSON document there.
    pub(crate) async fn document(&self, timeout: Duration) -> Result<Value, String> {
        serde_json::from_slice(&self.fetch(timeout).await?)
            .map_err(|_| self.failed("the response is not JSON"))
    }

    fn failed(&self, reason: &str) -> String {
        format!("Get {:?}: {reason}", self.target.url)
    }
}
