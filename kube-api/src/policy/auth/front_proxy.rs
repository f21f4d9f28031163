use std::collections::BTreeMap;

use http::{HeaderMap, HeaderName};
use kube_api_storage::request::unescape;
use kube_api_storage::user::AUTHENTICATED;
use kube_api_storage::user::User;

/// The headers in which front proxies say for whom a request is, and whose count.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct RequestHeaders {
    /// Common names of the proxies' certificates. Default: none, which allows all that their CA signed.
    pub allowed_names: Vec<String>,
    /// Headers with the user's name; the first that there is counts. Default: `X-Remote-User`.
    pub username: Vec<String>,
    /// Headers with the user's uid; the first that there is counts. Default: `X-Remote-Uid`.
    pub uid: Vec<String>,
    /// Headers with groups, which all count. Default: `X-Remote-Group`.
    pub group: Vec<String>,
    /// What headers with everything else begin with. Default: `X-Remote-Extra-`.
    pub extra_prefixes: Vec<String>,
}

impl Default for RequestHeaders {
    fn default() -> Self {
        let one = |name: &str| vec![name.to_owned()];
        Self {
            allowed_names: Vec::new(),
            username: one("X-Remote-User"),
            uid: one("X-Remote-Uid"),
            group: one("X-Remote-Group"),
            extra_prefixes: one("X-Remote-Extra-"),
        }
    }
}

impl RequestHeaders {
    /// The user that the proxy of this name speaks of; `None` if it may not, or names nobody.
    pub(crate) fn user(&self, proxy: &str, headers: &HeaderMap) -> Option<User> {
        if !self.allowed_names.is_empty() && !self.allowed_names.iter().any(|name| name == proxy) {
            tracing::warn!(proxy, "rejected front proxy: name is not in the allowed names");
            return None;
        }
        let all = |names: &[String]| -> Option<Vec<String>> {
            let values = names.iter().flat_map(|name| headers.get_all(name.as_str()));
            let texts = values.map(|value| Some(std::str::from_utf8(value.as_bytes()).ok()?.to_owned()));
            texts.filter(|text| text.as_ref().is_none_or(|text| !text.is_empty())).collect()
        };
        let name = all(&self.username)?.into_iter().next()?;
        let mut groups = all(&self.group)?;
        let is_known = groups.iter().any(|group| group == AUTHENTICATED || group == "system:unauthenticated");
        if !is_known && name != "system:anonymous" {
            groups.push(AUTHENTICATED.to_owned());
        }
        let uid = all(&self.uid)?.into_iter().next().unwrap_or_default();
        let mut extra: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (header, key) in headers.keys().filter_map(|header| Some((header, self.extra_key(header)?))) {
            let key = unescape(key, false).unwrap_or_else(|| key.to_owned()).to_lowercase();
            extra.entry(key).or_default().extend(all(&[header.as_str().to_owned()])?);
        }
        Some(User { name, uid, groups, extra })
    }

    /// What a header is about, if it is one of the others. Names of headers are in lower case.
    fn extra_key<'h>(&self, header: &'h HeaderName) -> Option<&'h str> {
        let mut prefixes = self.extra_prefixes.iter();
        prefixes.find_map(|prefix| {
            let (head, key) = header.as_str().split_at_checked(prefix.len())?;
            head.eq_ignore_ascii_case(prefix).then_some(key)
        })
    }

    /// Takes out all of them, so that nobody behind this server believes them.
    pub(crate) fn forget(&self, headers: &mut HeaderMap) {
        for name in self.username.iter().chain(&self.uid).chain(&self.group) {
            headers.remove(name.as_str());
        }
        let extra: Vec<HeaderName> =
            headers.keys().filter(|header| self.extra_key(header).is_some()).cloned().collect();
        extra.iter().for_each(|header| _ = headers.remove(header));
    }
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
    fn a_proxy_says_who_it_is() {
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
        rules.forget(&mut given);
        assert_eq!(given.len(), 1);
    }

    #[test]
    fn security_06_not_everybody_is_believed() {
        let rules = RequestHeaders { allowed_names: vec!["front".to_owned()], ..RequestHeaders::default() };
        let given = headers(&[("x-remote-user", "ann")]);
        assert!(rules.user("front", &given).is_some());
        assert!(rules.user("back", &given).is_none());
        assert!(rules.user("front", &headers(&[("x-remote-group", "system:masters")])).is_none());
        assert!(rules.user("front", &headers(&[("x-remote-user", "")])).is_none());
    }
}
