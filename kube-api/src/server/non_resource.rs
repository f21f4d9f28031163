//! Non-resource endpoints: discovery, OpenAPI, version, health, metrics, z-pages and JWKS.

use http::{HeaderValue, Response, StatusCode};
use kube_api_http::body::Body;
use kube_api_http::format::ResponseFormat;
use kube_api_http::request::{
    NegotiatedEncoding, SupportedEncodings, accepts_gzip, preferred_media_type, wants_pretty,
};
use kube_api_kinds::kinds::GroupVersion;
use kube_api_schema::Level;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::gates::BehaviorGate;
use kube_api_schema::json_writer::{self, FieldOrder};
use kube_api_schema::object::map_mut;
use kube_api_storage::encode;
use kube_shared_telemetry::zpages::ZPage;
use serde_json::{Value, json};

use super::call::ApiRequest;
use super::namespace_usage::largest_namespaces;
use super::{ApiServerState, respond};
use crate::catalog::ServedApiCatalog;
use crate::catalog::discovery;
use crate::catalog::openapi::Document;
use crate::policy::auth::ServiceAccountAuthenticator;

/// The media type of aggregated discovery in each format.
const AGGREGATED_DISCOVERY_TYPES: [(ResponseFormat, &str); 4] = [
    (ResponseFormat::Json, "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"),
    (ResponseFormat::Yaml, "application/yaml;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"),
    (
        ResponseFormat::Protobuf,
        "application/vnd.kubernetes.protobuf;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList",
    ),
    (ResponseFormat::Cbor, "application/cbor;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"),
];

/// The media types accepted for `/openapi/v2`. The second is the legacy name of the third.
const OPENAPI_V2_TYPES: [&str; 3] = [
    "application/json",
    "application/com.github.proto-openapi.spec.v2@v1.0+protobuf",
    "application/com.github.proto-openapi.spec.v2.v1.0+protobuf",
];

const VERSION_FIELDS: FieldOrder = FieldOrder::listed(&[
    FieldOrder::leaf("major"),
    FieldOrder::leaf("minor"),
    FieldOrder::leaf("emulationMajor"),
    FieldOrder::leaf("emulationMinor"),
    FieldOrder::leaf("minCompatibilityMajor"),
    FieldOrder::leaf("minCompatibilityMinor"),
    FieldOrder::leaf("gitVersion"),
    FieldOrder::leaf("gitCommit"),
    FieldOrder::leaf("gitTreeState"),
    FieldOrder::leaf("buildDate"),
    FieldOrder::leaf("goVersion"),
]);

const OPENID_FIELDS: FieldOrder = FieldOrder::listed(&[
    FieldOrder::leaf("issuer"),
    FieldOrder::leaf("jwks_uri"),
    FieldOrder::leaf("response_types_supported"),
    FieldOrder::leaf("subject_types_supported"),
]);

impl ApiServerState {
    pub(super) async fn serve_non_resource(&self, call: &ApiRequest) -> Result<Response<Body>> {
        let path = call.parts.uri.path();
        let parts: Vec<&str> = path.split('/').filter(|s| !s.is_empty()).collect();
        // Load balancers check health with various methods.
        if let ["healthz" | "livez" | "readyz", ..] = parts.as_slice() {
            return Ok(self.health(call, &parts).await);
        }

        let is_read = matches!(call.parts.method, http::Method::GET | http::Method::HEAD);
        let is_expensive = matches!(
            parts.as_slice(),
            ["metrics"] | ["metrics", "slis"] | ["openapi", "v2"] | ["openapi", "v3", ..]
        );
        if is_expensive && !is_read {
            return Err(Error::MethodNotAllowed);
        }

        let response = self.document(call, &parts).await?;
        if is_read || response.status() == StatusCode::NOT_FOUND {
            Ok(response)
        } else {
            Err(Error::MethodNotAllowed)
        }
    }

