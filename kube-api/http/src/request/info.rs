//! Parses request URLs into a `RequestInfo`.

use http::Method;
use kube_api_schema::error::{Error, Result};
use kube_api_values::names::MAX_PATH_SEGMENT_BYTES;
use kube_api_values::url;

use super::query::QueryParams;

/// The verb of an API request, as used for authorization.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Verb {
    /// Read one object.
    Get,
    /// Read a collection.
    List,
    /// Watch a collection.
    Watch,
    /// Create an object.
    Create,
    /// Replace an object.
    Update,
    /// Patch an object.
    Patch,
    /// Delete an object.
    Delete,
    /// Delete a collection.
    DeleteCollection,
    /// The lowercase HTTP method of a request for a non-resource URL.
    Http(String),
}

impl Verb {
    /// Returns the verb as it appears in RBAC rules and error messages.
    pub fn as_str(&self) -> &str {
        match self {
            Self::Get => "get",
            Self::List => "list",
            Self::Watch => "watch",
            Self::Create => "create",
            Self::Update => "update",
            Self::Patch => "patch",
            Self::Delete => "delete",
            Self::DeleteCollection => "deletecollection",
            Self::Http(method) => method,
        }
    }
}

/// The attributes of a request, parsed from its method and URL, like upstream's `RequestInfo`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequestInfo {
    /// The request's verb.
    pub verb: Verb,
    /// The unmodified URL path.
    pub path: String,
    /// Whether this is a resource request. If not, only `verb` and `path` are meaningful.
    pub is_resource: bool,
    /// API group; empty for the core group.
    pub group: String,
    /// API version.
    pub version: String,
    /// Plural resource name.
    pub resource: String,
    /// Namespace; empty for cluster-scoped resources and for all namespaces.
    pub namespace: String,
    /// Object name; empty for collections.
    pub name: String,
    /// The subresource, such as `status` or `scale`; empty if there is none.
    pub subresource: String,
    /// The remaining path after the subresource, as used by `proxy`.
    pub rest: String,
}

impl RequestInfo {
    /// Parses a request's method, path and query string.
    ///
    /// # Errors
    /// Returns [`Error::BadRequest`] if a path segment is not a valid name: it has escapes that are not
    /// UTF-8, is `..`, or contains slashes or control characters.
    pub fn parse(method: &Method, path: &str, query: &str) -> Result<Self> {
        let mut info = Self::non_resource(method, path);
        let segments = path_segments(method, path);
        let rest = match segments.as_slice() {
            ["api", version, rest @ ..] if !rest.is_empty() => {
                info.version = decode_segment(version)?;
                rest
            }
            ["apis", group, version, rest @ ..] if !rest.is_empty() => {
                info.group = decode_segment(group)?;
                info.version = decode_segment(version)?;
                rest
            }
            _ => return Ok(info),
        };
        info.is_resource = true;

        // A `watch` segment before the resource is the deprecated form of `?watch=true`.
        let (rest, watching) = match rest {
            ["watch", rest @ ..] if !rest.is_empty() => (rest, true),
            _ => (rest, false),
        };
        info.parse_resource_path(rest)?;
        info.verb = resolve_verb(method, &info, &QueryParams::parse(query), watching)?;
        Ok(info)
    }

    fn non_resource(method: &Method, path: &str) -> Self {
        Self {
            verb: Verb::Http(method.as_str().to_ascii_lowercase()),
            path: path.to_owned(),
            is_resource: false,
            group: String::new(),
            version: String::new(),
            resource: String::new(),
            namespace: String::new(),
            name: String::new(),
            subresource: String::new(),
            rest: String::new(),
        }
    }

