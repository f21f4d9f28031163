//! Where an HTTP probe asks, and where a redirect leads.

use std::fmt;

use http::Uri;

/// An address with everything spelled out.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Url {
    pub(super) tls: bool,
    pub(super) host: String,
    pub(super) port: u16,
    /// With the query.
    pub(super) path: String,
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}:{}{}", self.scheme(), self.host, self.port, self.path)
    }
}

impl Url {
    fn scheme(&self) -> &'static str {
        if self.tls { "https" } else { "http" }
    }

    pub(super) fn is_on(&self, other: &Self) -> bool {
        self.host.trim_matches(['[', ']']) == other.host.trim_matches(['[', ']'])
    }

    /// What a header `Location` stands for (RFC 3986, section 5); none if it is no HTTP address.
    pub(super) fn join(&self, location: &str) -> Option<Self> {
        let location = location.split('#').next().unwrap_or_default().replace(' ', "%20");
        if location.starts_with("//") {
            return Self::parse(&format!("{}:{location}", self.scheme()));
        }
        if is_absolute(&location) {
            return Self::parse(&location);
        }
        let own = self.path.split('?').next().unwrap_or_default();
        let path = match location.chars().next() {
            None => self.path.clone(),
            Some('/') => location,
            Some('?') => format!("{own}{location}"),
            Some(_) => format!("{}/{location}", own.rsplit_once('/').unwrap_or_default().0),
        };
        Some(Self { path: without_dots(&path), ..self.clone() })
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
        Some(Self { tls, host: uri.host()?.to_owned(), port, path: without_dots(uri.path()) + &query })
    }
}

/// Whether a reference begins with a scheme.
pub(super) fn is_absolute(location: &str) -> bool {
    location.split(['/', '?']).next().is_some_and(|first| first.contains(':'))
}

fn without_dots(target: &str) -> String {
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
    fn locations_are_resolved() {
        let base = Url::parse("http://10.0.0.1:8080/a/b?c").unwrap();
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
