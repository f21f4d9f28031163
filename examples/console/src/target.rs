//! Builds and sends Kubernetes API requests for the resource or object that a console request refers to.

use futures::AsyncReadExt;
use http::{Method, Request, header};
use kube::{Client, Resource};
use kube_api_values::json::text;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::Value;

use crate::error::{ConsoleError, Result, UpstreamError, invalid};

pub(crate) const JSON: &str = "application/json";
pub(crate) const FIELD_MANAGER: &str = "kube-console";
/// The characters that are percent-encoded in paths and query strings.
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

/// One page of a list.
pub(crate) struct ListPage {
    pub(crate) list: Value,
    /// The continue token of the next page, or `None` on the last one.
    pub(crate) next: Option<String>,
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

    /// Builds a `GET` with the query parameters that are not empty. The values in the `ResourceRef` cannot
    /// redirect it to another path, such as a subresource.
    pub(crate) fn request(&self, subresource: &str, query: &[(&str, &str)]) -> Result<Request<Vec<u8>>> {
        let path = self.path(subresource)?;

        let selectors = [("fieldSelector", self.fields.as_str()), ("labelSelector", self.labels.as_str())];
        let parameters: Vec<String> = query
            .iter()
            .chain(&selectors)
            .filter(|(_, value)| !value.is_empty())
            .map(|(key, value)| format!("{key}={}", utf8_percent_encode(value, ESCAPED)))
            .collect();

        Request::get(format!("{path}?{}", parameters.join("&"))).body(Vec::new()).map_err(invalid)
    }

    /// Fails unless the target names a single object.
    pub(crate) fn object(&self) -> Result<&Self> {
        if self.name.is_empty() {
            return Err(invalid("a name is required"));
        }
        Ok(self)
    }

    pub(crate) async fn get<T: DeserializeOwned>(&self, client: &Client) -> Result<T> {
        let request = self.object()?.request("", &[])?;
        fetch_as(client, request).await
    }

    /// Fetches the list page at continue token `token`, or the first page without one.
    pub(crate) async fn page(
        &self,
        client: &Client,
        accept: &'static str,
        token: Option<&str>,
    ) -> Result<ListPage> {
        for size in PAGE_SIZES {
            let request = self.request("", &[("limit", size), ("continue", token.unwrap_or_default())])?;
            let list = match fetch(client, with_accept(request, accept)).await {
                Ok(list) => list,
                Err(ConsoleError::TooLarge { .. }) => continue,
                Err(error) => return Err(error),
            };
            let next = match text(&list["metadata"]["continue"]) {
                "" => None,
                next => Some(next.to_owned()),
            };
            return Ok(ListPage { list, next });
        }
        Err(ConsoleError::TooLarge { limit: MAX_RESPONSE_BYTES })
    }

    /// Calls `visit` for each object in the list. An object that cannot be decoded is skipped, so that it does not
    /// stop the rest.
    pub(crate) async fn each<T: DeserializeOwned>(
        &self,
        client: &Client,
        mut visit: impl FnMut(T),
    ) -> Result<()> {
        let mut token: Option<String> = None;
        loop {
            let page = self.page(client, JSON, token.as_deref()).await?;
            for item in take_items(page.list) {
                if let Ok(object) = kube_ctrl_json::from_value(&item) {
                    visit(object);
                }
            }

            if page.next.is_none() {
                return Ok(());
            }
            token = page.next;
        }
    }

    fn path(&self, subresource: &str) -> Result<String> {
        let root = if self.group.is_empty() { "api" } else { "apis" };
        let scope = if self.namespace.is_empty() { "" } else { "namespaces" };
        let segments = [
            root,
            &self.group,
            &self.version,
            scope,
            &self.namespace,
            &self.resource,
            &self.name,
            subresource,
        ];
        if self.version.is_empty() || self.resource.is_empty() || !segments.into_iter().all(is_safe_segment) {
            return Err(invalid("no such resource or name"));
        }

        let segments = segments.into_iter().filter(|segment| !segment.is_empty());
        Ok(segments.map(|segment| format!("/{}", utf8_percent_encode(segment, ESCAPED))).collect())
    }
}

/// Whether a text stays one segment of the path, even after a server has decoded and normalized it.
fn is_safe_segment(segment: &str) -> bool {
    !matches!(segment, "." | "..") && !segment.contains(['/', '%'])
}

pub(crate) fn with_accept(mut request: Request<Vec<u8>>, accept: &'static str) -> Request<Vec<u8>> {
    request.headers_mut().insert(header::ACCEPT, header::HeaderValue::from_static(accept));
    request
}

/// Turns a `GET` into a write. The body of a `PATCH` is a merge patch.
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
    // One byte more than the limit is read, to tell a response that exceeds it from one that just fits.
    let response = Box::pin(client.request_stream(request).await?);
    let mut body = Vec::new();
    response.take(MAX_RESPONSE_BYTES + 1).read_to_end(&mut body).await?;
    if body.len() as u64 > MAX_RESPONSE_BYTES {
        return Err(ConsoleError::TooLarge { limit: MAX_RESPONSE_BYTES });
    }

    if let Ok(text) = str::from_utf8(&body)
        && let Ok(object @ Value::Object(_)) = serde_json::from_str::<Value>(text)
    {
        return Ok(object);
    }
    Err(ConsoleError::Unavailable(UpstreamError::NotAnObject))
}

/// Sends a request and decodes the response.
pub(crate) async fn fetch_as<T: DeserializeOwned>(client: &Client, request: Request<Vec<u8>>) -> Result<T> {
    let response = fetch(client, request).await?;
    kube_ctrl_json::from_value(&response).map_err(invalid)
}

/// Returns the objects of a list, with the type fields that the API server leaves out of them.
pub(crate) fn take_items(mut list: Value) -> Vec<Value> {
    let Value::Array(mut objects) = list["items"].take() else { return Vec::new() };
    objects.retain(Value::is_object);

    if let Some(kind) = text(&list["kind"]).strip_suffix("List") {
        for object in objects.iter_mut().filter(|object| object["kind"].is_null()) {
            object["apiVersion"] = list["apiVersion"].clone();
            object["kind"] = kind.into();
        }
    }
    objects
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
    use kube_api_values::json::items;

    use super::*;

    /// Returns a client whose lists never end, and whose objects have `object_bytes` each.
    pub(crate) fn endless_client(object_bytes: usize) -> Client {
        let respond = move |request: Request<Body>| {
            let mut query = request.uri().query().unwrap_or_default().split('&');
            let limit = query.find_map(|pair| pair.strip_prefix("limit=")?.parse().ok()).unwrap_or(1);
            let item = format!(r#"{{"metadata": {{}}, "data": "{}"}}"#, "x".repeat(object_bytes));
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
            let page = pods.page(&endless_client(object_bytes), JSON, None).await.unwrap();
            assert_eq!((items(&page.list["items"]).len(), page.next.as_deref()), (count, Some("more")));
        }

        let error = pods.named("a", "b").get::<Value>(&endless_client(17 << 20)).await.unwrap_err();
        assert_eq!(error.to_string(), "the API server's response is larger than the limit of 16 MiB");
    }
}
