//! From the annotations of an Ingress to its guard, and to what its owner is told.

use std::net::IpAddr;
use std::sync::Arc;

use http::HeaderValue;
use ipnet::IpNet;
use k8s_openapi::api::networking::v1::Ingress;
use kube::ResourceExt;
use kube_ctrl_informer::Key;

use super::annotations::{Meaning, NGINX, meaning};
use super::external::External;
use super::guard::{Basic, Guard};
use super::users::{Layout, Users};
use crate::Found;
use crate::destinations::Destinations;
use crate::gateway::written;
use crate::problems::Problem;
use crate::routes::class_of;

/// The users in a Secret; none if there is no such Secret.
pub(crate) type Lookup<'l> = &'l dyn Fn(&Key, Layout) -> Option<Arc<Users>>;

/// The objects that an Ingress refers to.
pub(crate) struct Lookups<'l> {
    /// A Service, by namespace and name.
    pub(crate) find: &'l dyn Fn(&str, &str) -> Found,
    pub(crate) users: Lookup<'l>,
    pub(crate) destinations: &'l Arc<Destinations>,
}

/// The guard of an Ingress; none if everybody may use it.
pub(crate) fn read(
    ingress: &Ingress,
    lookups: &Lookups<'_>,
    problems: &mut Vec<Problem>,
) -> Option<Arc<Guard>> {
    let those = |wanted: Meaning| {
        let found = ingress.annotations().iter().filter(|(key, value)| meaning(key, value) == wanted);
        Some(found.map(|(key, _)| key.as_str()).collect::<Vec<_>>().join(", "))
            .filter(|keys| !keys.is_empty())
    };
    problems.extend(those(Meaning::Ignored).map(|keys| {
        Problem::new("IgnoredAnnotation", format!("annotations that have no effect here: {keys}"))
    }));
    let guard = match those(Meaning::Unsupported) {
        Some(keys) => {
            Err(Problem::new("UnsupportedAnnotation", format!("unsupported access annotations: {keys}")))
        }
        None => honoured(ingress, lookups.users, problems)
            .and_then(|guard| with_external(guard, ingress, lookups, problems)),
    };
    let mut guard = guard.unwrap_or_else(|why| {
        problems.push(Problem::new(why.reason, format!("not served: {}", why.message)));
        Guard { is_closed: true, ..Guard::default() }
    });
    if those(Meaning::Redirect).is_some() {
        guard.https_only = vec![String::new()];
    } else if those(Meaning::RedirectWithTls).is_some() || redirects_by_default(ingress) {
        guard.https_only = tls_hosts(ingress);
    }
    (!guard.is_open()).then(|| Arc::new(guard))
}

/// As ingress-nginx does, for those who ask for it by its class.
fn redirects_by_default(ingress: &Ingress) -> bool {
    class_of(ingress) == Some("nginx") && value(ingress, "ssl-redirect").is_none()
}

fn with_external(
    guard: Guard,
    ingress: &Ingress,
    lookups: &Lookups<'_>,
    problems: &mut Vec<Problem>,
) -> Result<Guard, Problem> {
    let external = External::read(ingress, lookups, problems)?;
    if external.is_some() && guard.basic.is_some() && guard.is_either {
        return Err(invalid("satisfy", "any is not supported with both auth-url and auth-type"));
    }
    Ok(Guard { external, ..guard })
}

/// The Secret with an Ingress's users. One of another namespace is refused, as ingress-nginx does by default.
pub(crate) fn auth_secret(ingress: &Ingress) -> Option<Key> {
    let (own, named) = (ingress.namespace().unwrap_or_default(), value(ingress, "auth-secret")?);
    let (namespace, name) = named.split_once('/').unwrap_or((&own, named));
    let is_name = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '.';
    (namespace == own && !name.is_empty() && name.chars().all(is_name)).then(|| Key::new(namespace, name))
}

