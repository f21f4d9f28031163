//! Parses flag values like Go's `flag` package, with the same error messages.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use super::error::{UrlError, ValueError};
use crate::flags::stock_flags;

/// The type of a flag's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FlagValueKind {
    /// A boolean. The flag without a value means `true`.
    Bool,
    /// An integer.
    Number,
    /// A Go duration, such as `1h30m`.
    Duration,
    /// Any string.
    Text,
}

impl FlagValueKind {
    /// Returns the value placeholder for the help text.
    pub(super) fn placeholder(self) -> &'static str {
        match self {
            Self::Bool => "[=BOOL]",
            Self::Number => " NUMBER",
            Self::Duration => " DURATION",
            Self::Text => " VALUE",
        }
    }

    /// Rejects text that does not parse as this type.
    pub(super) fn check(self, text: &str) -> Result<(), ValueError> {
        match self {
            Self::Bool => parse_bool(text).map(drop),
            Self::Number => number::<i64>(text).map(drop),
            Self::Duration => duration_flag(text).map(drop),
            Self::Text => Ok(()),
        }
    }
}

/// Parses a boolean flag.
pub(super) fn parse_bool(text: &str) -> Result<bool, ValueError> {
    stock_flags::parse_go_bool(text).ok_or(ValueError::Parse)
}

/// Parses an integer flag.
pub(super) fn number<N: std::str::FromStr>(text: &str) -> Result<N, ValueError> {
    text.parse().map_err(|_| ValueError::Parse)
}

/// Parses a duration flag.
pub(super) fn duration_flag(text: &str) -> Result<Duration, ValueError> {
    duration(text).ok_or(ValueError::Parse)
}

/// Parses a non-negative Go duration, such as `1h30m`, `1.5s` or `0`.
pub(super) fn duration(text: &str) -> Option<Duration> {
    kube_api_values::duration::parse(text).ok()?.try_into().ok()
}

/// Splits a comma-separated list. An empty string gives an empty list.
pub(super) fn list(text: &str) -> Vec<String> {
    text.split(',').map(str::trim).filter(|part| !part.is_empty()).map(str::to_owned).collect()
}

/// Parses a comma-separated list of URLs, which must have no path.
pub(super) fn urls(text: &str) -> Result<Vec<String>, UrlError> {
    let urls = list(text);
    for url in &urls {
        check_url(url)?;
    }
    Ok(urls)
}

fn check_url(url: &str) -> Result<(), UrlError> {
    let authority = match url.split_once("://") {
        Some(("http" | "https", rest)) => rest.trim_suffix('/'),
        // The rest of a Unix socket URL is a file name.
        Some(("unix" | "unixs", _)) => return Ok(()),
        _ => return Err(UrlError::UnknownScheme(url.to_owned())),
    };

    if authority.contains('/') {
        return Err(UrlError::HasPath(url.to_owned()));
    }
    if !has_port(authority) {
        return Err(UrlError::MissingPort(url.to_owned()));
    }
    Ok(())
}

fn has_port(authority: &str) -> bool {
    authority.rsplit_once(':').is_some_and(|(host, port)| !host.contains('/') && port.parse::<u16>().is_ok())
}

/// Returns the host of a URL, if it has one.
pub(super) fn host(url: &str) -> Option<String> {
    let (_, rest) = url.split_once("://")?;
    let (host, _) = rest.trim_end_matches('/').rsplit_once(':')?;
    let host = host.trim_start_matches('[').trim_end_matches(']');
    if host.is_empty() { None } else { Some(host.to_owned()) }
}

/// Rejects an advertised URL without a port. etcd requires a port even in a Unix socket URL, where it is only
/// part of the file name.
pub(super) fn check_advertised(flag: &'static str, url: &str) -> Result<(), UrlError> {
    let authority = url.split_once("://").map_or(url, |(_, rest)| rest.trim_end_matches('/'));
    if !has_port(authority) {
        return Err(UrlError::MissingAdvertisedPort { flag, url: url.to_owned() });
    }
    Ok(())
}

/// A parsed listen URL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ListenUrl {
    /// Whether the listener uses TLS.
    pub(crate) is_secure: bool,
    pub(crate) bind_address: BindAddress,
}

/// A TCP address or Unix socket path to bind.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum BindAddress {
    Tcp(SocketAddr),
    Unix(PathBuf),
}

/// Parses a listen URL. Its host must be an IP address or `localhost`.
pub(crate) fn address(url: &str) -> Result<ListenUrl, UrlError> {
    check_url(url)?;

    let (scheme, rest) = url.split_once("://").unwrap_or(("http", url));
    let is_secure = matches!(scheme, "https" | "unixs");
    let bind_address = match scheme {
        "unix" | "unixs" if rest.is_empty() => return Err(UrlError::MissingSocketPath(url.to_owned())),
        "unix" | "unixs" => BindAddress::Unix(rest.into()),
        _ => {
            let address = rest.trim_end_matches('/').replace("localhost:", "127.0.0.1:");
            let address = address.parse().map_err(|_| UrlError::NotAnIpAddress(url.to_owned()))?;
            BindAddress::Tcp(address)
        }
    };
    Ok(ListenUrl { is_secure, bind_address })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listen_url_requires_scheme_and_port() {
        let socket = |text: &str| BindAddress::Tcp(text.parse().unwrap());
        for (url, is_secure, bind_address) in [
            ("http://127.0.0.1:1", false, socket("127.0.0.1:1")),
            ("https://[::1]:2/", true, socket("[::1]:2")),
            ("http://localhost:3", false, socket("127.0.0.1:3")),
            ("unix:///run/a.sock", false, BindAddress::Unix("/run/a.sock".into())),
            ("unixs://localhost:4", true, BindAddress::Unix("localhost:4".into())),
        ] {
            assert_eq!(address(url).unwrap(), ListenUrl { is_secure, bind_address }, "{url}");
        }
        for (url, expected) in [
            ("127.0.0.1:1", "URL scheme must be http, https, unix, or unixs: 127.0.0.1:1"),
            ("unix://", "a file is missing in unix://"),
            ("http://127.0.0.1", "URL address does not have the form \"host:port\": http://127.0.0.1"),
            ("http://127.0.0.1:1/a", "URL must not contain a path: http://127.0.0.1:1/a"),
            ("http://example.com:1", "expected IP in URL for binding (http://example.com:1)"),
        ] {
            assert_eq!(address(url).unwrap_err().to_string(), expected);
        }
    }

    #[test]
    fn host_is_extracted_from_url() {
        for (url, expected) in [
            ("https://127.0.0.1:1", Some("127.0.0.1")),
            ("https://[::1]:2/", Some("::1")),
            ("unixs://localhost:1", Some("localhost")),
            ("unixs:///run/a.sock", None),
        ] {
            assert_eq!(host(url).as_deref(), expected, "{url}");
        }
    }

    #[test]
    fn advertised_url_requires_port() {
        for url in ["http://a:1", "unix://localhost:1", "unix://a:1/"] {
            assert_eq!(check_advertised("a", url), Ok(()), "{url}");
        }
        let expected = "--a \"unix:///a:1\" must be \"host:port\" (missing port in address)";
        assert_eq!(check_advertised("a", "unix:///a:1").unwrap_err().to_string(), expected);
        assert!(check_advertised("a", "unix://a").is_err());
    }
}
