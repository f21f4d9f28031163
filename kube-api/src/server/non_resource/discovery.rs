//! Serves discovery under `/api` and `/apis`: one aggregated document for a client that asks for it, and otherwise
//! a document for each group and version.

use std::net::SocketAddr;

use http::header::{ACCEPT, CACHE_CONTROL};
use http::{HeaderValue, Response, StatusCode};
use kube_api_http::body::Body;
use kube_api_http::format::ResponseFormat;
use kube_api_http::request::{NegotiatedEncoding, SupportedEncodings, wants_pretty};
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::map_mut;

use super::not_found;
use crate::catalog::ServedApiCatalog;
use crate::catalog::discovery::{self, DiscoveryRoot};
use crate::catalog::openapi::Document;
use crate::server::call::ApiRequest;
use crate::server::{ApiServerState, respond};

/// An encoding of aggregated discovery.
#[derive(Debug, Clone, Copy)]
struct AggregatedEncoding {
    format: ResponseFormat,
    content_type: &'static str,
}

const AGGREGATED_ENCODINGS: [AggregatedEncoding; 4] = [
    AggregatedEncoding {
        format: ResponseFormat::Json,
        content_type: "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList",
    },
    AggregatedEncoding {
        format: ResponseFormat::Yaml,
        content_type: "application/yaml;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList",
    },
    AggregatedEncoding {
        format: ResponseFormat::Protobuf,
        content_type: "application/vnd.kubernetes.protobuf;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList",
    },
    AggregatedEncoding {
        format: ResponseFormat::Cbor,
        content_type: "application/cbor;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList",
    },
];

impl AggregatedEncoding {
    /// Whether one entry of an `Accept` header has this encoding's media type and all of its parameters.
    fn is_requested_by(self, media_range: &str) -> bool {
        let Some((media_type, parameters)) = media_range.split_once(';') else { return false };
        if media_type.trim() != self.format.media_type() {
            return false;
        }

        let parameters: Vec<&str> = parameters.split(';').map(str::trim).collect();
        self.content_type.split(';').skip(1).all(|required| parameters.contains(&required))
    }
}

impl ApiServerState {
    /// Serves the discovery document at the path with these segments, or 404 if there is none.
    pub(super) fn discover(
        &self,
        call: &ApiRequest,
        catalog: &ServedApiCatalog,
        segments: &[&str],
    ) -> Result<Response<Body>> {
        if let Some(root) = DiscoveryRoot::from_path(segments)
            && let Some(encoding) = self.accepted_aggregated_encoding(call)
        {
            return Ok(self.aggregated_discovery(call, catalog, root, encoding));
        }

        let kinds = &catalog.kinds;
        let config = &self.registry.config;
        let document = match segments {
            ["api"] => {
                let address = SocketAddr::new(config.advertise_address, config.advertise_port);
                Some(discovery::api_versions(&address.to_string()))
            }
            ["api", version] => discovery::api_resource_list(kinds, "", version),
            ["apis"] => Some(discovery::group_list(&catalog.apis.groups(kinds))),
            ["apis", group] => discovery::find_group(&catalog.apis.groups(kinds), group),
            ["apis", group, version] => discovery::api_resource_list(kinds, group, version),
            _ => None,
        };

        let Some(mut document) = document else {
            // Clients use the `Status` body to tell a missing version from a server that is not a Kubernetes API.
            let is_version_of_known_group = match segments {
                ["api", _] => true,
                ["apis", group, _] => kinds.iter().any(|kind| kind.group == *group),
                _ => false,
            };
            return if is_version_of_known_group { Err(Error::UnknownResource) } else { Ok(not_found()) };
        };

        // As upstream, the resource list of the core group has no `apiVersion`.
        if let ["api", _] = segments {
            map_mut(&mut document).remove("apiVersion");
        }

        let offer = SupportedEncodings::for_documents(config.cbor);
        let mut accept = NegotiatedEncoding::parse(&call.parts.headers, offer)?;
        accept.pretty = wants_pretty(&call.parts);
        Ok(self.encode_response(accept, respond::value(StatusCode::OK, &document)))
    }

    /// Serves the aggregated document of the core group, or that of all other groups.
    fn aggregated_discovery(
        &self,
        call: &ApiRequest,
        catalog: &ServedApiCatalog,
        root: DiscoveryRoot,
        encoding: AggregatedEncoding,
    ) -> Response<Body> {
        let mut response = if let Some(peers) = &self.peers
            && !asks_for_local_discovery(call)
            && let Some(merged) = peers.merged_discovery(catalog, root)
        {
            let document = Document::encode(&merged, encoding.format);
            self.respond_with_etag(call, &document, encoding.content_type)
        } else {
            let document = catalog.discovery.aggregated(&catalog.kinds, &catalog.apis, root, encoding.format);
            self.respond_with_etag(call, document, encoding.content_type)
        };
        response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("public"));
        response
    }

    /// Returns the first encoding of aggregated discovery that the client asks for and this server offers.
    fn accepted_aggregated_encoding(&self, call: &ApiRequest) -> Option<AggregatedEncoding> {
        for media_range in accept_headers(call).flat_map(|header| header.split(',')) {
            for encoding in AGGREGATED_ENCODINGS {
                let is_offered = encoding.format != ResponseFormat::Cbor || self.registry.config.cbor;
                if is_offered && encoding.is_requested_by(media_range) {
                    return Some(encoding);
                }
            }
        }
        None
    }
}

/// Whether the client wants only this server's resources, without those of its peers.
fn asks_for_local_discovery(call: &ApiRequest) -> bool {
    accept_headers(call).any(|header| header.contains("profile=nopeer"))
}

fn accept_headers(call: &ApiRequest) -> impl Iterator<Item = &str> {
    call.parts.headers.get_all(ACCEPT).into_iter().filter_map(|header| header.to_str().ok())
}
