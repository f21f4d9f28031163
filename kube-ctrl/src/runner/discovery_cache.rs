//! Aggregated API discovery in two requests, cached by `ETag`.

use crate::error::Result;
use crate::runner::discovery::{DiscoveredResource, DiscoveryResult, discover};
use http::header::{ACCEPT, CONTENT_TYPE, ETAG, HeaderValue, IF_NONE_MATCH};
use http::{Request, StatusCode};
use kube::Client;
use kube::api::ApiResource;
use kube::client::Body;
use parking_lot::Mutex;
use serde::Deserialize;
use std::sync::Arc;

/// The `Accept` header for aggregated discovery. A server without support falls back to the legacy format,
/// which lists no resources.
const ACCEPT_AGGREGATED: &str =
    "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList,application/json";

/// Caches the API server's last aggregated discovery responses.
#[derive(Debug, Default)]
pub(crate) struct DiscoveryCache(Mutex<Option<CachedDiscovery>>);

#[derive(Clone, Debug)]
struct CachedDiscovery {
    /// The document at `/api`.
    core: DiscoveryDocument,
    /// The document at `/apis`.
    named: DiscoveryDocument,
    discovery: Arc<DiscoveryResult>,
}

/// An aggregated discovery document.
#[derive(Clone, Debug)]
struct DiscoveryDocument {
    etag: HeaderValue,
    groups: Arc<Vec<GroupDiscovery>>,
}

#[derive(Deserialize)]
struct GroupDiscoveryList {
    #[serde(default)]
    items: Vec<GroupDiscovery>,
}

#[derive(Debug, Deserialize)]
struct GroupDiscovery {
    metadata: ApiGroupMetadata,
    #[serde(default)]
    versions: Vec<VersionDiscovery>,
}

#[derive(Debug, Deserialize)]
struct ApiGroupMetadata {
    /// The API group's name, which is empty for the core group.
    #[serde(default)]
    name: String,
}

#[derive(Debug, Deserialize)]
struct VersionDiscovery {
    version: String,
    #[serde(default)]
    resources: Vec<ResourceDiscovery>,
    #[serde(default)]
    freshness: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ResourceDiscovery {
    resource: String,
    response_kind: Option<DiscoveryResponseKind>,
    scope: String,
    #[serde(default)]
    verbs: Vec<String>,
}

#[derive(Debug, Deserialize)]
struct DiscoveryResponseKind {
    kind: String,
}

impl DiscoveryCache {
    /// Returns all resources of the API server. Returns the same `Arc` as long as discovery is unchanged.
    ///
    /// # Errors
    /// Fails if the API groups cannot be listed. The failure of a single group is reported in
    /// `DiscoveryResult::failures`.
    pub(crate) async fn read(&self, client: &Client) -> Result<Arc<DiscoveryResult>> {
        let cached = self.0.lock().clone();
        let cached_core = cached.as_ref().map(|cached| cached.core.clone());
        let cached_named = cached.as_ref().map(|cached| cached.named.clone());
        let documents = futures::try_join!(
            fetch_document(client, "/api", cached_core),
            fetch_document(client, "/apis", cached_named)
        )?;
        let (Some(core), Some(named)) = documents else {
            tracing::debug!("aggregated discovery is not available, falling back to legacy discovery");
            return discover(client).await.map(Arc::new);
        };

        if let Some(cached) = cached
            && cached.core.etag == core.etag
            && cached.named.etag == named.etag
        {
            return Ok(cached.discovery);
        }

        let discovery = Arc::new(collect_resources(core.groups.iter().chain(named.groups.iter())));
        *self.0.lock() = Some(CachedDiscovery { core, named, discovery: discovery.clone() });
        Ok(discovery)
    }
}

/// Fetches `/api` or `/apis`, and returns the cached document on 304 Not Modified. Returns `None` if the
/// server does not serve aggregated discovery.
async fn fetch_document(
    client: &Client,
    path: &'static str,
    cached: Option<DiscoveryDocument>,
) -> Result<Option<DiscoveryDocument>, kube::Error> {
    let mut request = Request::get(path).header(ACCEPT, ACCEPT_AGGREGATED);
    if let Some(cached) = &cached {
        request = request.header(IF_NONE_MATCH, &cached.etag);
    }
    let response = client.send(request.body(Body::empty()).map_err(kube::Error::HttpError)?).await?;
    if response.status() == StatusCode::NOT_MODIFIED {
        return Ok(cached);
    }

    let content_type = response.headers().get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let is_aggregated = content_type.is_some_and(|text| text.contains("APIGroupDiscoveryList"));
    if !is_aggregated || !response.status().is_success() {
        return Ok(None);
    }
    let Some(etag) = response.headers().get(ETAG).cloned() else { return Ok(None) };

    let bytes = response.into_body().collect_bytes().await?;
    let list: GroupDiscoveryList =
        kube_api_values::json::from_slice(&bytes).map_err(kube::Error::SerdeError)?;
    Ok(Some(DiscoveryDocument { etag, groups: Arc::new(list.items) }))
}

fn collect_resources<'a>(groups: impl Iterator<Item = &'a GroupDiscovery>) -> DiscoveryResult {
    let mut resources = Vec::new();
    let mut failures = Vec::new();
    for group in groups {
        let name = &group.metadata.name;
        for version in &group.versions {
            let number = &version.version;
            let api_version = if name.is_empty() { number.clone() } else { format!("{name}/{number}") };
            // The aggregated API server for this group version has not responded recently.
            if version.freshness == "Stale" {
                failures.push(format!("stale GroupVersion discovery: {api_version}"));
                continue;
            }
            resources.extend(
                version.resources.iter().map(|found| found.to_discovered(name, number, &api_version)),
            );
        }
    }
    DiscoveryResult::new(resources, failures)
}

