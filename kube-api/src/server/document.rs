//! Paths that are no resources: discovery, version, health, metrics, keys.

use http::{HeaderValue, Response, StatusCode};
use kube_api_kinds::kinds::GroupVersion;
use kube_api_schema::Level;
use kube_api_schema::error::{Error, Result};
use kube_api_storage::body::Body;
use kube_api_storage::encode;
use kube_api_storage::encode::Format;
use kube_api_storage::request::{Accept, Offer, accepts_gzip, preferred};
use serde_json::{Value, json};

use super::call::Call;
use super::{Inner, answer};
use crate::catalog::Catalog;
use crate::catalog::discovery;
use crate::catalog::openapi::Document;

/// Aggregated discovery, and what says so in a type of any format.
const AGGREGATED: [(Format, &str); 4] = [
    (Format::Json, "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"),
    (Format::Yaml, "application/yaml;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"),
    (
        Format::Protobuf,
        "application/vnd.kubernetes.protobuf;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList",
    ),
    (Format::Cbor, "application/cbor;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"),
];

/// The types that `/openapi/v2` is asked for; the second is what the third was called before.
const OPENAPI: [&str; 3] = [
    "application/json",
    "application/com.github.proto-openapi.spec.v2@v1.0+protobuf",
    "application/com.github.proto-openapi.spec.v2.v1.0+protobuf",
];

impl Inner {
    pub(super) async fn document(&self, call: &Call) -> Result<Response<Body>> {
        let path = call.parts.uri.path();
        if !matches!(call.parts.method, http::Method::GET | http::Method::HEAD) {
            return Err(Error::MethodNotAllowed);
        }
        let parts: Vec<&str> = path.split('/').filter(|s| !s.is_empty()).collect();
        let catalog = self.registry.catalog();
        match parts.as_slice() {
            ["version"] => Ok(answer::value(StatusCode::OK, &version(self.registry.level()))),
            ["healthz" | "livez" | "readyz", ..] => Ok(self.health(call, &parts).await),
            ["metrics"] => Ok(self.metrics.response()),
            ["metrics", "slis"] => Ok(self.health_metrics().await),
            ["openid", "v1", "jwks"] => Ok(self.jwks()),
            [".well-known", "openid-configuration"] => Ok(self.openid()),
            ["openapi", "v2"] => match preferred(&call.parts.headers, &OPENAPI) {
                Some(0) => Ok(self.tagged(call, catalog.openapi.v2(), OPENAPI[0])),
                Some(_) => Ok(self.tagged(call, catalog.openapi.v2_protobuf(), OPENAPI[2])),
                None => Err(Error::NotAcceptable(OPENAPI.join(", "))),
            },
            ["openapi", "v3"] => Ok(answer::json(StatusCode::OK, catalog.openapi.v3_index())),
            ["openapi", "v3", place @ ..] => {
                let document = catalog.openapi.v3(&place.join("/"));
                Ok(document.map_or_else(not_found, |document| self.tagged(call, document, OPENAPI[0])))
            }
            [] => Ok(answer::value(StatusCode::OK, &paths(&catalog))),
            _ => self.discover(call, &catalog, &parts),
        }
    }

    fn discover(&self, call: &Call, catalog: &Catalog, parts: &[&str]) -> Result<Response<Body>> {
        let kinds = &catalog.kinds;
        let config = &self.registry.config;
        let address = std::net::SocketAddr::new(config.advertise_address, config.advertise_port).to_string();
        let is_root = matches!(parts, ["api" | "apis"]);
        if let Some((format, ty)) = is_root.then(|| aggregated(call, config.cbor)).flatten() {
            let document = catalog.discovery.aggregated(kinds, &catalog.apis, parts == ["api"], format);
            return Ok(self.tagged(call, document, ty));
        }
        let accept = Accept::parse(&call.parts.headers, Offer::documents(config.cbor))?;
        let document = match parts {
            ["api"] => Some(discovery::api_versions(&address)),
            ["api", version] => discovery::api_resource_list(kinds, "", version),
            ["apis"] => Some(discovery::group_list(&catalog.apis.groups(kinds))),
            ["apis", group] => discovery::one_group(&catalog.apis.groups(kinds), group),
            ["apis", group, version] => discovery::api_resource_list(kinds, group, version),
            _ => None,
        };
        // Clients tell a version that is missing from a server that is none by the `Status`.
        let is_known = |group: &str| kinds.iter().any(|kind| kind.group == group);
        if document.is_none()
            && (matches!(parts, ["api", _]) || matches!(parts, ["apis", group, _] if is_known(group)))
        {
            return Err(Error::UnknownResource);
        }
        let written = |document| encode::answer(accept.format, answer::value(StatusCode::OK, &document));
        Ok(document.map_or_else(not_found, written))
    }

