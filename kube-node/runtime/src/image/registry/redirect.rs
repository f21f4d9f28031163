//! Pure functions that validate registry URLs and redirects.

use http::Uri;

use super::endpoint::is_localhost;

const HTTP_PORT: u16 = 80;
const HTTPS_PORT: u16 = 443;

/// Returns the URI's host and port.
pub(super) fn authority(uri: &Uri) -> &str {
    uri.authority().map_or("", |authority| authority.as_str())
}

/// Returns the URI's host, or an empty string if it has none.
pub(super) fn host(uri: &Uri) -> &str {
    uri.host().unwrap_or_default()
}

/// Returns the URI's port, or the default of its scheme.
pub(super) fn port(uri: &Uri) -> u16 {
    let default = if uri.scheme_str() == Some("https") { HTTPS_PORT } else { HTTP_PORT };
    uri.port_u16().unwrap_or(default)
}

/// Returns whether two URIs have the same scheme, host and port, and so may share credentials.
pub(super) fn is_same_origin(one: &Uri, other: &Uri) -> bool {
    one.scheme() == other.scheme() && host(one).eq_ignore_ascii_case(host(other)) && port(one) == port(other)
}

/// Resolves a `Location` header against `base`. Returns `None` if the result is invalid, has no host or
/// contains userinfo.
///
/// The `url` crate's `join` is not used, because it normalizes the path and the query, which a presigned storage
/// URL has signed.
pub(super) fn resolve(base: &Uri, location: &str) -> Option<Uri> {
    let location = location.split_once('#').map_or(location, |(before_fragment, _)| before_fragment);
    let scheme = base.scheme_str()?;
    let base_authority = authority(base);
    let absolute = if location.starts_with("//") {
        format!("{scheme}:{location}")
    } else if location.starts_with('/') {
        format!("{scheme}://{base_authority}{location}")
    } else if has_scheme(location) {
        location.to_owned()
    } else {
        let dir = base.path().rsplit_once('/').map_or("", |(dir, _)| dir);
        format!("{scheme}://{base_authority}{dir}/{location}")
    };

    // A header value may contain spaces and quotes, but a URI may not.
    let uri: Uri = absolute.replace(' ', "%20").replace('"', "%22").parse().ok()?;

    // Reject userinfo in the URL, which would supply credentials that were never configured.
    if uri.host().is_none() || authority(&uri).contains('@') {
        return None;
    }
    Some(uri)
}

fn has_scheme(location: &str) -> bool {
    location.split(['/', '?']).next().is_some_and(|first| first.ends_with(':'))
}

/// Returns whether a redirect is allowed. HTTPS never downgrades to HTTP, and plain HTTP may go to a remote
/// host only from a remote endpoint that was configured for HTTP.
pub(super) fn is_redirect_allowed(from: &Uri, to: &Uri) -> bool {
    match (from.scheme_str(), to.scheme_str()) {
        (_, Some("https")) => true,
        (Some("http"), Some("http")) => is_localhost(host(to)) || !is_localhost(host(from)),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn same_origin_compares_scheme_host_and_port() {
        let same = |a: &str, b: &str| is_same_origin(&a.parse().unwrap(), &b.parse().unwrap());
        assert!(same("https://A.example/x", "https://a.example:443/y?z"));
        for other in
            ["https://b.example/", "https://a.example:444/", "http://a.example/", "https://a.example.b/"]
        {
            assert!(!same("https://a.example/", other), "{other}");
        }
    }

    #[test]
    fn redirects_resolve_and_unsafe_targets_are_rejected() {
        let check = |base: &str, location: &str, expected: Option<&str>| {
            let base: Uri = base.parse().unwrap();
            let found = resolve(&base, location).filter(|to| is_redirect_allowed(&base, to));
            assert_eq!(found.map(|uri| uri.to_string()).as_deref(), expected, "{base} to {location}");
        };
        let base = "https://a/v2/x/blobs/1";
        check(base, "https://b:1/c?d=e#f", Some("https://b:1/c?d=e"));
        check(base, "a b?from=\"http://c\"", Some("https://a/v2/x/blobs/a%20b?from=%22http://c%22"));
        check(base, "/c", Some("https://a/c"));
        check(base, "//b/c", Some("https://b/c"));
        check(base, "2", Some("https://a/v2/x/blobs/2"));
        check("http://localhost/a", "http://127.0.0.1:5/b", Some("http://127.0.0.1:5/b"));
        check("http://localhost/a", "https://b/", Some("https://b/"));
        for bad in ["http://a/c", "http://localhost/c", "ftp://a/c", "https://me:secret@a/c", "https://", ""]
        {
            check(base, bad, if bad.is_empty() { Some("https://a/v2/x/blobs/") } else { None });
        }
        check("http://localhost/a", "http://b/", None);
        check("http://mirror/a", "http://storage/b", Some("http://storage/b"));
    }
}
