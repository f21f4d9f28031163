//! Calls to servers that an administrator has written down, which need nothing of the cluster to be found.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use http::Request;
use http::header::{ACCEPT, USER_AGENT};
use http_body_util::Full;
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

    /// Reads a JSON document there.
    pub(crate) async fn document(&self, timeout: Duration) -> Result<Value, String> {
        let failed = |reason: String| format!("Get {:?}: {reason}", self.target.url);
        let reply = self.counted(("GET", 0), timeout, self.get()).await.map_err(failed)?;
        // A redirection is an answer like every other that is none. What stands in it is a stranger's, and not repeated.
        if reply.status != http::StatusCode::OK {
            return Err(failed(format!("the server answered {}", reply.status)));
        }
        serde_json::from_slice(&reply.body).map_err(|_| failed("the response is not JSON".to_owned()))
    }

    async fn get(&self) -> Result<Reply, String> {
        let request = Request::get(self.target.path_or_root())
            .header(http::header::HOST, self.target.authority())
            .header(ACCEPT, "application/json")
            .header(USER_AGENT, "kube-apiserver");
        let request = request.body(Full::default()).map_err(|error| error.to_string())?;
        let mut connection = self.dial(&Nothing).await?;
        let sent = connection.send_request(request).await;
        self.read(sent.map_err(|error| error.to_string())?, connection).await
    }
}
