//! Parses URLs like Go's `net/url`, without normalizing them.

use std::collections::BTreeMap;

/// A parsed URL.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Url {
    pub(crate) scheme: String,
    /// The part after the scheme in a non-hierarchical URL, such as `a@b` in `mailto:a@b`.
    opaque: String,
    user: String,
    /// The host, including any port.
    pub(crate) host: String,
    /// The percent-encoded path.
    pub(crate) path: String,
    query: String,
    fragment: String,
}

/// A component of a URL, which determines its percent-encoding rules.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum UrlComponent {
    Host,
    Path,
    User,
    Query,
    Fragment,
}

/// A string that is not a URL. The messages are Go's.
#[derive(Debug, thiserror::Error)]
#[error("parse {text:?}: {reason}")]
pub(crate) struct UrlError {
    text: String,
    reason: Reason,
}

#[derive(Debug, thiserror::Error)]
enum Reason {
    #[error("empty url")]
    Empty,
    #[error("net/url: invalid control character in URL")]
    ControlCharacter,
    #[error("invalid URI for request")]
    Relative,
    #[error("missing protocol scheme")]
    EmptyScheme,
    #[error("first path segment in URL cannot contain colon")]
    ColonInFirstSegment,
    #[error("net/url: invalid userinfo")]
    UserInfo,
    #[error("missing ']' in host")]
    UnclosedBracket,
    #[error("invalid character {0:?} in host name")]
    HostCharacter(String),
    #[error("invalid port {0:?} after host")]
    Port(String),
    #[error("invalid URL escape {0:?}")]
    Escape(String),
}

/// The two forms that Go parses.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    /// An absolute URL or path.
    RequestUri,
    /// Any URL, which may be relative.
    Reference,
}

impl Url {
    /// Parses an absolute URL or path.
    pub(crate) fn parse(text: &str) -> Result<Self, UrlError> {
        Self::validate_request_uri(text)?;

        let parse_error = |reason| UrlError { text: text.to_owned(), reason };
        let (main, fragment) = text.split_once('#').unwrap_or((text, ""));
        let mut url = Self::parse_components(main, Form::Reference).map_err(parse_error)?;
        url.fragment = percent_decode(fragment, UrlComponent::Fragment).map_err(parse_error)?;
        Ok(url)
    }

    /// Validates a request URI, like Go's `ParseRequestURI`. A fragment is treated as part of the preceding
    /// component.
    pub(crate) fn validate_request_uri(text: &str) -> Result<(), UrlError> {
        match Self::parse_components(text, Form::RequestUri) {
            Ok(_) => Ok(()),
            Err(reason) => Err(UrlError { text: text.to_owned(), reason }),
        }
    }

    fn parse_components(text: &str, form: Form) -> Result<Self, Reason> {
        if text.bytes().any(|byte| byte.is_ascii_control()) {
            return Err(Reason::ControlCharacter);
        }
        if text.is_empty() && form == Form::RequestUri {
            return Err(Reason::Empty);
        }

        let mut url = Self::default();
        if text == "*" {
            return Ok(Self { path: text.to_owned(), ..url });
        }

        let (scheme, rest) = split_scheme(text)?;
        url.scheme = scheme.to_ascii_lowercase();
        let (mut rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        query.clone_into(&mut url.query);
        if !rest.starts_with('/') {
            if !scheme.is_empty() {
                return Ok(Self { opaque: rest.to_owned(), ..url });
            }
            if form == Form::RequestUri {
                return Err(Reason::Relative);
            }
            if rest.split('/').next().is_some_and(|first| first.contains(':')) {
                return Err(Reason::ColonInFirstSegment);
            }
        }

        // Without a scheme, `//a` is a path in a request, and `///a` is one anywhere.
        let allows_authority = !scheme.is_empty() || (form == Form::Reference && !rest.starts_with("///"));
        if allows_authority && let Some(authority) = rest.strip_prefix("//") {
            let end = authority.find('/').unwrap_or(authority.len());
            let (authority, path) = authority.split_at(end);
            (url.user, url.host) = parse_authority(authority)?;
            rest = path;
        }
        url.path = escaped_path(rest)?;
        Ok(url)
    }

    /// Returns the host without the port and without IPv6 brackets.
    pub(crate) fn hostname(&self) -> &str {
        let host = self.host.rsplit_once(':').filter(|(_, port)| is_digits(port));
        let host = host.map_or(self.host.as_str(), |(host, _)| host);
        host.strip_circumfix('[', ']').unwrap_or(host)
    }

    pub(crate) fn port(&self) -> &str {
        self.host.rsplit_once(':').map(|(_, port)| port).filter(|port| is_digits(port)).unwrap_or_default()
    }

    /// Parses the query into its keys, each with its values in order. Malformed pairs are skipped.
    pub(crate) fn query(&self) -> BTreeMap<String, Vec<String>> {
        let mut found: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for pair in self.query.split('&').filter(|pair| !pair.is_empty() && !pair.contains(';')) {
            let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
            if let (Ok(key), Ok(value)) =
                (percent_decode(key, UrlComponent::Query), percent_decode(value, UrlComponent::Query))
            {
                found.entry(key).or_default().push(value);
            }
        }
        found
    }

    /// Returns the total length of the host, path and query in bytes.
    pub(crate) fn len(&self) -> usize {
        self.host.len() + self.path.len() + self.query.len()
    }
}

fn is_digits(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit())
}