/// The value of one of ingress-nginx's annotations.
pub(crate) fn value<'i>(ingress: &'i Ingress, name: &str) -> Option<&'i str> {
    let wanted = format!("{NGINX}{name}");
    let found = ingress.annotations().iter().find(|(key, _)| key.eq_ignore_ascii_case(&wanted));
    found.map(|(_, value)| value.trim())
}

pub(crate) fn invalid(name: &str, why: impl std::fmt::Display) -> Problem {
    Problem::new("InvalidAnnotation", format!("{NGINX}{name}: {why}"))
}

fn honoured(ingress: &Ingress, users: Lookup<'_>, problems: &mut Vec<Problem>) -> Result<Guard, Problem> {
    let is_either = match value(ingress, "satisfy") {
        None | Some("all") => false,
        Some("any") => true,
        Some(other) => return Err(invalid("satisfy", format_args!("{other:?} is neither all nor any"))),
    };
    let (allow, older) =
        (ranges(ingress, "allowlist-source-range")?, ranges(ingress, "whitelist-source-range")?);
    let deny = ranges(ingress, "denylist-source-range")?.unwrap_or_default();
    let has_auth = ["auth-type", "auth-secret"].iter().any(|name| value(ingress, name).is_some());
    let basic = has_auth.then(|| basic(ingress, users, problems)).transpose()?;
    Ok(Guard { allow: allow.or(older), deny, basic, is_either, ..Guard::default() })
}

fn ranges(ingress: &Ingress, name: &str) -> Result<Option<Vec<IpNet>>, Problem> {
    let range = |text: &str| {
        let range = text.parse().or_else(|_| text.parse::<IpAddr>().map(IpNet::from));
        range.map_err(|_| invalid(name, format_args!("{text:?} is not an IP address or CIDR")))
    };
    let list = |text: &str| text.trim_end_matches(',').split(',').map(str::trim).map(range).collect();
    value(ingress, name).map(list).transpose()
}

fn basic(ingress: &Ingress, users: Lookup<'_>, problems: &mut Vec<Problem>) -> Result<Basic, Problem> {
    if value(ingress, "auth-type") != Some("basic") {
        return Err(invalid("auth-type", "only basic is supported"));
    }
    let layout = match value(ingress, "auth-secret-type") {
        None | Some("auth-file") => Layout::File,
        Some("auth-map") => Layout::Map,
        Some(_) => return Err(invalid("auth-secret-type", "must be auth-file or auth-map")),
    };
    let key =
        auth_secret(ingress).ok_or_else(|| invalid("auth-secret", "must name a Secret of this namespace"))?;
    let about = |what: &str| format!("{NGINX}auth-secret: Secret {key} {what}");
    let users = users(&key, layout).ok_or_else(|| Problem::new("SecretNotFound", about("not found")))?;
    if users.is_empty() {
        let what = "has no user with a supported hash (an auth-file is under the key auth)";
        return Err(Problem::new("InvalidSecret", about(what)));
    }
    if users.unusable > 0 {
        let what = format!("has {} entries with an unsupported hash, which are locked out", users.unusable);
        problems.push(Problem::new("InvalidSecret", about(&what)));
    }
    let realm = value(ingress, "auth-realm").unwrap_or_default().replace('\\', "\\\\").replace('"', "\\\"");
    let challenge = HeaderValue::from_bytes(format!("Basic realm=\"{realm}\"").as_bytes());
    Ok(Basic { challenge: challenge.map_err(|error| invalid("auth-realm", error))?, users })
}

/// An entry without hosts is for all of them.
fn tls_hosts(ingress: &Ingress) -> Vec<String> {
    let entries = ingress.spec.iter().flat_map(|spec| spec.tls.iter().flatten());
    let hosts = entries.flat_map(|tls| match tls.hosts.as_deref() {
        None | Some([]) => vec![String::new()],
        Some(hosts) => hosts.iter().map(|host| written(host)).collect(),
    });
    hosts.collect()
}
