//! The loop that periodically scrapes all kubelets.

use std::collections::HashMap;
use std::time::Duration;

use futures::{StreamExt, stream};
use kube::Client;
use kube_shared_base::Outage;

use crate::route::{MetricsKind, MetricsTarget};
use crate::server::MetricsServer;
use crate::source::{self, NodeOrPod};
use crate::text::{MetricsBatch, parse};

/// The delay before a new node's second scrape. It is short because CPU usage needs two samples.
const SECOND_SCRAPE_DELAY: Duration = Duration::from_secs(2);

/// The reason why a node has no metrics in a round.
#[derive(Debug, thiserror::Error)]
enum ScrapeError {
    #[error(transparent)]
    Request(kube::Error),
    #[error("request timed out")]
    Timeout,
}

impl MetricsServer {
    /// Scrapes all nodes periodically. Never returns.
    pub(crate) async fn collect(&self, client: &Client) {
        let resolution = self.config().resolution;
        let mut outages = ScrapeOutages::default();
        loop {
            let batches = self.scrape_all(client, &mut outages).await;
            let has_new_node = {
                let mut store = self.store().write();
                store.update(batches, i64::try_from(resolution.as_millis()).unwrap_or(i64::MAX));
                store.has_new_node()
            };
            let delay = if has_new_node { SECOND_SCRAPE_DELAY.min(resolution) } else { resolution };
            tokio::time::sleep(delay).await;
        }
    }

    /// Scrapes every node that has a kubelet endpoint, and returns the successful results.
    async fn scrape_all(&self, client: &Client, outages: &mut ScrapeOutages) -> Vec<(String, MetricsBatch)> {
        let all = MetricsTarget { version: "", kind: MetricsKind::Node, namespace: None, name: None };
        let nodes = match source::find(client, &all, "").await {
            Ok(nodes) => nodes,
            Err(error) => {
                outages.list.unreachable("list the nodes to scrape", &error);
                return Vec::new();
            }
        };
        outages.list.recovered();
        let nodes = nodes.into_iter().filter(|node| !node.is_kubelet_port_disabled());
        let scrapes = stream::iter(nodes.map(|node| self.scrape_node(client, node)));
        outages.record(scrapes.buffer_unordered(self.config().parallel.max(1)).collect().await)
    }

    async fn scrape_node(&self, client: &Client, node: NodeOrPod) -> NodeScrape {
        let name = node.metadata.name;
        let scraped =
            match tokio::time::timeout(self.config().timeout, source::scrape_kubelet(client, &name)).await {
                Ok(Ok(text)) => Ok(parse(&text)),
                Ok(Err(error)) => Err(ScrapeError::Request(error)),
                Err(_) => Err(ScrapeError::Timeout),
            };
        NodeScrape { name, scraped }
    }
}

/// The outcome of scraping one node.
struct NodeScrape {
    name: String,
    scraped: Result<MetricsBatch, ScrapeError>,
}

#[derive(Default)]
struct ScrapeOutages {
    list: Outage,
    /// The nodes that have had metrics. Others, such as simulated ones, may have no kubelet.
    nodes: HashMap<String, Outage>,
}

impl ScrapeOutages {
    /// Logs the outcomes of one round, and returns the successful ones.
    fn record(&mut self, scrapes: Vec<NodeScrape>) -> Vec<(String, MetricsBatch)> {
        let mut earlier = std::mem::take(&mut self.nodes);
        let mut batches = Vec::new();
        for NodeScrape { name, scraped } in scrapes {
            let mut outage = match (earlier.remove(&name), &scraped) {
                (Some(outage), _) => outage,
                (None, Ok(_)) => Outage::default(),
                (None, Err(error)) => {
                    tracing::debug!(node = name, %error, "node has never had metrics");
                    continue;
                }
            };
            match scraped {
                Ok(batch) => {
                    outage.recovered();
                    batches.push((name.clone(), batch));
                }
                Err(error) => outage.failed(&format!("scrape the metrics of node {name}"), &error),
            }
            self.nodes.insert(name, outage);
        }
        batches
    }
}
