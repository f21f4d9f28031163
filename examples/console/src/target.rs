//! Builds Kubernetes API requests for the resource or object that a console request refers to.

use futures::AsyncReadExt;
use http::{Method, Request, header};
use kube::{Client, Resource};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::Value;

use crate::error::{ConsoleError, Result, invalid};

pub(crate) const JSON: &str = "application/json";
pub(crate) const FIELD_MANAGER: &str = "kube-console";
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b':');
/// The `limit` of a page of a list, and the lower ones to try if its objects are too large for that.
const PAGE_SIZES: [&str; 4] = ["500", "100", "10", "1"];
const MAX_RESPONSE_BYTES: u64 = 16 << 20;

/// A reference to a resource or a single object. An empty namespace, name or selector matches everything.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct ResourceRef {
    pub(crate) group: String,
    pub(crate) version: String,
    pub(crate) resource: String,
    pub(crate) namespace: String,
    pub(crate) name: String,
    /// A field selector.
    pub(crate) fields: String,
    /// A label selector.
    pub(crate) labels: String,
}

impl ResourceRef {
    pub(crate) fn new(group: &str, version: &str, resource: &str) -> Self {
        Self { group: group.into(), version: version.into(), resource: resource.into(), ..Self::default() }
    }

    pub(crate) fn of<K: Resource<DynamicType = ()>>() -> Self {
        Self::new(&K::group(&()), &K::version(&()), &K::plural(&()))
    }

    pub(crate) fn named(self, namespace: &str, name: &str) -> Self {
        Self { namespace: namespace.into(), name: name.into(), ..self }
    }

    /// Builds an API request with the non-empty query parameters. The values in the `ResourceRef` cannot
    /// redirect it to another path, such as a subresource.
    pub(crate) fn request(&self, subresource: &str, query: &[(&str, &str)]) -> Result<Request<Vec<u8>>> {
        let root = if self.group.is_empty() { "api" } else { "apis" };
        let scope = if self.namespace.is_empty() { "" } else { "namespaces" };
        let parts = [root, &self.group, &self.version, scope, &self.namespace, &self.resource, &self.name];
        let is_unsafe = |part: &&str| matches!(*part, "." | "..") || part.contains(['/', '%']);
        if self.version.is_empty() || self.resource.is_empty() || parts.iter().any(is_unsafe) {
            return Err(invalid("no such resource or name"));
        }
        let parts = parts.into_iter().chain([subresource]).filter(|part| !part.is_empty());
        let path: String = parts.map(|part| format!("/{}", utf8_percent_encode(part, ESCAPED))).collect();
        let selectors = [("fieldSelector", self.fields.as_str()), ("labelSelector", &self.labels)];
        let query = query.iter().chain(&selectors).filter(|(_, value)| !value.is_empty());
        let query: Vec<_> =
            query.map(|(key, value)| format!("{key}={}", utf8_percent_encode(value, ESCAPED))).collect();
        Request::get(format!("{path}?{}", query.join("&"))).body(Vec::new()).map_err(invalid)
    }

    /// Fails unless the target names a single object.
    pub(crate) fn object(&self) -> Result<&Self> {
        Some(self).filter(|target| !target.name.is_empty()).ok_or_else(|| invalid("a name is required"))
    }

    pub(crate) async fn get<T: DeserializeOwned>(&self, client: &Client) -> Result<T> {
        kube_ctrl_json::from_value(&fetch(client, self.object()?.request("", &[])?).await?).map_err(invalid)
    }

    /// Fetches the list page at continue token `token`. Also returns the next token, which is empty on the
    /// last page.
    pub(crate) async fn page(
        &self,
        client: &Client,
        accept: &'static str,
        token: &str,
    ) -> Result<(Value, String)> {
        for size in PAGE_SIZES {
            let request = self.request("", &[("limit", size), ("continue", token)])?;
            let page = match fetch(client, with_accept(request, accept)).await {
                Err(ConsoleError::TooLarge { .. }) => continue,
                page => page?,
            };
            let next = text(&page["metadata"]["continue"]).to_owned();
            return Ok((page, next));
        }
        Err(ConsoleError::TooLarge { limit: MAX_RESPONSE_BYTES })
    }

