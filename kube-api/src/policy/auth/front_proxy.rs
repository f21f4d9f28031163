//! Authentication by the request headers that a trusted front proxy sets.

use std::collections::BTreeMap;
use std::str::Utf8Error;

use http::{HeaderMap, HeaderName};
use kube_api_http::user::{AUTHENTICATED, User};
use kube_api_values::url;

/// The headers in which front proxies pass the user's identity, and the proxies that are trusted to set them.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct RequestHeaders {
    /// The allowed common names of front proxy certificates. Default: empty, which allows every certificate
    /// signed by the front proxy CA.
    pub allowed_names: Vec<String>,
    /// The headers that carry the user name. The first one present wins. Default: `X-Remote-User`.
    pub username: Vec<String>,
    /// The headers that carry the user's UID. The first one present wins. Default: `X-Remote-Uid`.
    pub uid: Vec<String>,
    /// The headers that carry groups. All their values are used. Default: `X-Remote-Group`.
    pub group: Vec<String>,
    /// The prefixes of the headers that carry the user's `extra` fields. Default: `X-Remote-Extra-`.
    pub extra_prefixes: Vec<String>,
}

impl Default for RequestHeaders {
    fn default() -> Self {
        Self {
            allowed_names: Vec::new(),
            username: vec!["X-Remote-User".to_owned()],
            uid: vec!["X-Remote-Uid".to_owned()],
            group: vec!["X-Remote-Group".to_owned()],
            extra_prefixes: vec!["X-Remote-Extra-".to_owned()],
        }
    }
}

/// The reason why a request from a front proxy authenticates no user.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FrontProxyError {
    #[error("the front proxy's name is not allowed")]
    NameNotAllowed,
    #[error("no header names a user")]
    MissingUser,
    #[error("the header {header} is not UTF-8")]
    InvalidHeader { header: String, source: Utf8Error },
}

impl RequestHeaders {
    /// Returns the user in the headers from the front proxy named `proxy`.
    pub(crate) fn user(&self, proxy: &str, headers: &HeaderMap) -> Result<User, FrontProxyError> {
        if !self.allowed_names.is_empty() && !self.allowed_names.iter().any(|name| name == proxy) {
            tracing::warn!(proxy, "rejected front proxy: name is not in the allowed names");
            return Err(FrontProxyError::NameNotAllowed);
        }

        let names = header_values(headers, &self.username)?;
        let name = names.into_iter().next().ok_or(FrontProxyError::MissingUser)?;
        let uid = header_values(headers, &self.uid)?.into_iter().next().unwrap_or_default();

        let mut groups = header_values(headers, &self.group)?;
        let has_authn_group =
            groups.iter().any(|group| group == AUTHENTICATED || group == "system:unauthenticated");
        if !has_authn_group && name != "system:anonymous" {
            groups.push(AUTHENTICATED.to_owned());
        }

        let mut extra: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for header in headers.keys() {
            let Some(key) = self.extra_key(header) else { continue };
            // Keys are percent-encoded, because a header name cannot contain characters such as `/`.
            let key = url::path_unescape(key).unwrap_or_else(|| key.to_owned()).to_lowercase();
            let values = header_values(headers, &[header.as_str()])?;
            extra.entry(key).or_default().extend(values);
        }
        Ok(User { name, uid, groups, extra })
    }

    /// Returns the `extra` key of a header that has one of the extra prefixes. Header names are in lower case.
    fn extra_key<'h>(&self, header: &'h HeaderName) -> Option<&'h str> {
        for prefix in &self.extra_prefixes {
            if let Some((head, key)) = header.as_str().split_at_checked(prefix.len())
                && head.eq_ignore_ascii_case(prefix)
            {
                return Some(key);
            }
        }
        None
    }

    /// Removes all identity headers, so that no backend behind this server trusts them.
    pub(crate) fn strip(&self, headers: &mut HeaderMap) {
        for name in self.username.iter().chain(&self.uid).chain(&self.group) {
            headers.remove(name.as_str());
        }
        let extra: Vec<HeaderName> =
            headers.keys().filter(|header| self.extra_key(header).is_some()).cloned().collect();
        for header in extra {
            headers.remove(header);
        }
    }
}

/// Returns the non-empty values of the named headers.
fn header_values(headers: &HeaderMap, names: &[impl AsRef<str>]) -> Result<Vec<String>, FrontProxyError> {
    let mut values = Vec::new();
    for name in names {
        let name: &str = name.as_ref();
        for value in headers.get_all(name) {
            let value = std::str::from_utf8(value.as_bytes())
                .map_err(|source| FrontProxyError::InvalidHeader { header: name.to_owned(), source })?;
            if !value.is_empty() {
                values.push(value.to_owned());
            }
        }
    }
    Ok(values)
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    fn headers(given: &[(&'static str, &'static str)]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in given {
            headers.append(HeaderName::from_static(name), HeaderValue::from_static(value));
        }
        headers
    }

    #[test]
    fn front_proxy_headers_authenticate_user_and_are_stripped() {
        let mut given = headers(&[
            ("x-remote-user", "ann"),
            ("x-remote-group", "a"),
            ("x-remote-group", "b"),
            ("x-remote-extra-example.com%2fscopes", "x"),
            ("accept", "y"),
        ]);
        let rules = RequestHeaders::default();
        let user = rules.user("anybody", &given).unwrap();
        assert_eq!((user.name.as_str(), user.groups.join(" ")), ("ann", format!("a b {AUTHENTICATED}")));
        assert_eq!(user.extra["example.com/scopes"], ["x"]);
        rules.strip(&mut given);
        assert_eq!(given.len(), 1);
    }

    #[test]
    fn security_front_proxy_requires_allowed_name_and_username() {
        let rules = RequestHeaders { allowed_names: vec!["front".to_owned()], ..RequestHeaders::default() };
        let given = headers(&[("x-remote-user", "ann")]);
        assert!(rules.user("front", &given).is_ok());
        assert!(rules.user("back", &given).is_err());
        assert!(rules.user("front", &headers(&[("x-remote-group", "system:masters")])).is_err());
        assert!(rules.user("front", &headers(&[("x-remote-user", "")])).is_err());
    }
}
