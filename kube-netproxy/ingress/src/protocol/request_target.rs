//! The authority and path of a request. They are parsed once, so that routing, authentication and the backend
//! cannot disagree about them.

use std::net::Ipv6Addr;

use http::header::HOST;
use http::uri::PathAndQuery;
use http::{HeaderValue, Request, Uri, Version};
use percent_encoding::percent_decode_str;

use super::host::normalize_host;

/// The resource that a client has requested, before any rewrite.
#[derive(Debug)]
pub(crate) struct RequestTarget {
    pub(crate) authority: RequestAuthority,
    pub(crate) path: RequestPath,
}

/// A valid `host[:port]`, or the empty authority of an HTTP/1.0 request without `Host`.
#[derive(Debug)]
pub(crate) struct RequestAuthority {
    header: HeaderValue,
    host: String,
}

/// An absolute path with valid percent-encoding that stays below the root, and its query.
#[derive(Debug)]
pub(crate) struct RequestPath(PathAndQuery);

/// The reason why a request gets a 400 response before it is routed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum InvalidTarget {
    Host,
    Path,
}

impl InvalidTarget {
    pub(crate) fn message(self) -> &'static str {
        match self {
            Self::Host => "the host is missing, repeated or malformed",
            Self::Path => "the path is malformed",
        }
    }
}

impl RequestTarget {
    /// Parses the target, and rewrites the request to origin form with one `Host` header, so that it keeps no
    /// second version of either part.
    pub(crate) fn extract<B>(request: &mut Request<B>) -> Result<Self, InvalidTarget> {
        let authority = RequestAuthority::of(request).ok_or(InvalidTarget::Host)?;
        let path = RequestPath::of(request.uri()).ok_or(InvalidTarget::Path)?;

        *request.uri_mut() = path.0.clone().into();
        request.headers_mut().insert(HOST, authority.header.clone());
        Ok(Self { authority, path })
    }
}

impl RequestAuthority {
    /// Parses `host[:port]`. `http::uri::Authority` would also accept user information, commas and any text as
    /// the port, which URL parsers split in different places.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        // The colons of an IPv6 address without a port are inside its brackets.
        let (host, port) = match text.rsplit_once(':') {
            Some(parts) if !text.ends_with(']') => parts,
            _ => (text, ""),
        };
        if !is_host(host) || !is_port(port) {
            return None;
        }
        Some(Self { header: text.parse().ok()?, host: normalize_host(host).into_owned() })
    }

    /// Returns the authority as the client wrote it.
    pub(crate) fn header(&self) -> &HeaderValue {
        &self.header
    }

    /// Returns the host in lower case, without port, brackets or trailing dot.
    pub(crate) fn host(&self) -> &str {
        &self.host
    }

    /// The URI's authority takes precedence over `Host`, which must be valid all the same (RFC 9112, 3.2).
    fn of<B>(request: &Request<B>) -> Option<Self> {
        let mut lines = request.headers().get_all(HOST).iter();
        let from_header = match (lines.next(), lines.next()) {
            (Some(line), None) => Some(Self::parse(line.to_str().ok()?)?),
            (Some(_), Some(_)) => return None,
            (None, _) => None,
        };

        match request.uri().authority() {
            Some(authority) => Self::parse(authority.as_str()),
            None if from_header.is_none() && request.version() == Version::HTTP_10 => {
                Some(Self { header: HeaderValue::from_static(""), host: String::new() })
            }
            None => from_header,
        }
    }
}

impl RequestPath {
    /// Returns the path as the client wrote it, without the query.
    pub(crate) fn as_str(&self) -> &str {
        self.0.path()
    }

    pub(crate) fn query(&self) -> &str {
        self.0.query().unwrap_or_default()
    }

    /// Whether some backend would find a `.` or `..` segment in the path, and so serve another one.
    pub(crate) fn has_dot_segment(&self) -> bool {
        let decoded = percent_decode_str(self.as_str()).decode_utf8_lossy();
        decoded.split(['/', '\\', ';']).any(|segment| matches!(segment, "." | ".."))
    }

    fn of(uri: &Uri) -> Option<Self> {
        let path = uri.path();
        if !path.starts_with('/') || !has_valid_escapes(path) || escapes_root(path) {
            return None;
        }

        // An absolute URI may have a query without a path.
        match uri.path_and_query()? {
            query if query.as_str().starts_with('?') => format!("/{}", query.as_str()).parse().ok().map(Self),
            both => Some(Self(both.clone())),
        }
    }
}

fn is_host(host: &str) -> bool {
    if let Some(address) = host.strip_circumfix('[', ']') {
        return address.parse::<Ipv6Addr>().is_ok();
    }

    let mut labels = host.trim_suffix('.').split('.');
    labels.all(|label| !label.is_empty() && label.bytes().all(is_unreserved))
}

fn is_unreserved(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"-_~".contains(&byte)
}

fn is_port(port: &str) -> bool {
    port.is_empty() || (!port.starts_with('+') && port.parse::<u16>().is_ok())
}

/// Whether each `%` encodes a byte other than NUL, at which some backends would end the path.
fn has_valid_escapes(path: &str) -> bool {
    path.split('%').skip(1).all(|rest| match rest.get(..2) {
        None | Some("00") => false,
        Some(digits) => digits.bytes().all(|digit| digit.is_ascii_hexdigit()),
    })
}

fn escapes_root(path: &str) -> bool {
    let decoded = percent_decode_str(path).decode_utf8_lossy();
    let mut depth = 0_usize;
    for segment in decoded.split('/') {
        match segment {
            "" | "." => {}
            ".." if depth == 0 => return true,
            ".." => depth -= 1,
            _ => depth += 1,
        }
    }
    false
}
