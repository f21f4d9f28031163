//! Non-resource endpoints: discovery, OpenAPI, version, health, metrics, z-pages and JWKS.

mod discovery;

use std::time::Duration;

use http::header::{ACCEPT, CACHE_CONTROL, ETAG, IF_NONE_MATCH, VARY};
use http::{HeaderValue, Method, Response, StatusCode};
use kube_api_http::body::Body;
use kube_api_http::request::{accepts_gzip, preferred_media_type};
use kube_api_kinds::kinds::GroupVersion;
use kube_api_schema::Level;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::gates::BehaviorGate;
use kube_api_schema::json_writer::{self, FieldOrder};
use kube_api_storage::encode;
use kube_shared_telemetry::zpages::ZPage;
use serde_json::{Value, json};

use super::call::ApiRequest;
use super::health::HealthEndpoint;
use super::namespace_usage::largest_namespaces;
use super::{ApiServerState, respond};
use crate::catalog::ServedApiCatalog;
use crate::catalog::openapi::Document;
use crate::policy::auth::ServiceAccountAuthenticator;

const JSON: &str = "application/json";
const OPENAPI_V2_PROTOBUF: &str = "application/com.github.proto-openapi.spec.v2.v1.0+protobuf";
const OPENAPI_V2_PROTOBUF_LEGACY: &str = "application/com.github.proto-openapi.spec.v2@v1.0+protobuf";
/// The media types accepted for `/openapi/v2`.
const OPENAPI_V2_TYPES: [&str; 3] = [JSON, OPENAPI_V2_PROTOBUF_LEGACY, OPENAPI_V2_PROTOBUF];