impl ResourceDiscovery {
    fn to_discovered(&self, group: &str, version: &str, api_version: &str) -> DiscoveredResource {
        let resource = ApiResource {
            group: group.to_owned(),
            version: version.to_owned(),
            api_version: api_version.to_owned(),
            kind: self.response_kind.as_ref().map(|kind| kind.kind.clone()).unwrap_or_default(),
            plural: self.resource.clone(),
        };
        DiscoveredResource { resource, namespaced: self.scope == "Namespaced", verbs: self.verbs.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::Response;
    use http_body_util::Full;
    use serde_json::{Value, json};
    use std::convert::Infallible;

    fn group(name: &str, version: Value) -> Value {
        json!({"items": [{"metadata": {"name": name}, "versions": [version]}]})
    }

    /// A mock API server that serves fixed discovery documents, or 304 if the request has their `ETag`.
    fn respond(request: &Request<Body>) -> Response<Full<bytes::Bytes>> {
        let pods = json!({"resource": "pods", "scope": "Namespaced", "verbs": ["list"], "responseKind": {"kind": "Pod"}});
        let body = match request.uri().path() {
            "/api" => group("", json!({"version": "v1", "resources": [pods]})),
            _ => group(
                "metrics.k8s.io",
                json!({"version": "v1beta1", "resources": [pods], "freshness": "Stale"}),
            ),
        };
        let is_unchanged = request.headers().get(IF_NONE_MATCH).is_some_and(|tag| tag == "\"1\"");
        let response = Response::builder().header(ETAG, "\"1\"").header(CONTENT_TYPE, ACCEPT_AGGREGATED);
        let (status, body) = if is_unchanged { (304, String::new()) } else { (200, body.to_string()) };
        response.status(status).body(Full::from(body)).unwrap()
    }

    #[tokio::test]
    async fn discovery_cache_reuses_result_when_etag_matches() {
        let service = tower::service_fn(|request| async move { Ok::<_, Infallible>(respond(&request)) });
        let client = Client::new(service, "default");
        let cache = DiscoveryCache::default();
        let all = cache.read(&client).await.unwrap();
        let found: Vec<_> =
            all.resources.iter().map(|found| (found.group_resource(), found.namespaced)).collect();
        assert_eq!(found, [("pods.".to_owned(), true)]);
        assert_eq!(all.failures, ["stale GroupVersion discovery: metrics.k8s.io/v1beta1"]);
        assert!(Arc::ptr_eq(&all, &cache.read(&client).await.unwrap()));
    }
}
