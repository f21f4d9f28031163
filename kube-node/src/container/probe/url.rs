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
        let location = escape(location.split('#').next().unwrap_or_default(), b"");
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

/// Returns the request target for `httpGet.path`, which upstream reads as a URL whose scheme and host it replaces.
/// Text that is no valid URL is a literal path. Unlike upstream, `//healthz` is a path and not a host.
pub(super) fn request_target(text: &str) -> String {
    let url = text.split('#').next().unwrap_or_default();
    let (path, query) = split_query(url);
    let is_url = has_valid_escapes(path) && !url.contains(|c: char| c.is_ascii_control());

    let target = if is_url {
        escape(without_origin(path), b"\\^`{|}") + &escape(query, b"")
    } else {
        // In a literal path, `%`, `?` and `#` have no special meaning.
        escape(text, b"\\^`{|}%?#")
    };
    if target.starts_with('/') { target } else { format!("/{target}") }
}

/// Splits a URL before its query string, which keeps its `?`.
fn split_query(url: &str) -> (&str, &str) {
    url.split_at(url.find('?').unwrap_or(url.len()))
}

/// Returns whether two hexadecimal digits follow each `%`.
fn has_valid_escapes(path: &str) -> bool {
    path.split('%').skip(1).all(|rest| rest.bytes().take_while(u8::is_ascii_hexdigit).count() >= 2)
}

fn without_origin(url: &str) -> &str {
    match url.split_once("//") {
        Some((scheme, rest)) if is_absolute(scheme) => rest.trim_start_matches(|c| c != '/'),
        _ => url,
    }
}

/// Percent-encodes the bytes in `extra`, and those that no request target may contain.
fn escape(text: &str, extra: &[u8]) -> String {
    let mut escaped = String::with_capacity(text.len());
    for byte in text.bytes() {
        if byte.is_ascii_graphic() && !b"\"<>".contains(&byte) && !extra.contains(&byte) {
            escaped.push(char::from(byte));
        } else {
            escaped.push_str(&format!("%{byte:02X}"));
        }
    }
    escaped
}

/// Returns whether a URL reference starts with a scheme.
pub(super) fn is_absolute(location: &str) -> bool {
    location.split(['/', '?']).next().is_some_and(|first| first.contains(':'))
}

/// Resolves `.` and `..` in a path (RFC 3986, section 5.2.4).
fn remove_dot_segments(target: &str) -> String {
    let (path, query) = split_query(target);
    let mut kept = Vec::new();
    for segment in path.split('/').skip(1) {
        match segment {
            "." => {}
            ".." => _ = kept.pop(),
            _ => kept.push(segment),
        }
    }

    // A final dot segment names a directory, so the result ends with a slash.
    if path.ends_with("/.") || path.ends_with("/..") {
        kept.push("");
    }
    format!("/{}{query}", kept.join("/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn probe_path_is_read_as_a_url() {
        for (path, expected) in [
            ("", "/"),
            ("a b/é#c", "/a%20b/%C3%A9"),
            ("/a%2Fb//c?q={\"x\"}", "/a%2Fb//c?q={%22x%22}"),
            ("/100%?a", "/100%25%3Fa"),
            ("http://localhost:80/healthz?a", "/healthz?a"),
            ("//healthz", "//healthz"),
        ] {
            assert_eq!(request_target(path), expected);
        }
    }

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