    /// A document that the client may have already.
    fn tagged(&self, call: &Call, document: &Document, ty: &'static str) -> Response<Body> {
        let headers = &call.parts.headers;
        let tag = format!("\"{}\"", document.hash);
        let known = headers.get(http::header::IF_NONE_MATCH).is_some_and(|h| h.as_bytes() == tag.as_bytes());
        let mut response = if known {
            // Caches take over what the head says, the type too.
            answer::typed(StatusCode::NOT_MODIFIED, HeaderValue::from_static(ty), Body::empty())
        } else {
            let from = if accepts_gzip(headers) { self.registry.config.gzip_from_bytes } else { usize::MAX };
            let body = Body::from(document.bytes.clone());
            answer::compress(answer::typed(StatusCode::OK, HeaderValue::from_static(ty), body), from)
        };
        // Both forms have the same tag.
        response.headers_mut().append(http::header::VARY, HeaderValue::from_static("Accept"));
        if let Ok(tag) = HeaderValue::from_str(&tag) {
            response.headers_mut().insert(http::header::ETAG, tag);
        }
        response
    }

    fn jwks(&self) -> Response<Body> {
        let keys = self.authenticator.tokens.as_ref().map(|tokens| tokens.jwks());
        published(keys, "application/jwk-set+json")
    }

    fn openid(&self) -> Response<Body> {
        let tokens = self.authenticator.tokens.as_ref();
        published(tokens.and_then(|tokens| tokens.openid(&self.registry.config)), "application/json")
    }
}

/// A document about this server's tokens that whoever verifies them may keep for an hour.
fn published(document: Option<Value>, ty: &'static str) -> Response<Body> {
    let Some(document) = document else { return not_found() };
    let body = Body::from(bytes::Bytes::from(document.to_string()));
    let mut response = answer::typed(StatusCode::OK, HeaderValue::from_static(ty), body);
    let kept = HeaderValue::from_static("public, max-age=3600");
    response.headers_mut().insert(http::header::CACHE_CONTROL, kept);
    response
}

pub(super) fn not_found() -> Response<Body> {
    answer::text(StatusCode::NOT_FOUND, "404 page not found\n")
}

/// In which format a client wants all groups at once, if it does.
fn aggregated(call: &Call, cbor: bool) -> Option<(Format, &'static str)> {
    let headers = call.parts.headers.get_all(http::header::ACCEPT).into_iter();
    let mut wishes = headers.filter_map(|h| h.to_str().ok()).flat_map(|h| h.split(','));
    wishes.find_map(|wish| {
        let (wanted, given) = wish.trim().split_once(';')?;
        let given: Vec<&str> = given.split(';').map(str::trim).collect();
        let offered = AGGREGATED.into_iter().filter(|(format, _)| cbor || *format != Format::Cbor);
        offered.into_iter().find(|(format, ty)| {
            let mut parameters = ty.split(';').skip(1);
            wanted.trim() == format.media_type() && parameters.all(|parameter| given.contains(&parameter))
        })
    })
}

/// Upstream names its binary's version and the emulated one. Here both are the level, since charts and clients go by the first.
fn version(level: Level) -> Value {
    let [minor, before] = [level.minor(), level.minor() - 1].map(|minor| minor.to_string());
    let processor = std::env::consts::ARCH.replace("x86_64", "amd64").replace("aarch64", "arm64");
    json!({
        "major": "1", "minor": minor, "emulationMajor": "1", "emulationMinor": minor,
        "minCompatibilityMajor": "1", "minCompatibilityMinor": before,
        "gitVersion": level.version(), "gitCommit": "", "gitTreeState": "clean", "buildDate": "1970-01-01T00:00:00Z",
        "goVersion": "none", "compiler": "rustc", "platform": format!("{}/{processor}", std::env::consts::OS),
    })
}

fn paths(catalog: &Catalog) -> Value {
    let fixed = "/.well-known/openid-configuration /api /api/v1 /apis /healthz /livez /metrics /metrics/slis \
        /openapi/v2 /openapi/v3 /openid/v1/jwks /readyz /version";
    let mut paths: Vec<String> = fixed.split(' ').map(str::to_owned).collect();
    for GroupVersion { group, versions } in catalog.apis.groups(&catalog.kinds) {
        paths.push(format!("/apis/{group}"));
        paths.extend(versions.iter().map(|version| format!("/apis/{group}/{version}")));
    }
    paths.sort();
    json!({"paths": paths})
}
