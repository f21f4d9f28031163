//! One place where a repository is served. Pure.

use http::Uri;

use super::reference::{Reference, host_of, is_local};

const PREFIX: &str = "/v2";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Endpoint {
    /// Whether it speaks TLS; `None` for one on this machine, which may or may not.
    pub(super) is_secure: Option<bool>,
    /// Host and port.
    pub(super) authority: String,
    /// What paths begin with.
    prefix: String,
    pub(super) repository: String,
    /// The registry that it mirrors, if it is another host.
    pub(super) mirrored: Option<String>,
}

impl Endpoint {
    /// The registry that an image's name has.
    pub(super) fn of_registry(reference: &Reference) -> Self {
        let authority =
            if reference.registry() == "docker.io" { "registry-1.docker.io" } else { reference.registry() };
        Self { repository: reference.repository().to_owned(), ..Self::at(authority) }
    }

    /// `[SCHEME://]HOST[:PORT][/PATH]`. A path takes the place of `/v2`, as in k3s.
    pub(super) fn parse(url: &str) -> Result<Self, String> {
        let (scheme, rest) = url.split_once("://").map_or((None, url), |(scheme, rest)| (Some(scheme), rest));
        if rest.contains('@') {
            return Err("an endpoint has credentials in it; they belong under `configs`".to_owned());
        }
        let bad = || format!("endpoint {url:?} is not an http or https URL");
        let uri: Uri = format!("https://{rest}").parse().map_err(|_| bad())?;
        let mut endpoint =
            Self::at(uri.authority().filter(|_| uri.query().is_none()).ok_or_else(bad)?.as_str());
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

    fn at(authority: &str) -> Self {
        let is_secure = (!is_local(host_of(authority))).then_some(true);
        Self {
            is_secure,
            authority: authority.to_owned(),
            prefix: PREFIX.to_owned(),
            repository: String::new(),
            mirrored: None,
        }
    }

    /// This endpoint for an image whose registry is at `own`, and whose repository is called so here.
    pub(super) fn mirroring(&self, reference: &Reference, own: &Self, repository: &str) -> Self {
        let mirrored = (self.authority != own.authority).then(|| reference.registry().to_owned());
        Self { repository: repository.to_owned(), mirrored, ..self.clone() }
    }

    /// Whether asking `other` would be asking this one again.
    pub(super) fn stands_for(&self, other: &Self) -> bool {
        (&self.authority, &self.prefix, &self.repository)
            == (&other.authority, &other.prefix, &other.repository)
    }

    /// Where a manifest or blob is. A mirror of several registries learns from `ns` which one is meant.
    pub(super) fn url(&self, is_secure: bool, what: &str, which: &str) -> String {
        let (scheme, Self { authority, prefix, repository, .. }) =
            (if is_secure { "https" } else { "http" }, self);
        let query = self.mirrored.as_ref().map(|registry| format!("?ns={registry}")).unwrap_or_default();
        format!("{scheme}://{authority}{prefix}/{repository}/{what}/{which}{query}")
    }
}