    /// Calls `visit` for each object in the list, skipping objects that cannot be decoded.
    pub(crate) async fn each<T: DeserializeOwned>(
        &self,
        client: &Client,
        mut visit: impl FnMut(T),
    ) -> Result<()> {
        let mut token = String::new();
        loop {
            let (mut page, next) = self.page(client, JSON, &token).await?;
            let items = page["items"].as_array_mut().map(std::mem::take).unwrap_or_default();
            items.into_iter().filter_map(|item| kube_ctrl_json::from_value(&item).ok()).for_each(&mut visit);
            if next.is_empty() {
                return Ok(());
            }
            token = next;
        }
    }
}

pub(crate) fn with_accept(mut request: Request<Vec<u8>>, accept: &'static str) -> Request<Vec<u8>> {
    request.headers_mut().insert(header::ACCEPT, header::HeaderValue::from_static(accept));
    request
}

pub(crate) fn with_json_body(
    mut request: Request<Vec<u8>>,
    method: Method,
    body: &Value,
) -> Request<Vec<u8>> {
    let content_type = if method == Method::PATCH { "application/merge-patch+json" } else { JSON };
    request.headers_mut().insert(header::CONTENT_TYPE, header::HeaderValue::from_static(content_type));
    *request.method_mut() = method;
    *request.body_mut() = body.to_string().into_bytes();
    request
}

/// Sends a request and returns the response, which must be a JSON object.
pub(crate) async fn fetch(client: &Client, request: Request<Vec<u8>>) -> Result<Value> {
    let mut body = Vec::new();
    Box::pin(client.request_stream(request).await?)
        .take(MAX_RESPONSE_BYTES + 1)
        .read_to_end(&mut body)
        .await?;
    if body.len() as u64 > MAX_RESPONSE_BYTES {
        return Err(ConsoleError::TooLarge { limit: MAX_RESPONSE_BYTES });
    }

    let response = str::from_utf8(&body).ok().and_then(|text| serde_json::from_str(text).ok());
    let response = response.filter(Value::is_object);
    response.ok_or_else(|| ConsoleError::Unavailable("its answer is no JSON object".into()))
}

pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(crate) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// Estimates the memory of a decoded value in bytes.
pub(crate) fn memory_size(value: &Value) -> usize {
    /// A map allocates room for several entries at once.
    const MAP_BYTES: usize = 512;

    let owned = match value {
        Value::String(text) => text.len(),
        Value::Array(items) => items.iter().map(memory_size).sum(),
        Value::Object(fields) if !fields.is_empty() => {
            MAP_BYTES + fields.iter().map(|(key, value)| key.len() + memory_size(value)).sum::<usize>()
        }
        _ => 0,
    };
    size_of::<Value>() + owned
}

#[cfg(test)]
pub(crate) mod tests {
    use http::Response;
    use kube::client::Body;

    use super::*;

    /// Returns a client whose lists never end, and whose objects have `object_bytes` each.
    pub(crate) fn endless_client(object_bytes: usize) -> Client {
        let respond = move |request: Request<Body>| {
            let mut query = request.uri().query().unwrap_or_default().split('&');
            let limit = query.find_map(|pair| pair.strip_prefix("limit=")?.parse().ok()).unwrap_or(1);
            let item = format!(r#"{{"data": "{}"}}"#, "x".repeat(object_bytes));
            let list = format!(
                r#"{{"metadata": {{"continue": "more"}}, "items": [{}]}}"#,
                vec![item; limit].join(",")
            );
            std::future::ready(Ok::<_, std::convert::Infallible>(Response::new(Body::from(
                list.into_bytes(),
            ))))
        };
        Client::new(tower::service_fn(respond), "default")
    }

    #[tokio::test]
    async fn page_shrinks_until_it_fits_the_response_limit() {
        let pods = ResourceRef::new("", "v1", "pods");
        for (object_bytes, count) in [(100, 500), (40_000, 100)] {
            let (page, next) = pods.page(&endless_client(object_bytes), JSON, "").await.unwrap();
            assert_eq!((items(&page["items"]).len(), next.as_str()), (count, "more"));
        }

        let error = pods.named("a", "b").get::<Value>(&endless_client(17 << 20)).await.unwrap_err();
        assert_eq!(error.to_string(), "the API server's response is larger than the limit of 16 MiB");
    }
}
