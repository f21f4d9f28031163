//! Builds Kubernetes API requests for the resource or object that a console request refers to.

use http::{Method, Request, header};
use kube::{Client, Resource};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::Value;

use crate::error::{ConsoleError, Result, invalid};

pub(crate) const JSON: &str = "application/json";
pub(crate) const FIELD_MANAGER: &str = "kube-console";
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b':');
/// The `limit` of each page of a list.
const PAGE_SIZE: &str = "500";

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
        let request = self.request("", &[("limit", PAGE_SIZE), ("continue", token)])?;
        let page = fetch(client, with_accept(request, accept)).await?;
        let next = text(&page["metadata"]["continue"]).to_owned();
        Ok((page, next))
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
    let response = serde_json::from_str(&client.request_text(request).await?).ok().filter(Value::is_object);
    response.ok_or_else(|| ConsoleError::Unavailable("its answer is no JSON object".into()))
}

pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(crate) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}
