//! User impersonation through the `Impersonate-*` headers.

mod constrained;

use std::collections::BTreeMap;

use http::HeaderMap;
use kube_api_http::user::{AUTHENTICATED, User};
use kube_api_schema::error::{Error, Result};
use kube_api_values::names;
use kube_api_values::url;

use super::{Authorizer, Request};

pub(crate) use constrained::associated_node;

const HEADER_PREFIX: &str = "impersonate-";
const EXTRA_HEADER_PREFIX: &str = "impersonate-extra-";
const ANONYMOUS: &str = "system:anonymous";
const UNAUTHENTICATED: &str = "system:unauthenticated";
const AUTHENTICATION_GROUP: &str = "authentication.k8s.io";

/// The identity that a request asks to impersonate.
#[derive(Debug, Default, PartialEq, Eq)]
struct ImpersonationRequest {
    user: String,
    groups: Vec<String>,
    uid: String,
    extra: BTreeMap<String, Vec<String>>,
}

/// Returns the effective user of a request: the caller, or the identity in the impersonation headers if the
/// caller may impersonate every part of it. Removes the headers, so that no backend applies them again.
///
/// If the caller's `request` is given, constrained impersonation is tried first, and the verb that allowed it
/// is also returned.
pub(crate) async fn impersonate(
    headers: &mut HeaderMap,
    caller: User,
    request: Option<Request>,
    authorizer: &dyn Authorizer,
) -> Result<(User, Option<String>)> {
    let Some(mut requested) = ImpersonationRequest::take_from_headers(headers)? else {
        return Ok((caller, None));
    };

    let constraint = match request {
        Some(request) => requested.authorize_constrained(&request, authorizer).await,
        None => None,
    };
    if constraint.is_none() {
        authorize_all(requested.required_checks(&caller), authorizer).await?;
    } else if requested.node_name().is_some() {
        // The constrained modes let a caller name no groups for a node, but a node is recognized by this one.
        requested.groups = vec!["system:nodes".to_owned()];
    }

    let user = requested.user();
    tracing::debug!(caller = caller.name, user = user.name, groups = ?user.groups, "impersonating user");
    Ok((user, constraint))
}

async fn authorize_all(checks: Vec<Request>, authorizer: &dyn Authorizer) -> Result<()> {
    for check in checks {
        let decision = authorizer.authorize(&check).await;
        if !decision.is_allowed() {
            return Err(check.forbidden_error(decision.reason()));
        }
    }
    Ok(())
}

/// Splits a service account's user name into its namespace and name.
fn parse_service_account(user: &str) -> Option<(&str, &str)> {
    let (namespace, name) = user.strip_prefix("system:serviceaccount:")?.split_once(':')?;
    let is_valid = names::dns1123_label(namespace).is_empty() && names::dns1123_subdomain(name).is_empty();
    is_valid.then_some((namespace, name))
}

impl ImpersonationRequest {
    /// Parses and removes the impersonation headers.
    fn take_from_headers(headers: &mut HeaderMap) -> Result<Option<Self>> {
        // Header names are already in lower case here, however the client sent them.
        let names: Vec<_> =
            headers.keys().filter(|name| name.as_str().starts_with(HEADER_PREFIX)).cloned().collect();
        if names.is_empty() {
            return Ok(None);
        }

        let mut requested = Self::default();
        for name in names {
            let mut values = Vec::new();
            for value in headers.get_all(&name) {
                let value = std::str::from_utf8(value.as_bytes())
                    .map_err(|_| Error::bad_request(format!("the header {name} is no text")))?;
                values.push(value.to_owned());
            }
            requested.set_from_header(name.as_str(), values)?;
            headers.remove(name);
        }

        if requested.user.is_empty() {
            return Err(Error::internal("requested groups, extras or a uid without impersonating a user"));
        }
        Ok(Some(requested))
    }

    /// Stores the values of one header. Of several users or UIDs, the first one counts.
    fn set_from_header(&mut self, header: &str, values: Vec<String>) -> Result<()> {
        if let Some(key) = header.strip_prefix(EXTRA_HEADER_PREFIX) {
            // Keys are percent-encoded, because a header name cannot contain characters such as `/`.
            let key = url::path_unescape(key).unwrap_or_else(|| key.to_owned());
            self.extra.insert(key, values);
            return Ok(());
        }

        match header {
            "impersonate-user" => self.user = values.into_iter().next().unwrap_or_default(),
            "impersonate-uid" => self.uid = values.into_iter().next().unwrap_or_default(),
            "impersonate-group" => self.groups = values,
            // Reject unknown `Impersonate-*` headers, because ignoring such a header could grant more than
            // the client asked for.
            _ => return Err(Error::bad_request(format!("unknown impersonation header {header:?}"))),
        }
        Ok(())
    }

