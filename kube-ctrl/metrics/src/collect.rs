//! Asks all nodes again and again.

use std::time::Duration;

use futures::{StreamExt, stream};
use kube::Client;

use crate::route::{Kind, Wanted};
use crate::server::MetricsServer;
use crate::source::{self, Object};
use crate::text::{Batch, parse};

/// Usage is what came between two looks, so that the second look at a node follows soon.
const SECOND_LOOK: Duration = Duration::from_secs(2);

impl MetricsServer {
    /// Does not return.
    pub(crate) async fn collect(&self, client: &Client) {
        let resolution = self.config().resolution;
        loop {
            let batches = self.look(client).await;
            let is_new = {
                let mut held = self.held().write();
                held.renew(batches, i64::try_from(resolution.as_millis()).unwrap_or(i64::MAX));
                held.is_new()
            };
            tokio::time::sleep(if is_new { SECOND_LOOK.min(resolution) } else { resolution }).await;
        }
    }

    /// What the nodes say that can be asked.
    async fn look(&self, client: &Client) -> Vec<(String, Batch)> {
        let all = Wanted { kind: Kind::Node, namespace: None, name: None };
        let nodes = match source::find(client, &all, "").await {
            Ok(nodes) => nodes,
            Err(error) => {
                tracing::warn!(%error, "failed to list nodes to scrape");
                return Vec::new();
            }
        };
        let nodes = nodes.into_iter().filter(|node| !node.is_mute());
        let answers = stream::iter(nodes.map(|node| self.ask(client, node)));
        answers.buffer_unordered(self.config().parallel.max(1)).filter_map(std::future::ready).collect().await
    }

    async fn ask(&self, client: &Client, node: Object) -> Option<(String, Batch)> {
        let name = node.metadata.name;
        let why = match tokio::time::timeout(self.config().timeout, source::measure(client, &name)).await {
            Ok(Ok(text)) => return Some((name, parse(&text))),
            Ok(Err(error)) => error.to_string(),
            Err(_) => "request timed out".to_owned(),
        };
        // Once for each time that a node falls silent.
        match self.held().read().node(&name) {
            Some(_) => tracing::warn!(node = name, why, "node metrics scrape started failing"),
            None => tracing::debug!(node = name, why, "node metrics scrape failed"),
        }
        None
    }
}