/// The time for which a scrape waits for the store's status.
const STORE_STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// The paths that `/` lists for every server.
const FIXED_PATHS: &[&str] = &[
    "/.well-known/openid-configuration",
    "/api",
    "/api/v1",
    "/apis",
    "/apis/",
    "/healthz",
    "/livez",
    "/metrics",
    "/metrics/slis",
    "/openapi/v2",
    "/openapi/v3",
    "/openapi/v3/",
    "/openid/v1/jwks",
    "/readyz",
    "/version",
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
    /// Serves a request whose path names no resource.
    pub(super) async fn serve_non_resource(&self, call: &ApiRequest) -> Result<Response<Body>> {
        let path = call.parts.uri.path();
        let segments: Vec<&str> = path.split('/').filter(|segment| !segment.is_empty()).collect();

        // Load balancers check health with various methods.
        if let [name, check_path @ ..] = segments.as_slice()
            && let Some(endpoint) = HealthEndpoint::from_name(name)
        {
            return Ok(self.health(call, endpoint, check_path).await);
        }

        // Other methods get 405 where a document exists, and 404 elsewhere. To find out, the document is produced,
        // unless that is expensive.
        let is_read = matches!(call.parts.method, Method::GET | Method::HEAD);
        let is_expensive = matches!(
            segments.as_slice(),
            ["metrics"] | ["metrics", "slis"] | ["openapi", "v2"] | ["openapi", "v3", ..]
        );
        if !is_read && is_expensive {
            return Err(Error::MethodNotAllowed);
        }

        let response = self.document(call, &segments).await?;
        if !is_read && response.status() != StatusCode::NOT_FOUND {
            return Err(Error::MethodNotAllowed);
        }
        Ok(response)
    }

    /// Returns the document at the path with these segments.
    async fn document(&self, call: &ApiRequest, segments: &[&str]) -> Result<Response<Body>> {
        let catalog = self.registry.catalog();
        let response = match segments {
            [] => indented(&self.root_paths(&catalog), FieldOrder::BY_KIND),
            ["version"] => indented(&version_info(self.registry.level()), VERSION_FIELDS),
            ["metrics"] => self.scrape(call).await,
            ["metrics", "slis"] => self.health_metrics().await,
            ["debug", "storage", "namespaces"] => {
                respond::value(StatusCode::OK, &largest_namespaces(&catalog))
            }
            ["debug", "storage", "full-namespaces"] => {
                let names = self.registry.shared_catalog.decoded_sizes().full_namespaces();
                respond::value(StatusCode::OK, &json!(names))
            }
            ["statusz"] => self.zpage(call, ZPage::Statusz),
            ["flagz"] => self.zpage(call, ZPage::Flagz),
            ["openid", "v1", "jwks"] => {
                self.token_document("application/jwk-set+json", |tokens| Some(tokens.jwks()))
            }
            [".well-known", "openid-configuration"] => {
                self.token_document(JSON, |tokens| tokens.openid_configuration(&self.registry.config))
            }
            ["openapi", "v2"] => self.openapi_v2(call, &catalog)?,
            ["openapi", "v3"] => respond::json(StatusCode::OK, catalog.openapi.v3_index()),
            ["openapi", "v3", group_version @ ..] => match catalog.openapi.v3(&group_version.join("/")) {
                Some(document) => self.respond_with_etag(call, document, JSON),
                None => not_found(),
            },
            _ => self.discover(call, &catalog, segments)?,
        };
        Ok(response)
    }

    /// Serves `/metrics`.
    async fn scrape(&self, call: &ApiRequest) -> Response<Body> {
        // The call updates the store's size. A store that hangs or fails must not hide the other metrics.
        let _ = tokio::time::timeout(STORE_STATUS_TIMEOUT, self.registry.store.status()).await;

        // Only native histograms need protobuf. Without them, every client gets text.
        if self.registry.has_gate(BehaviorGate::NativeHistograms) {
            self.metrics.response(call.parts.headers.get(ACCEPT))
        } else {
            self.metrics.response(None)
        }
    }

    fn openapi_v2(&self, call: &ApiRequest, catalog: &ServedApiCatalog) -> Result<Response<Body>> {
        let Some(preferred) = preferred_media_type(&call.parts.headers, &OPENAPI_V2_TYPES) else {
            return Err(Error::NotAcceptable(OPENAPI_V2_TYPES.join(", ")));
        };
        if OPENAPI_V2_TYPES[preferred] == JSON {
            Ok(self.respond_with_etag(call, catalog.openapi.v2(), JSON))
        } else {
            Ok(self.respond_with_etag(call, catalog.openapi.v2_protobuf(), OPENAPI_V2_PROTOBUF))
        }
    }

    /// Serves a document with an `ETag`, or 304 if the client's copy is current.
    fn respond_with_etag(
        &self,
        call: &ApiRequest,
        document: &Document,
        content_type: &'static str,
    ) -> Response<Body> {
        let headers = &call.parts.headers;
        let content_type = HeaderValue::from_static(content_type);
        let etag = format!("\"{}\"", document.hash);

        let is_current =
            headers.get(IF_NONE_MATCH).is_some_and(|cached| cached.as_bytes() == etag.as_bytes());
        let mut response = if is_current {
            // HTTP caches adopt the headers of a 304 response, including the content type.
            respond::with_content_type(StatusCode::NOT_MODIFIED, content_type, Body::empty())
        } else {
            respond::with_content_type(StatusCode::OK, content_type, Body::from(document.bytes.clone()))
        };
        if !is_current && accepts_gzip(headers) {
            response = respond::compress(response, self.registry.config.gzip_from_bytes);
        }

        // The plain and the gzipped body share one `ETag`.
        response.headers_mut().append(VARY, HeaderValue::from_static("Accept"));
        if let Ok(etag) = HeaderValue::from_str(&etag) {
            response.headers_mut().insert(ETAG, etag);
        }
        response
    }

    /// Serves an OIDC discovery or JWKS document, which token verifiers may cache.
    fn token_document(
        &self,
        content_type: &'static str,
        document: impl FnOnce(&ServiceAccountAuthenticator) -> Option<Value>,
    ) -> Response<Body> {
        let Some(tokens) = &self.authenticator.tokens else { return not_found() };
        let Some(document) = document(tokens) else { return not_found() };

        let body = Body::from(json_writer::to_vec(&document, OPENID_FIELDS));
        let mut response =
            respond::with_content_type(StatusCode::OK, HeaderValue::from_static(content_type), body);

        let cache_control = format!("public, max-age={}", tokens.discovery_max_age().as_secs());
        if let Ok(cache_control) = HeaderValue::try_from(cache_control) {
            response.headers_mut().insert(CACHE_CONTROL, cache_control);
        }
        response
    }

    /// Builds the response to `/`, which lists the server's paths.
    fn root_paths(&self, catalog: &ServedApiCatalog) -> Value {
        let mut paths = self.health_paths();
        paths.extend(FIXED_PATHS.iter().copied().map(str::to_owned));
        paths.extend(self.enabled_zpages().into_iter().map(str::to_owned));
        for GroupVersion { group, versions } in catalog.apis.groups(&catalog.kinds) {
            paths.push(format!("/apis/{group}"));
            paths.extend(versions.iter().map(|version| format!("/apis/{group}/{version}")));
        }

        paths.sort();
        json!({"paths": paths})
    }
}

/// Returns the plain 404 for a path that the server does not know.
pub(super) fn not_found() -> Response<Body> {
    respond::no_sniff(respond::text(StatusCode::NOT_FOUND, "404 page not found\n"))
}

fn indented(document: &Value, order: FieldOrder) -> Response<Body> {
    encode::indent_response(respond::json(StatusCode::OK, json_writer::to_vec(document, order)))
}

/// Builds the `/version` response. Upstream reports its binary version and the emulated version. Here both
/// are the emulated version, because Helm charts and clients check the binary version.
fn version_info(level: Level) -> Value {
    let minor = level.minor().to_string();
    let previous_minor = (level.minor() - 1).to_string();

    // Upstream reports Go's names for the architectures.
    let arch = std::env::consts::ARCH.replace("x86_64", "amd64").replace("aarch64", "arm64");
    json!({
        "major": "1",
        "minor": minor,
        "emulationMajor": "1",
        "emulationMinor": minor,
        "minCompatibilityMajor": "1",
        "minCompatibilityMinor": previous_minor,
        "gitVersion": level.version(),
        "gitCommit": "",
        "gitTreeState": "clean",
        "buildDate": "1970-01-01T00:00:00Z",
        "goVersion": "none",
        "compiler": "rustc",
        "platform": format!("{}/{arch}", std::env::consts::OS),
    })
}