    /// Returns all the authorization checks that the caller must pass, in upstream's order.
    fn required_checks(&self, caller: &User) -> Vec<Request> {
        let verb = "impersonate";
        let identity = match parse_service_account(&self.user) {
            Some((namespace, name)) => {
                Request::of_resource(caller, verb, ["", "serviceaccounts", ""], namespace, name)
            }
            None => Request::of_resource(caller, verb, ["", "users", ""], "", &self.user),
        };

        let mut checks = vec![identity];
        checks.extend(self.attribute_checks(caller, verb, ""));
        checks
    }

    /// Returns the authorization checks for the groups, extras and UID. `groups_api_group` is the API group
    /// of the `groups` resource.
    fn attribute_checks(&self, caller: &User, verb: &str, groups_api_group: &str) -> Vec<Request> {
        let mut checks = Vec::new();
        for group in &self.groups {
            checks.push(Request::of_resource(caller, verb, [groups_api_group, "groups", ""], "", group));
        }
        for (key, values) in &self.extra {
            let resource = [AUTHENTICATION_GROUP, "userextras", key.as_str()];
            for value in values {
                checks.push(Request::of_resource(caller, verb, resource, "", value));
            }
        }
        if !self.uid.is_empty() {
            checks.push(Request::of_resource(
                caller,
                verb,
                [AUTHENTICATION_GROUP, "uids", ""],
                "",
                &self.uid,
            ));
        }
        checks
    }

    /// Builds the impersonated user, with the groups that authentication would have added.
    fn user(self) -> User {
        let Self { user: name, mut groups, uid, extra } = self;
        if groups.is_empty()
            && let Some((namespace, _)) = parse_service_account(&name)
        {
            groups = vec!["system:serviceaccounts".to_owned(), format!("system:serviceaccounts:{namespace}")];
        }

        let implied = if name == ANONYMOUS { UNAUTHENTICATED } else { AUTHENTICATED };
        if !groups.iter().any(|group| group == UNAUTHENTICATED || group == implied) {
            groups.push(implied.to_owned());
        }
        User { name, uid, groups, extra }
    }
}

#[cfg(test)]
mod tests {
    use http::{HeaderName, HeaderValue};

    use super::*;

    fn headers(given: &[(&str, &str)]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        headers.insert(http::header::ACCEPT, HeaderValue::from_static("impersonate-user"));
        for (name, value) in given {
            let name = HeaderName::from_bytes(name.as_bytes()).unwrap();
            headers.append(name, HeaderValue::from_bytes(value.as_bytes()).unwrap());
        }
        headers
    }

    #[test]
    fn impersonation_headers_set_user_groups_and_extra() {
        let extra = ("Impersonate-Extra-example.com%2fscopes", "a");
        let cases: [(&[_], &str, &[&str]); 6] = [
            (&[("Impersonate-User", "é")], "é", &["system:authenticated"]),
            (
                &[("IMPERSONATE-USER", "a"), ("Impersonate-Group", "g"), ("impersonate-group", "h"), extra],
                "a",
                &["g", "h", "system:authenticated"],
            ),
            (&[("Impersonate-User", "system:anonymous")], "system:anonymous", &["system:unauthenticated"]),
            (
                &[("Impersonate-User", "a"), ("Impersonate-Group", "system:unauthenticated")],
                "a",
                &["system:unauthenticated"],
            ),
            (
                &[("Impersonate-User", "system:serviceaccount:n:s")],
                "system:serviceaccount:n:s",
                &["system:serviceaccounts", "system:serviceaccounts:n", "system:authenticated"],
            ),
            (
                &[("Impersonate-User", "system:serviceaccount:n:s"), ("Impersonate-Group", "g")],
                "system:serviceaccount:n:s",
                &["g", "system:authenticated"],
            ),
        ];
        for (given, name, groups) in cases {
            let mut headers = headers(given);
            let user = ImpersonationRequest::take_from_headers(&mut headers).unwrap().unwrap().user();
            assert_eq!(
                (user.name.as_str(), user.groups),
                (name, groups.iter().map(|g| (*g).to_owned()).collect())
            );
            assert_eq!(headers.len(), 1, "nothing is left of them");
            let scopes = given.contains(&extra).then(|| vec!["a".to_owned()]);
            assert_eq!(user.extra.get("example.com/scopes"), scopes.as_ref());
        }
        assert_eq!(ImpersonationRequest::take_from_headers(&mut headers(&[])).unwrap(), None);
    }

    #[test]
    fn impersonation_rejects_missing_user_and_unknown_headers() {
        let user = ("Impersonate-User", "a");
        for (given, code) in [
            (vec![("Impersonate-Group", "g")], 500),
            (vec![("Impersonate-Uid", "1")], 500),
            (vec![("Impersonate-User", "")], 500),
            (vec![user, ("Impersonate-Whatever", "x")], 400),
        ] {
            assert_eq!(
                ImpersonationRequest::take_from_headers(&mut headers(&given)).unwrap_err().code().as_u16(),
                code,
                "{given:?}"
            );
        }
    }
}
