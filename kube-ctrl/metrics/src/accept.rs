//! Content negotiation.

use http::HeaderMap;
use http::header::ACCEPT;

/// The response format negotiated from the `Accept` header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ResponseFormat {
    /// The full objects.
    Full,
    /// A `Table`, as `kubectl get` prints it.
    Table,
    /// `PartialObjectMetadata`, with only the objects' metadata.
    Metadata,
    /// Aggregated discovery, which lists all resources of all groups in one response.
    Discovery,
}

impl ResponseFormat {
    /// Returns the first acceptable JSON format, or `None` if the client accepts none.
    pub(crate) fn negotiate(headers: &HeaderMap) -> Option<Self> {
        let mut accepted = headers.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok()).peekable();
        if accepted.peek().is_none() {
            return Some(Self::Full);
        }
        accepted.flat_map(|value| value.split(',')).find_map(Self::from_media_range)
    }

    fn from_media_range(range: &str) -> Option<Self> {
        let mut parts = range.split(';').map(str::trim);
        if !matches!(parts.next()?, "application/json" | "application/*" | "*/*") {
            return None;
        }

        let mut kind = None;
        let mut version = None;
        for part in parts {
            match part.split_once('=') {
                Some(("as", value)) if kind.is_none() => kind = Some(value),
                Some(("v", value)) if version.is_none() => version = Some(value),
                _ => {}
            }
        }

        match (kind, version) {
            (None, _) => Some(Self::Full),
            (Some("Table"), Some("v1")) => Some(Self::Table),
            (Some("PartialObjectMetadata" | "PartialObjectMetadataList"), Some("v1")) => Some(Self::Metadata),
            (Some("APIGroupDiscoveryList"), Some("v2")) => Some(Self::Discovery),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accept_header_selects_first_supported_json_range() {
        let table = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json;as=Table;v=v1beta1;g=meta.k8s.io,application/json";
        let discovery =
            "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList,application/json";
        for (accept, expected) in [
            (table, Some(ResponseFormat::Table)),
            (discovery, Some(ResponseFormat::Discovery)),
            ("application/vnd.kubernetes.protobuf, */*", Some(ResponseFormat::Full)),
            (
                "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1",
                Some(ResponseFormat::Metadata),
            ),
            (
                "application/json;as=Table;v=v1beta1;g=meta.k8s.io,application/json",
                Some(ResponseFormat::Full),
            ),
            ("application/vnd.kubernetes.protobuf", None),
            ("text/html", None),
        ] {
            let headers = HeaderMap::from_iter([(ACCEPT, accept.parse().unwrap())]);
            assert_eq!(ResponseFormat::negotiate(&headers), expected, "{accept}");
        }
        assert_eq!(ResponseFormat::negotiate(&HeaderMap::new()), Some(ResponseFormat::Full));
    }
}