fn split_scheme(text: &str) -> Result<(&str, &str), Reason> {
    for (at, byte) in text.bytes().enumerate() {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' => {}
            b'0'..=b'9' | b'+' | b'-' | b'.' if at > 0 => {}
            b':' if at == 0 => return Err(Reason::EmptyScheme),
            b':' => return Ok((&text[..at], &text[at + 1..])),
            _ => break,
        }
    }
    Ok(("", text))
}

/// Parses a URL's authority into the userinfo and the host.
fn parse_authority(authority: &str) -> Result<(String, String), Reason> {
    let Some((user, host)) = authority.rsplit_once('@') else {
        return Ok((String::new(), parse_host(authority)?));
    };
    let host = parse_host(host)?;
    if !user.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._:~!$&'()*+,;=%@".contains(&byte)) {
        return Err(Reason::UserInfo);
    }
    percent_decode(user, UrlComponent::User)?;
    Ok((user.to_owned(), host))
}

fn parse_host(host: &str) -> Result<String, Reason> {
    let port = if host.starts_with('[') {
        let (_, port) = host.rsplit_once(']').ok_or(Reason::UnclosedBracket)?;
        port
    } else {
        host.rfind(':').map_or("", |at| &host[at..])
    };
    if !port.is_empty() && !port.strip_prefix(':').is_some_and(is_digits) {
        return Err(Reason::Port(port.to_owned()));
    }
    percent_decode(host, UrlComponent::Host)
}

/// Returns the path unchanged if it is validly percent-encoded, and re-encodes it otherwise.
fn escaped_path(raw: &str) -> Result<String, Reason> {
    let decoded = percent_decode_bytes(raw, UrlComponent::Path)?;
    if raw.bytes().all(|byte| !must_be_escaped(byte, UrlComponent::Path) || b"!'()*[]%".contains(&byte)) {
        return Ok(raw.to_owned());
    }

    let mut path = String::new();
    for byte in decoded {
        if must_be_escaped(byte, UrlComponent::Path) {
            path += &format!("%{byte:02X}");
        } else {
            path.push(char::from(byte));
        }
    }
    Ok(path)
}

fn must_be_escaped(byte: u8, component: UrlComponent) -> bool {
    let plain: &[u8] = match component {
        UrlComponent::Host => b"-_.~!$&'()*+,;=:[]<>\"",
        UrlComponent::Path => b"-_.~$&+,/:;=@",
        _ => b"-_.~",
    };
    !byte.is_ascii_alphanumeric() && !plain.contains(&byte)
}

fn percent_decode(text: &str, component: UrlComponent) -> Result<String, Reason> {
    percent_decode_bytes(text, component).map(String::from_utf8_lossy_owned)
}

/// Percent-decodes a URL component.
fn percent_decode_bytes(text: &str, component: UrlComponent) -> Result<Vec<u8>, Reason> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let [byte, more @ ..] = rest {
        rest = more;
        match byte {
            b'%' => {
                let (digits, after) = more.split_at(more.len().min(2));
                let Some(value) = decode_escape(digits, component) else {
                    return Err(Reason::Escape(format!("%{}", String::from_utf8_lossy(digits))));
                };
                bytes.push(value);
                rest = after;
            }
            b'+' if component == UrlComponent::Query => bytes.push(b' '),
            byte if component == UrlComponent::Host
                && byte.is_ascii()
                && must_be_escaped(*byte, component) =>
            {
                return Err(Reason::HostCharacter(char::from(*byte).to_string()));
            }
            byte => bytes.push(*byte),
        }
    }
    Ok(bytes)
}

/// Decodes the two digits after a `%`.
fn decode_escape(digits: &[u8], component: UrlComponent) -> Option<u8> {
    let [high, low] = digits else { return None };
    let value = u8::try_from(char::from(*high).to_digit(16)? * 16 + char::from(*low).to_digit(16)?).ok()?;
    // Reject percent-encoded ASCII in a host, because it would be ambiguous.
    if component == UrlComponent::Host && value.is_ascii() && value != b'%' {
        return None;
    }
    Some(value)
}
