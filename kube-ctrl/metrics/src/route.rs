//! Routes request paths.

/// The name of the metrics API group.
pub(crate) const GROUP: &str = "metrics.k8s.io";
/// The versions of the group, in order of preference. They have the same fields.
pub(crate) const VERSIONS: [&str; 2] = ["v1", "v1beta1"];
/// The versions of the group where `v1` is not served.
pub(crate) const BETA_VERSIONS: [&str; 1] = ["v1beta1"];

/// The kind of object that metrics are reported for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MetricsKind {
    Node,
    Pod,
}

/// The nodes or pods whose metrics a request asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct MetricsTarget<'a> {
    /// The API version of the response.
    pub(crate) version: &'a str,
    pub(crate) kind: MetricsKind,
    pub(crate) namespace: Option<&'a str>,
    /// The name of a single object, or `None` to list all objects that match the selectors.
    pub(crate) name: Option<&'a str>,
}

/// The endpoint that a request path resolves to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum MetricsApiRoute<'a> {
    /// The group list, at `/apis`.
    Groups,
    /// The API group, at `/apis/GROUP`.
    Group,
    /// The resource list, at `/apis/GROUP/VERSION`.
    Resources(&'a str),
    /// The OpenAPI v2 document, at `/openapi/v2`.
    OpenApi,
    /// The OpenAPI v3 index, at `/openapi/v3`.
    OpenApiIndex,
    /// The OpenAPI v3 document, at `/openapi/v3/apis/GROUP/VERSION`.
    OpenApi3(&'a str),
    Objects(MetricsTarget<'a>),
}

impl<'a> MetricsApiRoute<'a> {
    pub(crate) fn parse(path: &'a str, versions: &[&str]) -> Option<Self> {
        let parts: Vec<&str> = path.trim_matches('/').split('/').collect();
        match parts[..] {
            ["apis"] => Some(Self::Groups),
            ["apis", GROUP] => Some(Self::Group),
            ["openapi", "v2"] => Some(Self::OpenApi),
            ["openapi", "v3"] => Some(Self::OpenApiIndex),
            ["openapi", "v3", "apis", GROUP, version] if versions.contains(&version) => {
                Some(Self::OpenApi3(version))
            }
            ["apis", GROUP, version, ref rest @ ..] if versions.contains(&version) => {
                Self::in_version(version, rest)
            }
            _ => None,
        }
    }

    fn in_version(version: &'a str, parts: &[&'a str]) -> Option<Self> {
        if !parts.iter().all(|part| is_name(part)) {
            return None;
        }

        let (kind, namespace, name) = match *parts {
            [] => return Some(Self::Resources(version)),
            ["nodes"] => (MetricsKind::Node, None, None),
            ["nodes", name] => (MetricsKind::Node, None, Some(name)),
            ["pods"] => (MetricsKind::Pod, None, None),
            ["namespaces", namespace, "pods"] => (MetricsKind::Pod, Some(namespace), None),
            ["namespaces", namespace, "pods", name] => (MetricsKind::Pod, Some(namespace), Some(name)),
            _ => return None,
        };
        Some(Self::Objects(MetricsTarget { version, kind, namespace, name }))
    }
}

/// Whether a path segment is a plain object name, which is safe to put into a URL unescaped.
fn is_name(part: &str) -> bool {
    part.starts_with(|first: char| first.is_ascii_alphanumeric())
        && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn route_parses_metrics_api_paths() {
        let objects = |kind, namespace, name| {
            Some(MetricsApiRoute::Objects(MetricsTarget { version: "v1beta1", kind, namespace, name }))
        };
        for (path, expected) in [
            ("/apis", Some(MetricsApiRoute::Groups)),
            ("/apis/metrics.k8s.io/", Some(MetricsApiRoute::Group)),
            ("/apis/metrics.k8s.io/v1beta1", Some(MetricsApiRoute::Resources("v1beta1"))),
            ("/apis/metrics.k8s.io/v1beta1/nodes", objects(MetricsKind::Node, None, None)),
            (
                "/apis/metrics.k8s.io/v1beta1/nodes/n1.local",
                objects(MetricsKind::Node, None, Some("n1.local")),
            ),
            ("/apis/metrics.k8s.io/v1beta1/pods", objects(MetricsKind::Pod, None, None)),
            ("/apis/metrics.k8s.io/v1beta1/namespaces/a/pods", objects(MetricsKind::Pod, Some("a"), None)),
            (
                "/apis/metrics.k8s.io/v1beta1/namespaces/a/pods/b",
                objects(MetricsKind::Pod, Some("a"), Some("b")),
            ),
            ("/apis/metrics.k8s.io/v1beta1/namespaces/a/nodes", None),
            ("/apis/metrics.k8s.io/v1beta1/nodes/..", None),
            ("/apis/metrics.k8s.io/v1beta1/nodes/a%2Fproxy", None),
            ("/apis/metrics.k8s.io/v1/nodes", None),
            ("/api/v1/nodes", None),
            ("/", None),
        ] {
            assert_eq!(MetricsApiRoute::parse(path, &["v1beta1"]), expected, "{path}");
        }
    }
}
