//! A registry or mirror endpoint that serves a repository. Does no I/O.

use std::fmt;

use http::Uri;

use super::reference::ImageReference;

const DEFAULT_PATH_PREFIX: &str = "/v2";

/// The place from which a repository is pulled: its own registry, or a mirror of that.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct RegistryEndpoint {
    /// Whether the endpoint uses TLS. `None` for a localhost endpoint, where this must be detected.
    pub(super) is_secure: Option<bool>,
    /// The endpoint's host and port.
    pub(super) authority: String,
    /// The API path prefix, normally `/v2`.
    prefix: String,
    /// The repository's path at this endpoint, after any rewrite.
    pub(super) repository: String,
    /// The origin registry, if this endpoint is a mirror on another host.
    pub(super) mirrored: Option<String>,
}

/// An invalid endpoint URL in `registries.yaml`.
#[derive(Debug, thiserror::Error)]
pub(super) enum InvalidEndpoint {
    #[error("an endpoint has credentials in it; they belong under `configs`")]
    HasCredentials,
    #[error("endpoint {url:?} is not an http or https URL")]
    Malformed { url: String },
}

impl RegistryEndpoint {
    /// Returns the endpoint of the registry named in an image reference.
    pub(super) fn from_reference(reference: &ImageReference) -> Self {
        let authority = match reference.registry() {
            "docker.io" => "registry-1.docker.io",
            registry => registry,
        };
        Self { repository: reference.repository().to_owned(), ..Self::from_authority(authority) }
    }

    /// Parses `[SCHEME://]HOST[:PORT][/PATH]`. As in k3s, a path replaces `/v2`.
    pub(super) fn parse(url: &str) -> Result<Self, InvalidEndpoint> {
        // This check comes first, because the other error quotes the URL.
        if url.contains('@') {
            return Err(InvalidEndpoint::HasCredentials);
        }
        Self::from_url(url).ok_or_else(|| InvalidEndpoint::Malformed { url: url.to_owned() })
    }

    fn from_url(url: &str) -> Option<Self> {
        // `Uri` accepts a host with a path only after a scheme.
        let has_scheme = url.contains("://");
        let uri: Uri = if has_scheme { url.parse().ok()? } else { format!("https://{url}").parse().ok()? };
        if uri.query().is_some() {
            return None;
        }

        let mut endpoint = Self::from_authority(uri.authority()?.as_str());
        if has_scheme {
            endpoint.is_secure = match uri.scheme_str()? {
                "http" => Some(false),
                "https" => Some(true),
                _ => return None,
            };
        }

        let path = uri.path().trim_end_matches('/');
        if !path.is_empty() {
            endpoint.prefix = path.to_owned();
        }
        Some(endpoint)
    }

    fn from_authority(authority: &str) -> Self {
        let is_secure = if is_localhost(host_of(authority)) { None } else { Some(true) };
        Self {
            is_secure,
            authority: authority.to_owned(),
            prefix: DEFAULT_PATH_PREFIX.to_owned(),
            repository: String::new(),
            mirrored: None,
        }
    }

    /// Returns this endpoint as a mirror of the registry at `origin`, serving the image as `repository`.
    pub(super) fn to_mirror(&self, reference: &ImageReference, origin: &Self, repository: &str) -> Self {
        // An entry may list the registry itself, for example to reach it over plain HTTP.
        let is_origin = self.authority == origin.authority;
        let mirrored = if is_origin { None } else { Some(reference.registry().to_owned()) };
        Self { repository: repository.to_owned(), mirrored, ..self.clone() }
    }

    /// Returns whether `other` has the same host, path prefix and repository.
    pub(super) fn is_equivalent(&self, other: &Self) -> bool {
        self.authority == other.authority
            && self.prefix == other.prefix
            && self.repository == other.repository
    }

    /// Returns the URL of a manifest or blob. The `ns` query parameter tells a mirror which origin registry
    /// is meant.
    pub(super) fn url(&self, is_secure: bool, resource: Resource<'_>) -> String {
        let scheme = if is_secure { "https" } else { "http" };
        let Self { authority, prefix, repository, .. } = self;
        let query = self.mirrored.as_ref().map(|registry| format!("?ns={registry}")).unwrap_or_default();
        format!("{scheme}://{authority}{prefix}/{repository}/{resource}{query}")
    }
}

/// The part of a repository that a URL names.
#[derive(Debug, Clone, Copy)]
pub(super) enum Resource<'a> {
    /// The repository as a whole, which is what a token is issued for.
    Repository,
    /// A manifest or index, by tag or digest.
    Manifest(&'a str),
    /// A layer or an image config, by digest.
    Blob(&'a str),
}

/// Prints the path below the repository.
impl fmt::Display for Resource<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Repository => Ok(()),
            Self::Manifest(target) => write!(f, "manifests/{target}"),
            Self::Blob(digest) => write!(f, "blobs/{digest}"),
        }
    }
}

/// Returns whether a host is `localhost`, `127.0.0.1` or `[::1]`.
pub(super) fn is_localhost(host: &str) -> bool {
    matches!(host, "localhost" | "127.0.0.1" | "[::1]")
}

/// Returns the host part of `host:port`, keeping IPv6 brackets.
fn host_of(authority: &str) -> &str {
    match authority.rsplit_once(':') {
        Some((host, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => host,
        _ => authority,
    }
}