    fn parse_resource_path(&mut self, rest: &[&str]) -> Result<()> {
        let rest = match rest {
            ["namespaces", name, sub @ ("status" | "finalize")] => {
                self.resource = "namespaces".to_owned();
                self.subresource = (*sub).to_owned();
                self.name = decode_segment(name)?;
                self.namespace = self.name.clone();
                return Ok(());
            }
            ["namespaces", name] => {
                self.resource = "namespaces".to_owned();
                self.name = decode_segment(name)?;
                self.namespace = self.name.clone();
                return Ok(());
            }
            ["namespaces", namespace, rest @ ..] => {
                self.namespace = decode_segment(namespace)?;
                rest
            }
            _ => rest,
        };

        let mut parts = rest.iter();
        self.resource = match parts.next() {
            Some(resource) => decode_segment(resource)?,
            None => "namespaces".to_owned(),
        };
        if let Some(name) = parts.next() {
            self.name = decode_segment(name)?;
        }
        if let Some(subresource) = parts.next() {
            self.subresource = decode_segment(subresource)?;
        }
        self.rest = parts.copied().collect::<Vec<_>>().join("/");
        Ok(())
    }

    /// Returns the namespace of the requested objects. Empty for a Namespace object, which is cluster-scoped.
    pub fn object_namespace(&self) -> &str {
        if self.group.is_empty() && self.resource == "namespaces" { "" } else { &self.namespace }
    }
}

/// Splits a path into its non-empty segments. Listing an empty namespace lists all namespaces: generated clients
/// send `/api/v1/namespaces//pods` for that.
fn path_segments<'p>(method: &Method, path: &'p str) -> Vec<&'p str> {
    let mut segments: Vec<&str> = path.trim_matches('/').split('/').collect();
    let has_empty_namespace =
        matches!(segments.as_slice(), ["api", _, "namespaces", "", _] | ["apis", _, _, "namespaces", "", _]);
    if has_empty_namespace && method == Method::GET {
        // Without the `namespaces` segment, the resource is not mistaken for the name of a Namespace.
        segments.remove(segments.len() - 3);
    }
    segments.retain(|segment| !segment.is_empty());
    segments
}

/// Returns whether this is an `exec`, `attach` or `portforward` request. These are authorized as `create`,
/// even if the handshake uses GET.
fn is_streaming_subresource(info: &RequestInfo) -> bool {
    info.resource == "pods" && matches!(info.subresource.as_str(), "exec" | "attach" | "portforward")
}

fn resolve_verb(
    method: &Method,
    info: &RequestInfo,
    query: &QueryParams<'_>,
    watching: bool,
) -> Result<Verb> {
    let collection = info.name.is_empty();
    Ok(match *method {
        Method::GET | Method::POST if is_streaming_subresource(info) => Verb::Create,
        Method::GET | Method::HEAD if watching => Verb::Watch,
        Method::GET | Method::HEAD if collection && query.flag("watch") => Verb::Watch,
        Method::GET | Method::HEAD if collection => Verb::List,
        Method::GET | Method::HEAD => Verb::Get,
        Method::POST => Verb::Create,
        Method::PUT => Verb::Update,
        Method::PATCH => Verb::Patch,
        Method::DELETE if collection => Verb::DeleteCollection,
        Method::DELETE => Verb::Delete,
        // RBAC has no verb for OPTIONS, so only a wildcard rule allows it.
        Method::OPTIONS if info.subresource == "proxy" => Verb::Http(String::new()),
        _ => return Err(Error::MethodNotAllowed),
    })
}

/// Unescapes and validates a path segment, so that it cannot escape its position in a storage key.
fn decode_segment(text: &str) -> Result<String> {
    // Hardly any segment has an escape, and every request has several segments.
    let decoded = if text.contains('%') {
        url::path_unescape(text)
            .ok_or_else(|| Error::bad_request(format!("invalid URL escape in {text:?}")))?
    } else {
        text.to_owned()
    };

    let is_unsafe = decoded == "."
        || decoded == ".."
        || decoded.contains(|character: char| matches!(character, '/' | '%') || character.is_control());
    if is_unsafe || decoded.len() > MAX_PATH_SEGMENT_BYTES {
        return Err(Error::bad_request(format!("invalid path segment {decoded:?}")));
    }
    Ok(decoded)
}
