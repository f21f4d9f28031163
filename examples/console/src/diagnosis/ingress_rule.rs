//! The rules of an Ingress, and how they match a URL.

use http::Uri;
use k8s_openapi::api::networking::v1::{HTTPIngressPath, Ingress, IngressBackend};
use kube_ctrl_informer::Field;

use super::Link;
use super::object::{Metadata, SpecAndStatus};

/// One path of an Ingress, or its default backend.
#[derive(Clone, Copy)]
pub(crate) struct Rule<'a> {
    /// Empty for a rule that matches any host.
    pub(super) host: &'a str,
    /// `None` for the default backend.
    http_path: Option<&'a HTTPIngressPath>,
    pub(super) backend: &'a IngressBackend,
}

/// How specific a rule's match of a URL is. The fields are compared in this order, and the greatest wins.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Precedence {
    host: HostMatch,
    path_length: usize,
    is_exact: bool,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum HostMatch {
    Any,
    Wildcard,
    Exact,
}

impl<'a> Rule<'a> {
    /// Returns the paths of all hosts, and then the default backend.
    pub(crate) fn all(ingress: &'a Ingress) -> Vec<Self> {
        let mut rules = Vec::new();

        for rule in ingress.spec().rules.items() {
            let Some(http) = &rule.http else { continue };
            let host = rule.host.as_deref().unwrap_or_default();
            for path in &http.paths {
                rules.push(Self { host, http_path: Some(path), backend: &path.backend });
            }
        }
        if let Some(backend) = &ingress.spec().default_backend {
            rules.push(Self { host: "", http_path: None, backend });
        }
        rules
    }

    /// Returns `None` if the backend is not a Service.
    pub(crate) fn service_name(&self) -> Option<&'a str> {
        self.backend.service.as_ref().map(|service| service.name.as_str())
    }

    pub(super) fn path(&self) -> &'a str {
        self.http_path.and_then(|http_path| http_path.path.as_deref()).unwrap_or_default()
    }

    pub(super) fn path_type(&self) -> &'a str {
        self.http_path.map_or("", |http_path| http_path.path_type.as_str())
    }

    pub(super) fn title(&self) -> String {
        if self.http_path.is_none() {
            return "Default backend".into();
        }
        let host = if self.host.is_empty() { "*" } else { self.host };
        format!("{host}{}", self.path())
    }

    /// Whether two paths match the same requests. Default backends never count as the same.
    pub(super) fn has_same_match(&self, other: &Rule<'_>) -> bool {
        if self.http_path.is_none() || other.http_path.is_none() || self.host != other.host {
            return false;
        }

        // A trailing slash matters only for an exact match.
        match (self.path_type(), other.path_type()) {
            ("Exact", "Exact") => self.path() == other.path(),
            ("Exact", _) | (_, "Exact") => false,
            _ => self.path().trim_end_matches('/') == other.path().trim_end_matches('/'),
        }
    }

    /// Whether the path looks like a wildcard or a regular expression.
    pub(super) fn has_pattern(&self) -> bool {
        self.path().contains(['*', '(', '[', '?'])
    }

    /// Returns the path up to its first pattern.
    pub(super) fn literal_path(&self) -> &'a str {
        match self.path().split_once(['*', '(', '[', '?', '$']) {
            // The dot of `.*` belongs to the pattern.
            Some((start, _pattern)) => start.trim_end_matches('.'),
            None => self.path(),
        }
    }

    /// Whether the rule matches `url`, or has a pattern that may.
    pub(super) fn may_match(&self, url: &Uri) -> bool {
        self.precedence(url).is_some() || (self.has_pattern() && url.path().starts_with(self.literal_path()))
    }

    /// Returns the rule's precedence for a request, or `None` if it does not match. Patterns are taken literally.
    pub(super) fn precedence(&self, url: &Uri) -> Option<Precedence> {
        let host = self.match_host(&url.host().unwrap_or_default().to_ascii_lowercase())?;
        if !self.matches_path(url.path()) {
            return None;
        }
        Some(Precedence { host, path_length: self.path().len(), is_exact: self.path_type() == "Exact" })
    }

    fn match_host(&self, host: &str) -> Option<HostMatch> {
        let parent_domain = host.split_once('.').map(|(_label, domain)| domain);

        match self.host.strip_prefix("*.") {
            Some(domain) if parent_domain == Some(domain) => Some(HostMatch::Wildcard),
            None if self.host.is_empty() => Some(HostMatch::Any),
            None if self.host == host => Some(HostMatch::Exact),
            _ => None,
        }
    }

    fn matches_path(&self, path: &str) -> bool {
        match self.path_type() {
            "Exact" => path == self.path(),
            // A prefix matches whole segments, so `/api` does not match `/apis`.
            "Prefix" => path
                .strip_prefix(self.path().trim_end_matches('/'))
                .is_some_and(|rest| rest.is_empty() || rest.starts_with('/')),
            _ => path.starts_with(self.path()),
        }
    }
}

/// How well a whole Ingress matches a URL, from worst to best.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Unmatched,
    /// No rule matches literally, but patterns are not evaluated.
    HasPattern,
    Matched(Precedence),
}

/// Returns the Ingresses that match `url` best, or all of them if none matches.
pub(crate) fn best_matches(ingresses: &[&Ingress], url: &str) -> Vec<Link> {
    let Some(url) = parse_url(url) else {
        return ingresses.iter().map(|ingress| ingress.link()).collect();
    };

    let best = ingresses.iter().map(|ingress| rank(ingress, &url)).max().unwrap_or(Rank::Unmatched);
    ingresses.iter().filter(|ingress| rank(ingress, &url) == best).map(|ingress| ingress.link()).collect()
}

/// Parses a URL that the user has entered, whose scheme is optional.
pub(super) fn parse_url(url: &str) -> Option<Uri> {
    let url = url.trim();
    let absolute = if url.contains("://") { url.to_owned() } else { format!("http://{url}") };
    absolute.parse().ok()
}

fn rank(ingress: &Ingress, url: &Uri) -> Rank {
    let rules = Rule::all(ingress);
    match rules.iter().filter_map(|rule| rule.precedence(url)).max() {
        Some(precedence) => Rank::Matched(precedence),
        None if rules.iter().any(Rule::has_pattern) => Rank::HasPattern,
        None => Rank::Unmatched,
    }
}
