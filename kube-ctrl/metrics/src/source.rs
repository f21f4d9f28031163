//! Lists nodes and pods, and scrapes kubelets, through the API server.

use std::collections::BTreeMap;

use http::{Request, StatusCode};
use http_body_util::{BodyExt, Limited};
use kube::Client;
use kube::core::Status;
use kube_api_values::url;
use serde::Deserialize;

use crate::route::{MetricsKind, MetricsTarget};

/// The number of objects requested per list page.
const PAGE_SIZE: usize = 500;
/// The maximum size of a kubelet's metrics response, in bytes. One container takes a few hundred.
const MAX_RESPONSE_BYTES: usize = 16 << 20;

/// The fields of a node or pod that the metrics server needs.
#[derive(Debug, Clone, Default, Deserialize)]
pub(crate) struct NodeOrPod {
    pub(crate) metadata: PartialMetadata,
    #[serde(default)]
    pub(crate) spec: PartialPodSpec,
    #[serde(default)]
    pub(crate) status: PartialNodeOrPodStatus,
}

#[derive(Debug, Clone, Default, Deserialize)]
pub(crate) struct PartialMetadata {
    pub(crate) name: String,
    pub(crate) namespace: Option<String>,
    #[serde(default)]
    pub(crate) labels: BTreeMap<String, String>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PartialPodSpec {
    #[serde(default)]
    pub(crate) node_name: String,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PartialNodeOrPodStatus {
    #[serde(default)]
    pub(crate) phase: String,
    daemon_endpoints: Option<DaemonEndpoints>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
struct DaemonEndpoints {
    kubelet_endpoint: Option<DaemonEndpoint>,
}

#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DaemonEndpoint {
    port: u16,
}

impl NodeOrPod {
    /// Whether the node reports kubelet port 0, meaning that its kubelet serves no API.
    pub(crate) fn is_kubelet_port_disabled(&self) -> bool {
        let daemons = self.status.daemon_endpoints.as_ref();
        daemons.and_then(|all| all.kubelet_endpoint.as_ref()).is_some_and(|endpoint| endpoint.port == 0)
    }
}

#[derive(Deserialize)]
struct ListPage {
    #[serde(default)]
    metadata: ListPageMeta,
    items: Option<Vec<NodeOrPod>>,
}

#[derive(Default, Deserialize)]
struct ListPageMeta {
    #[serde(rename = "continue")]
    next: Option<String>,
}

/// Returns a query parameter without percent-decoding it, or an empty string if it is absent.
pub(crate) fn parameter<'a>(query: &'a str, name: &str) -> &'a str {
    let mut pairs = query.split('&').filter_map(|pair| pair.split_once('='));
    pairs.find(|(key, _)| *key == name).map_or("", |(_, value)| value)
}

/// Builds the selector query for listing the matching nodes or pods. Pods are restricted to the `Running`
/// phase.
fn selectors(kind: MetricsKind, query: &str) -> String {
    let labels = parameter(query, "labelSelector");
    let fields = match (kind, parameter(query, "fieldSelector")) {
        (MetricsKind::Node, fields) => fields.to_owned(),
        (MetricsKind::Pod, "") => "status.phase%3DRunning".to_owned(),
        (MetricsKind::Pod, fields) => format!("{fields}%2Cstatus.phase%3DRunning"),
    };
    format!("labelSelector={labels}&fieldSelector={fields}")
}

fn path(target: &MetricsTarget<'_>) -> String {
    let plural = if target.kind == MetricsKind::Node { "nodes" } else { "pods" };
    let namespace = target.namespace.map_or_default(|namespace| format!("/namespaces/{namespace}"));
    let name = target.name.map_or_default(|name| format!("/{name}"));
    format!("/api/v1{namespace}/{plural}{name}")
}

fn get<B: From<Vec<u8>>>(uri: String) -> kube::Result<Request<B>> {
    Request::get(uri).body(Vec::new().into()).map_err(kube::Error::HttpError)
}

/// Gets or lists the target nodes or pods, applying the selectors in `query`.
pub(crate) async fn find(
    client: &Client,
    target: &MetricsTarget<'_>,
    query: &str,
) -> kube::Result<Vec<NodeOrPod>> {
    let path = path(target);
    if target.name.is_some() {
        return Ok(vec![client.request(get(path)?).await?]);
    }
    let selectors = selectors(target.kind, query);
    let mut found = Vec::new();
    let mut next = String::new();
    loop {
        let uri = format!("{path}?limit={PAGE_SIZE}&{selectors}&continue={}", url::escape(&next));
        let page: ListPage = client.request(get(uri)?).await?;
        found.extend(page.items.unwrap_or_default());
        next = page.metadata.next.unwrap_or_default();
        if next.is_empty() {
            return Ok(found);
        }
    }
}

/// Fetches a kubelet's `/metrics/resource` through the `nodes/proxy` subresource.
pub(crate) async fn scrape_kubelet(client: &Client, node: &str) -> kube::Result<String> {
    let uri = format!("/api/v1/nodes/{}/proxy/metrics/resource", url::escape(node));
    let response = client.send(get(uri)?).await?;
    let status = response.status();
    let body = Limited::new(response.into_body(), MAX_RESPONSE_BYTES)
        .collect()
        .await
        .map_err(kube::Error::Service)?;
    let text = String::from_utf8_lossy(&body.to_bytes()).into_owned();
    if status == StatusCode::OK {
        return Ok(text);
    }

    // An error comes as a Status from the API server, and as plain text from the kubelet.
    let failure = match serde_json::from_str::<Status>(&text) {
        Ok(failure) => failure,
        Err(_) => Status::failure(text.trim(), "").with_code(status.as_u16()),
    };
    Err(kube::Error::Api(failure.boxed()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selectors_are_forwarded_verbatim() {
        let query = "limit=5&labelSelector=app%3Dweb%2Cx&fieldSelector=metadata.name%3Da";
        let expected = "labelSelector=app%3Dweb%2Cx&fieldSelector=metadata.name%3Da%2Cstatus.phase%3DRunning";
        assert_eq!(selectors(MetricsKind::Pod, query), expected);
        assert_eq!(selectors(MetricsKind::Pod, ""), "labelSelector=&fieldSelector=status.phase%3DRunning");
        assert_eq!(selectors(MetricsKind::Node, "fieldSelector=a"), "labelSelector=&fieldSelector=a");
    }

    #[test]
    fn only_kubelet_port_zero_disables_scraping() {
        let is_disabled = |status: &str| {
            let node = format!("{{\"metadata\": {{\"name\": \"n\"}}, \"status\": {status}}}");
            serde_json::from_str::<NodeOrPod>(&node).unwrap().is_kubelet_port_disabled()
        };
        assert!(is_disabled(r#"{"daemonEndpoints": {"kubeletEndpoint": {"Port": 0}}}"#));
        assert!(
            !is_disabled(r#"{"daemonEndpoints": {"kubeletEndpoint": {"Port": 10250}}}"#)
                && !is_disabled("{}")
        );
    }
}
