//! The loop that periodically scrapes all kubelets.

use std::time::Duration;

use futures::{StreamExt, stream};
use kube::Client;

use crate::route::{MetricsKind, MetricsTarget};
use crate::server::MetricsServer;
use crate::source::{self, NodeOrPod};
use crate::text::{MetricsBatch, parse};

/// The delay before a new node's second scrape. It is short because CPU usage needs two samples.
const SECOND_SCRAPE_DELAY: Duration = Duration::from_secs(2);

impl MetricsServer {
    /// Scrapes all nodes periodically. Never returns.
    pub(crate) async fn collect(&self, client: &Client) {
        let resolution = self.config().resolution;
        loop {
            let batches = self.scrape_all(client).await;
            let has_new_node = {
                let mut store = self.store().write();
                store.update(batches, i64::try_from(resolution.as_millis()).unwrap_or(i64::MAX));
                store.has_new_node()
            };
            tokio::time::sleep(if has_new_node { SECOND_SCRAPE_DELAY.min(resolution) } else { resolution })
                .await;
        }
    }

    /// Scrapes every node that has a kubelet endpoint, and returns the successful results.
    async fn scrape_all(&self, client: &Client) -> Vec<(String, MetricsBatch)> {
        let all = MetricsTarget { kind: MetricsKind::Node, namespace: None, name: None };
        let nodes = match source::find(client, &all, "").await {
            Ok(nodes) => nodes,
            Err(error) => {
                tracing::warn!(%error, "failed to list nodes to scrape");
                return Vec::new();
            }
        };
        let nodes = nodes.into_iter().filter(|node| !node.is_kubelet_port_disabled());
        let scrapes = stream::iter(nodes.map(|node| self.scrape_node(client, node)));
        scrapes.buffer_unordered(self.config().parallel.max(1)).filter_map(std::future::ready).collect().await
    }

    async fn scrape_node(&self, client: &Client, node: NodeOrPod) -> Option<(String, MetricsBatch)> {
        let name = node.metadata.name;
        let why =
            match tokio::time::timeout(self.config().timeout, source::scrape_kubelet(client, &name)).await {
                Ok(Ok(text)) => return Some((name, parse(&text))),
                Ok(Err(error)) => error.to_string(),
                Err(_) => "request timed out".to_owned(),
            };
        // Warn only when a node that had metrics starts failing; log repeated scrape failures at debug level.
        match self.store().read().node(&name) {
            Some(_) => tracing::warn!(node = name, why, "node metrics scrape started failing"),
            None => tracing::debug!(node = name, why, "node metrics scrape failed"),
        }
        None
    }
}
