//! What the API server has, read in two requests, and again only if it has changed.

use crate::Result;
use crate::discovery::{Discovered, Discovery, discover};
use http::header::{ACCEPT, CONTENT_TYPE, ETAG, HeaderValue, IF_NONE_MATCH};
use http::{Request, StatusCode};
use kube::Client;
use kube::api::ApiResource;
use kube::client::Body;
use parking_lot::Mutex;
use serde::Deserialize;
use std::sync::Arc;

/// All groups at once; a server that does not know that form answers in the old one, which says less.
const ALL: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList,application/json";

/// What the server has said last.
#[derive(Debug, Default)]
pub(crate) struct Directory(Mutex<Option<Known>>);

#[derive(Clone, Debug)]
struct Known {
    tags: [HeaderValue; 2],
    groups: [Arc<Vec<Group>>; 2],
    all: Arc<Discovery>,
}

/// A document of groups, as the server has named that version of it.
type Document = (HeaderValue, Arc<Vec<Group>>);

#[derive(Deserialize)]
struct List {
    #[serde(default)]
    items: Vec<Group>,
}

#[derive(Debug, Deserialize)]
struct Group {
    metadata: Name,
    #[serde(default)]
    versions: Vec<Version>,
}

#[derive(Debug, Deserialize)]
struct Name {
    /// The core group has none.
    #[serde(default)]
    name: String,
}

#[derive(Debug, Deserialize)]
struct Version {
    version: String,
    #[serde(default)]
    resources: Vec<Resource>,
    #[serde(default)]
    freshness: String,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Resource {
    resource: String,
    response_kind: Option<Kind>,
    scope: String,
    #[serde(default)]
    verbs: Vec<String>,
}

#[derive(Debug, Deserialize)]
struct Kind {
    kind: String,
}

impl Directory {
    /// Every resource of the server; the very same value as long as nothing has changed.
    ///
    /// # Errors
    /// If not even the groups can be listed. A group that fails alone is a failure in the result.
    pub(crate) async fn read(&self, client: &Client) -> Result<Arc<Discovery>> {
        let known = self.0.lock().clone();
        let of = |at: usize| known.as_ref().map(|known| (known.tags[at].clone(), known.groups[at].clone()));
        let documents =
            futures::try_join!(document(client, "/api", of(0)), document(client, "/apis", of(1)))?;
        let (Some(core), Some(others)) = documents else { return discover(client).await.map(Arc::new) };
        let (tags, groups) = ([core.0, others.0], [core.1, others.1]);
        if let Some(known) = known.filter(|known| known.tags == tags) {
            return Ok(known.all);
        }
        let all = Arc::new(gather(groups.iter().flat_map(|groups| groups.iter())));
        *self.0.lock() = Some(Known { tags, groups, all: all.clone() });
        Ok(all)
    }
}

/// One of the two documents, the known one if it is still right; none if the server does not have it in this form.
async fn document(
    client: &Client,
    path: &'static str,
    known: Option<Document>,
) -> Result<Option<Document>, kube::Error> {
    let mut request = Request::get(path).header(ACCEPT, ALL);
    if let Some((tag, _)) = &known {
        request = request.header(IF_NONE_MATCH, tag);
    }
    let answer = client.send(request.body(Body::empty()).map_err(kube::Error::HttpError)?).await?;
    if answer.status() == StatusCode::NOT_MODIFIED {
        return Ok(known);
    }
    let (is_whole, tag) = (answer.headers().get(CONTENT_TYPE), answer.headers().get(ETAG).cloned());
    let is_whole =
        is_whole.and_then(|ty| ty.to_str().ok()).is_some_and(|ty| ty.contains("APIGroupDiscoveryList"));
    let Some(tag) = tag.filter(|_| is_whole && answer.status().is_success()) else { return Ok(None) };
    let bytes = answer.into_body().collect_bytes().await?;
    let list: List = kube_api_compat::json::from_slice(&bytes).map_err(kube::Error::SerdeError)?;
    Ok(Some((tag, Arc::new(list.items))))
}

fn gather<'a>(groups: impl Iterator<Item = &'a Group>) -> Discovery {
    let (mut resources, mut failures) = (Vec::new(), Vec::new());
    for group in groups {
        let name = &group.metadata.name;
        for version in &group.versions {
            let number = &version.version;
            let api_version = if name.is_empty() { number.clone() } else { format!("{name}/{number}") };
            // Whoever answers for it has not done so of late.
            if version.freshness == "Stale" {
                failures.push(format!("stale GroupVersion discovery: {api_version}"));
                continue;
            }
            resources.extend(version.resources.iter().map(|found| found.within(name, number, &api_version)));
        }
    }
    Discovery::new(resources, failures)
}

impl Resource {
    fn within(&self, group: &str, version: &str, api_version: &str) -> Discovered {
        let resource = ApiResource {
            group: group.to_owned(),
            version: version.to_owned(),
            api_version: api_version.to_owned(),
            kind: self.response_kind.as_ref().map(|kind| kind.kind.clone()).unwrap_or_default(),
            plural: self.resource.clone(),
        };
        Discovered { resource, namespaced: self.scope == "Namespaced", verbs: self.verbs.clone() }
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

    /// Says the same as long as nobody asks for it under another name than the first.
    fn answer(request: &Request<Body>) -> Response<Full<bytes::Bytes>> {
        let pods = json!({"resource": "pods", "scope": "Namespaced", "verbs": ["list"], "responseKind": {"kind": "Pod"}});
        let body = match request.uri().path() {
            "/api" => group("", json!({"version": "v1", "resources": [pods]})),
            _ => group(
                "metrics.k8s.io",
                json!({"version": "v1beta1", "resources": [pods], "freshness": "Stale"}),
            ),
        };
        let is_known = request.headers().get(IF_NONE_MATCH).is_some_and(|tag| tag == "\"1\"");
        let answer = Response::builder().header(ETAG, "\"1\"").header(CONTENT_TYPE, ALL);
        let (status, body) = if is_known { (304, String::new()) } else { (200, body.to_string()) };
        answer.status(status).body(Full::from(body)).unwrap()
    }

    #[tokio::test]
    async fn what_has_not_changed_is_read_once() {
        let service = tower::service_fn(|request| async move { Ok::<_, Infallible>(answer(&request)) });
        let (client, directory) = (Client::new(service, "default"), Directory::default());
        let all = directory.read(&client).await.unwrap();
        let found: Vec<_> =
            all.resources.iter().map(|found| (found.group_resource(), found.namespaced)).collect();
        assert_eq!(found, [("pods.".to_owned(), true)]);
        assert_eq!(all.failures, ["stale GroupVersion discovery: metrics.k8s.io/v1beta1"]);
        assert!(Arc::ptr_eq(&all, &directory.read(&client).await.unwrap()));
    }
}