    async fn document(&self, call: &ApiRequest, parts: &[&str]) -> Result<Response<Body>> {
        let catalog = self.registry.catalog();
        match parts {
            ["version"] => Ok(indented(&version_info(self.registry.level()), VERSION_FIELDS)),
            ["metrics"] => {
                // The call updates the store's size. A store that hangs must not hide the other metrics.
                let status = self.registry.store.status();
                drop(tokio::time::timeout(std::time::Duration::from_secs(1), status).await);
                let has_protobuf = self.registry.has_gate(BehaviorGate::NativeHistograms);
                Ok(self
                    .metrics
                    .response(call.parts.headers.get(http::header::ACCEPT).filter(|_| has_protobuf)))
            }
            ["metrics", "slis"] => Ok(self.health_metrics().await),
            ["debug", "storage", "namespaces"] => {
                Ok(respond::value(StatusCode::OK, &largest_namespaces(&catalog)))
            }
            ["debug", "storage", "full-namespaces"] => {
                let names = self.registry.shared_catalog.decoded_sizes().full_namespaces();
                Ok(respond::value(StatusCode::OK, &json!(names)))
            }
            ["statusz"] => Ok(self.zpage(call, ZPage::Statusz)),
            ["flagz"] => Ok(self.zpage(call, ZPage::Flagz)),
            ["openid", "v1", "jwks"] => {
                Ok(self.token_document("application/jwk-set+json", |tokens| Some(tokens.jwks())))
            }
            [".well-known", "openid-configuration"] => Ok(self
                .token_document("application/json", |tokens| {
                    tokens.openid_configuration(&self.registry.config)
                })),
            ["openapi", "v2"] => match preferred_media_type(&call.parts.headers, &OPENAPI_V2_TYPES) {
                Some(0) => Ok(self.respond_with_etag(call, catalog.openapi.v2(), OPENAPI_V2_TYPES[0])),
                Some(_) => {
                    Ok(self.respond_with_etag(call, catalog.openapi.v2_protobuf(), OPENAPI_V2_TYPES[2]))
                }
                None => Err(Error::NotAcceptable(OPENAPI_V2_TYPES.join(", "))),
            },
            ["openapi", "v3"] => Ok(respond::json(StatusCode::OK, catalog.openapi.v3_index())),
            ["openapi", "v3", group_version @ ..] => {
                let document = catalog.openapi.v3(&group_version.join("/"));
                Ok(document.map_or_else(not_found, |document| {
                    self.respond_with_etag(call, document, OPENAPI_V2_TYPES[0])
                }))
            }
            [] => Ok(indented(
                &root_paths(&catalog, self.enabled_zpages(), self.health_paths()),
                FieldOrder::BY_KIND,
            )),
            _ => self.discover(call, &catalog, parts),
        }
    }

    fn discover(
        &self,
        call: &ApiRequest,
        catalog: &ServedApiCatalog,
        parts: &[&str],
    ) -> Result<Response<Body>> {
        let kinds = &catalog.kinds;
        let config = &self.registry.config;
        let address = std::net::SocketAddr::new(config.advertise_address, config.advertise_port).to_string();
        let is_root = matches!(parts, ["api" | "apis"]);
        if let Some((format, ty)) =
            is_root.then(|| accepted_aggregated_discovery(call, config.cbor)).flatten()
        {
            let is_core = parts == ["api"];
            let peers = self.peers.as_ref().filter(|_| !asks_for_local_discovery(call));
            let merged = peers.and_then(|peers| peers.merged_discovery(catalog, is_core));
            let merged = merged.map(|merged| Document::encode(&merged, format));
            let local = || catalog.discovery.aggregated(kinds, &catalog.apis, is_core, format);
            let document = merged.as_ref().unwrap_or_else(local);
            let mut response = self.respond_with_etag(call, document, ty);
            response.headers_mut().insert(http::header::CACHE_CONTROL, HeaderValue::from_static("public"));
            return Ok(response);
        }

        let document = match parts {
            ["api"] => Some(discovery::api_versions(&address)),
            ["api", version] => discovery::api_resource_list(kinds, "", version),
            ["apis"] => Some(discovery::group_list(&catalog.apis.groups(kinds))),
            ["apis", group] => discovery::find_group(&catalog.apis.groups(kinds), group),
            ["apis", group, version] => discovery::api_resource_list(kinds, group, version),
            _ => None,
        };
        // Clients use the `Status` body to tell a missing version from a server that is not a Kubernetes API.
        let is_known = |group: &str| kinds.iter().any(|kind| kind.group == group);
        if document.is_none()
            && (matches!(parts, ["api", _]) || matches!(parts, ["apis", group, _] if is_known(group)))
        {
            return Err(Error::UnknownResource);
        }

        let Some(mut document) = document else { return Ok(not_found()) };
        if let ["api", _] = parts {
            map_mut(&mut document).remove("apiVersion");
        }

        let mut accept =
            NegotiatedEncoding::parse(&call.parts.headers, SupportedEncodings::for_documents(config.cbor))?;
        accept.pretty = wants_pretty(&call.parts);
        Ok(self.encode_response(accept, respond::value(StatusCode::OK, &document)))
    }

