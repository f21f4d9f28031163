//! Requests on behalf of somebody else.

mod constrained;

use std::collections::BTreeMap;

use http::HeaderMap;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::names;
use kube_api_storage::request::unescape;
use kube_api_storage::user::AUTHENTICATED;
use kube_api_storage::user::User;

use super::{Authorizer, Question};
pub(crate) use constrained::associated_node;

const PREFIX: &str = "impersonate-";
const EXTRA: &str = "impersonate-extra-";
const ANONYMOUS: &str = "system:anonymous";
const UNAUTHENTICATED: &str = "system:unauthenticated";
const AUTHENTICATION: &str = "authentication.k8s.io";

/// Whom a request wants to act as.
#[derive(Debug, Default, PartialEq, Eq)]
struct Wanted {
    user: String,
    groups: Vec<String>,
    uid: String,
    extra: BTreeMap<String, Vec<String>>,
}

/// The user that a request is made for: the caller, or whom the headers name if the caller may impersonate all that they name. The
/// headers are taken out, so that nobody behind this server follows them again.
///
/// With the caller's `request`, constrained permissions are tried first; the verb of the one that holds is returned too.
pub(crate) async fn impersonate(
    headers: &mut HeaderMap,
    caller: User,
    request: Option<Question>,
    authorizer: &dyn Authorizer,
) -> Result<(User, Option<String>)> {
    let Some(mut wanted) = Wanted::take(headers)? else { return Ok((caller, None)) };
    let constraint = match request {
        Some(request) => wanted.constraint(&request, authorizer).await,
        None => None,
    };
    if constraint.is_none() {
        first_refusal(wanted.questions(&caller), authorizer).await?;
    } else if wanted.node().is_some() {
        wanted.groups = vec!["system:nodes".to_owned()];
    }
    let user = wanted.user();
    tracing::debug!(caller = caller.name, user = user.name, groups = ?user.groups, "impersonating user");
    Ok((user, constraint))
}

async fn first_refusal(questions: Vec<Question>, authorizer: &dyn Authorizer) -> Result<()> {
    for question in questions {
        let verdict = authorizer.judge(&question).await;
        if !verdict.is_allowed() {
            return Err(question.attributes.refusal(verdict.reason()));
        }
    }
    Ok(())
}

/// Namespace and name of a service account's user name.
fn account(user: &str) -> Option<(&str, &str)> {
    let (namespace, name) = user.strip_prefix("system:serviceaccount:")?.split_once(':')?;
    let is_valid = names::dns1123_label(namespace).is_empty() && names::dns1123_subdomain(name).is_empty();
    is_valid.then_some((namespace, name))
}

impl Wanted {
    /// What the headers say, which are removed.
    fn take(headers: &mut HeaderMap) -> Result<Option<Self>> {
        // Names of headers are in lower case by now, however they were sent.
        let is_ours = |name: &&http::HeaderName| name.as_str().starts_with(PREFIX);
        let names: Vec<_> = headers.keys().filter(is_ours).cloned().collect();
        if names.is_empty() {
            return Ok(None);
        }
        let mut wanted = Self::default();
        for name in names {
            let values = headers.get_all(&name).iter().map(|value| std::str::from_utf8(value.as_bytes()));
            let values: Result<Vec<&str>, _> = values.collect();
            let values = values.map_err(|_| Error::bad_request(format!("the header {name} is no text")))?;
            wanted.set(name.as_str(), values.into_iter().map(str::to_owned).collect())?;
            headers.remove(name);
        }
        if wanted.user.is_empty() {
            return Err(Error::internal("requested groups, extras or a uid without impersonating a user"));
        }
        Ok(Some(wanted))
    }

    fn set(&mut self, header: &str, mut values: Vec<String>) -> Result<()> {
        match (header, header.strip_prefix(EXTRA)) {
            ("impersonate-user", _) => self.user = values.swap_remove(0),
            ("impersonate-uid", _) => self.uid = values.swap_remove(0),
            ("impersonate-group", _) => self.groups = values,
            (_, Some(key)) => {
                _ = self.extra.insert(unescape(key, false).unwrap_or_else(|| key.to_owned()), values);
            }
            // To go on with what was understood might do more than was asked for.
            _ => return Err(Error::bad_request(format!("unknown impersonation header {header:?}"))),
        }
        Ok(())
    }

    /// Everything that the caller must be allowed to, in upstream's order.
    fn questions(&self, caller: &User) -> Vec<Question> {
        let (resource, namespace, name) = match account(&self.user) {
            Some((namespace, name)) => ("serviceaccounts", namespace, name),
            None => ("users", "", self.user.as_str()),
        };
        let identity = Question::of_resource(caller, "impersonate", ["", resource, ""], namespace, name);
        [vec![identity], self.details(caller, "impersonate", "")].concat()
    }

    /// The questions about all but the name. `groups_in` is the API group of the resource `groups`.
    fn details(&self, caller: &User, verb: &str, groups_in: &str) -> Vec<Question> {
        let ask = |resource: [&str; 3], name: &str| Question::of_resource(caller, verb, resource, "", name);
        let mut questions =
            Vec::from_iter(self.groups.iter().map(|group| ask([groups_in, "groups", ""], group)));
        for (key, values) in &self.extra {
            questions.extend(values.iter().map(|value| ask([AUTHENTICATION, "userextras", key], value)));
        }
        if !self.uid.is_empty() {
            questions.push(ask([AUTHENTICATION, "uids", ""], &self.uid));
        }
        questions
    }

    fn user(self) -> User {
        let Self { user: name, mut groups, uid, extra } = self;
        if let (true, Some((namespace, _))) = (groups.is_empty(), account(&name)) {
            groups = vec!["system:serviceaccounts".to_owned(), format!("system:serviceaccounts:{namespace}")];
        }
        let is_in = |group: &str| groups.iter().any(|known| known == group);
        let implied = if name == ANONYMOUS { UNAUTHENTICATED } else { AUTHENTICATED };
        if !is_in(UNAUTHENTICATED) && !is_in(implied) {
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
    fn the_headers_say_who_it_is() {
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
            let user = Wanted::take(&mut headers).unwrap().unwrap().user();
            assert_eq!(
                (user.name.as_str(), user.groups),
                (name, groups.iter().map(|g| (*g).to_owned()).collect())
            );
            assert_eq!(headers.len(), 1, "nothing is left of them");
            let scopes = given.contains(&extra).then(|| vec!["a".to_owned()]);
            assert_eq!(user.extra.get("example.com/scopes"), scopes.as_ref());
        }
        assert_eq!(Wanted::take(&mut headers(&[])).unwrap(), None);
    }

    #[test]
    fn nobody_is_half_somebody_else() {
        let user = ("Impersonate-User", "a");
        for (given, code) in [
            (vec![("Impersonate-Group", "g")], 500),
            (vec![("Impersonate-Uid", "1")], 500),
            (vec![("Impersonate-User", "")], 500),
            (vec![user, ("Impersonate-Whatever", "x")], 400),
        ] {
            assert_eq!(Wanted::take(&mut headers(&given)).unwrap_err().code().as_u16(), code, "{given:?}");
        }
    }
}
