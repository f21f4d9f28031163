//! A registry or mirror endpoint that serves a repository. Does no I/O.

use http::Uri;

use super::reference::{ImageReference, host_of, is_localhost};

const DEFAULT_PATH_PREFIX: &str = "/v2";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct RegistryEndpoint {
    /// Whether the endpoint uses TLS. `None` for a localhost endpoint, where this must be detected.
    pub(super) is_secure: Option<bool>,
    /// The endpoint's host and port.
    pub(super) authority: String,
    /// The API path prefix, normally `/v2`.
    prefix: String,
    pub(super) repository: String,
    /// The origin registry, if this endpoint is a mirror on another host.
    pub(super) mirrored: Option<String>,
}

impl RegistryEndpoint {
    /// Returns the endpoint of the registry named in an image reference.
    pub(super) fn from_reference(reference: &ImageReference) -> Self {
        let authority =
            if reference.registry() == "docker.io" { "registry-1.docker.io" } else { reference.registry() };
        Self { repository: reference.repository().to_owned(), ..Self::from_authority(authority) }
    }

    /// Parses `[SCHEME://]HOST[:PORT][/PATH]`. As in k3s, a path replaces `/v2`.
    pub(super) fn parse(url: &str) -> Result<Self, String> {
        let (scheme, rest) = url.split_once("://").map_or((None, url), |(scheme, rest)| (Some(scheme), rest));
        if rest.contains('@') {
            return Err("an endpoint has credentials in it; they belong under `configs`".to_owned());
        }
        let bad = || format!("endpoint {url:?} is not an http or https URL");
        let uri: Uri = format!("https://{rest}").parse().map_err(|_| bad())?;
        let mut endpoint =
            Self::from_authority(uri.authority().filter(|_| uri.query().is_none()).ok_or_else(bad)?.as_str());
        match scheme {
            None => {}
            Some("http" | "https") => endpoint.is_secure = Some(scheme == Some("https")),
            Some(_) => return Err(bad()),
        }
        let path = uri.path().trim_end_matches('/');
        if !path.is_empty() {
            path.clone_into(&mut endpoint.prefix);
        }
        Ok(endpoint)
    }

    fn from_authority(authority: &str) -> Self {
        let is_secure = (!is_localhost(host_of(authority))).then_some(true);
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
        let mirrored = (self.authority != origin.authority).then(|| reference.registry().to_owned());
        Self { repository: repository.to_owned(), mirrored, ..self.clone() }
    }

    /// Returns whether `other` has the same host, path prefix and repository.
    pub(super) fn is_equivalent(&self, other: &Self) -> bool {
        (&self.authority, &self.prefix, &self.repository)
            == (&other.authority, &other.prefix, &other.repository)
    }

    /// Returns the URL of a manifest or blob. The `ns` query parameter tells a mirror which origin registry
    /// is meant.
    pub(super) fn url(&self, is_secure: bool, kind: &str, target: &str) -> String {
        let scheme = if is_secure { "https" } else { "http" };
        let Self { authority, prefix, repository, .. } = self;
        let query = self.mirrored.as_ref().map(|registry| format!("?ns={registry}")).unwrap_or_default();
        format!("{scheme}://{authority}{prefix}/{repository}/{kind}/{target}{query}")
    }
}