    /// Serves a document with an `ETag`, or 304 if the client's copy is current.
    fn respond_with_etag(&self, call: &ApiRequest, document: &Document, ty: &'static str) -> Response<Body> {
        let headers = &call.parts.headers;
        let tag = format!("\"{}\"", document.hash);
        let is_current =
            headers.get(http::header::IF_NONE_MATCH).is_some_and(|h| h.as_bytes() == tag.as_bytes());
        let mut response = if is_current {
            // HTTP caches adopt the headers of a 304 response, including the content type.
            respond::with_content_type(StatusCode::NOT_MODIFIED, HeaderValue::from_static(ty), Body::empty())
        } else {
            let from = if accepts_gzip(headers) { self.registry.config.gzip_from_bytes } else { usize::MAX };
            let body = Body::from(document.bytes.clone());
            respond::compress(
                respond::with_content_type(StatusCode::OK, HeaderValue::from_static(ty), body),
                from,
            )
        };
        // The plain and the gzipped body share one `ETag`.
        response.headers_mut().append(http::header::VARY, HeaderValue::from_static("Accept"));
        if let Ok(tag) = HeaderValue::from_str(&tag) {
            response.headers_mut().insert(http::header::ETAG, tag);
        }
        response
    }

    /// Serves an OIDC discovery or JWKS document, which token verifiers may cache.
    fn token_document(
        &self,
        ty: &'static str,
        document: impl FnOnce(&ServiceAccountAuthenticator) -> Option<Value>,
    ) -> Response<Body> {
        let Some(tokens) = &self.authenticator.tokens else { return not_found() };
        let Some(document) = document(tokens) else { return not_found() };
        let body = Body::from(json_writer::to_vec(&document, OPENID_FIELDS));
        let mut response = respond::with_content_type(StatusCode::OK, HeaderValue::from_static(ty), body);
        let cache_control = format!("public, max-age={}", tokens.discovery_max_age().as_secs());
        if let Ok(cache_control) = HeaderValue::try_from(cache_control) {
            response.headers_mut().insert(http::header::CACHE_CONTROL, cache_control);
        }
        response
    }
}

fn indented(document: &Value, order: FieldOrder) -> Response<Body> {
    encode::indent_response(respond::json(StatusCode::OK, json_writer::to_vec(document, order)))
}

pub(super) fn not_found() -> Response<Body> {
    respond::no_sniff(respond::text(StatusCode::NOT_FOUND, "404 page not found\n"))
}

/// Returns the format and media type if the client asks for aggregated discovery.
fn accepted_aggregated_discovery(call: &ApiRequest, cbor: bool) -> Option<(ResponseFormat, &'static str)> {
    let headers = call.parts.headers.get_all(http::header::ACCEPT).into_iter();
    let mut accepted = headers.filter_map(|h| h.to_str().ok()).flat_map(|h| h.split(','));
    accepted.find_map(|media_range| {
        let (media_type, given) = media_range.trim().split_once(';')?;
        let given: Vec<&str> = given.split(';').map(str::trim).collect();
        let offered = AGGREGATED_DISCOVERY_TYPES
            .into_iter()
            .filter(|(format, _)| cbor || *format != ResponseFormat::Cbor);
        offered.into_iter().find(|(format, ty)| {
            let mut parameters = ty.split(';').skip(1);
            media_type.trim() == format.media_type() && parameters.all(|parameter| given.contains(&parameter))
        })
    })
}

/// Whether the client wants only this server's resources, without those of its peers.
fn asks_for_local_discovery(call: &ApiRequest) -> bool {
    let mut accepted = call.parts.headers.get_all(http::header::ACCEPT).into_iter();
    accepted.any(|line| line.to_str().is_ok_and(|line| line.contains("profile=nopeer")))
}

/// Builds the `/version` response. Upstream reports its binary version and the emulated version. Here both
/// are the emulated version, because Helm charts and clients check the binary version.
fn version_info(level: Level) -> Value {
    let [minor, previous] = [level.minor(), level.minor() - 1].map(|minor| minor.to_string());
    let arch = std::env::consts::ARCH.replace("x86_64", "amd64").replace("aarch64", "arm64");
    json!({
        "major": "1", "minor": minor, "emulationMajor": "1", "emulationMinor": minor,
        "minCompatibilityMajor": "1", "minCompatibilityMinor": previous,
        "gitVersion": level.version(), "gitCommit": "", "gitTreeState": "clean", "buildDate": "1970-01-01T00:00:00Z",
        "goVersion": "none", "compiler": "rustc", "platform": format!("{}/{arch}", std::env::consts::OS),
    })
}

fn root_paths(
    catalog: &ServedApiCatalog,
    zpages: Vec<&'static str>,
    checks: impl Iterator<Item = String>,
) -> Value {
    let fixed = "/.well-known/openid-configuration /api /api/v1 /apis /apis/ /healthz /livez /metrics /metrics/slis \
        /openapi/v2 /openapi/v3 /openapi/v3/ /openid/v1/jwks /readyz /version";
    let mut paths: Vec<String> = fixed.split(' ').chain(zpages).map(str::to_owned).chain(checks).collect();
    for GroupVersion { group, versions } in catalog.apis.groups(&catalog.kinds) {
        paths.push(format!("/apis/{group}"));
        paths.extend(versions.iter().map(|version| format!("/apis/{group}/{version}")));
    }
    paths.sort();
    json!({"paths": paths})
}
