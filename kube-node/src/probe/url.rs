//! The URL of an HTTP probe, and the resolution of redirect locations.

use std::fmt;

use http::Uri;

/// An absolute URL with an explicit scheme, host and port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ProbeUrl {
    pub(super) tls: bool,
    pub(super) host: String,
    pub(super) port: u16,
    /// The path, including the query string.
    pub(super) path: String,
}

impl fmt::Display for ProbeUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}:{}{}", self.scheme(), self.host, self.port, self.path)
    }
}

impl ProbeUrl {
    fn scheme(&self) -> &'static str {
        if self.tls { "https" } else { "http" }
    }

    pub(super) fn has_same_host(&self, other: &Self) -> bool {
        self.host.trim_matches(['[', ']']) == other.host.trim_matches(['[', ']'])
    }

    /// Resolves a `Location` header against this URL (RFC 3986, section 5). Returns `None` if the result is
    /// not an HTTP or HTTPS URL.
    pub(super) fn join(&self, location: &str) -> Option<Self> {
        let location = location.split('#').next().unwrap_or_default().replace(' ', "%20");
        if location.starts_with("//") {
            return Self::parse(&format!("{}:{location}", self.scheme()));
        }
        if is_absolute(&location) {
            return Self::parse(&location);
        }
        let base_path = self.path.split('?').next().unwrap_or_default();
        let path = match location.chars().next() {
            None => self.path.clone(),
            Some('/') => location,
            Some('?') => format!("{base_path}{location}"),
            Some(_) => format!("{}/{location}", base_path.rsplit_once('/').unwrap_or_default().0),
        };
        Some(Self { path: remove_dot_segments(&path), ..self.clone() })
    }

    fn parse(text: &str) -> Option<Self> {
        let uri: Uri = text.parse().ok()?;
        let tls = match uri.scheme_str()? {
            "http" => false,
            "https" => true,
            _ => return None,
        };
        let port = uri.port_u16().unwrap_or(if tls { 443 } else { 80 });
        let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
        Some(Self { tls, host: uri.host()?.to_owned(), port, path: remove_dot_segments(uri.path()) + &query })
    }
}

/// Returns whether a URL reference starts with a scheme.
pub(super) fn is_absolute(location: &str) -> bool {
    location.split(['/', '?']).next().is_some_and(|first| first.contains(':'))
}

fn remove_dot_segments(target: &str) -> String {
    let (path, query) = target.split_at(target.find('?').unwrap_or(target.len()));
    let mut kept = Vec::new();
    for segment in path.split('/').skip(1) {
        match segment {
            "." => {}
            ".." => _ = kept.pop(),
            _ => kept.push(segment),
        }
    }
    kept.extend((path.ends_with("/.") || path.ends_with("/..")).then_some(""));
    format!("/{}{query}", kept.join("/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redirect_location_resolves_against_base_url() {
        let base = ProbeUrl::parse("http://10.0.0.1:8080/a/b?c").unwrap();
        for (location, expected) in [
            ("/x?y=http://z/../#f", "http://10.0.0.1:8080/x?y=http://z/../"),
            ("x", "http://10.0.0.1:8080/a/x"),
            ("../x/.", "http://10.0.0.1:8080/x/"),
            ("?d", "http://10.0.0.1:8080/a/b?d"),
            ("//b.test/x", "http://b.test:80/x"),
            ("https://[fd00::1]", "https://[fd00::1]:443/"),
        ] {
            assert_eq!(base.join(location).unwrap().to_string(), expected);
        }
        assert_eq!(base.join("ftp://10.0.0.1/"), None);
    }
}
