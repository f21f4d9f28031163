//! How the parts of a cluster reach its API server.

use http::{HeaderMap, HeaderName, HeaderValue, Request};
use kube::Client;
use kube::client::Body;
use kube_api::User;
use kube_cluster_compose::{Cluster, rbac};

/// Where the API server is.
#[derive(Clone)]
pub(super) enum Server {
    /// In this process.
    Inside(Cluster),
    /// Elsewhere, for a client that may act as anybody.
    Outside(Client),
}

impl Server {
    /// A client of one who may do everything. Its requests wait while an API server elsewhere is replaced.
    pub(super) fn admin(&self) -> Client {
        match self {
            Self::Inside(_) => self.admin_without_retries(),
            Self::Outside(admin) => super::static_pods::retrying(admin.clone()),
        }
    }

    /// A client of one who may do everything, whose requests fail at once, as those of a leader election have to.
    pub(super) fn admin_without_retries(&self) -> Client {
        match self {
            Self::Inside(cluster) => Client::new(cluster.api().as_user(User::admin()), "default"),
            Self::Outside(admin) => admin.clone(),
        }
    }

    /// The clients of the service accounts in `kube-system`, by name.
    pub(super) fn accounts(&self) -> impl Fn(&str) -> Client + Send + Sync + use<> {
        let api = self.clone();
        move |name| {
            let groups = ["system:serviceaccounts", "system:serviceaccounts:kube-system"];
            api.client(&format!("system:serviceaccount:kube-system:{name}"), &groups)
        }
    }

    /// A client that is this user.
    pub(super) fn client(&self, user: &str, groups: &[&str]) -> Client {
        match self {
            Self::Inside(cluster) => {
                cluster.client_of(User::new(user, groups.iter().copied()), program(user))
            }
            Self::Outside(admin) => acting_as(admin.clone(), impersonation(user, groups)),
        }
    }
}

/// The program that acts as this user.
fn program(user: &str) -> &str {
    let role = user.strip_prefix("system:").unwrap_or(user);
    match role.strip_prefix("serviceaccount:kube-system:") {
        Some(own @ (rbac::INGRESS | rbac::POLICIES)) => own,
        Some(own) if [rbac::DNS_ACCOUNT, rbac::METRICS_ACCOUNT].contains(&user) => own,
        Some(_) => "kube-controller-manager",
        None if role.starts_with("node:") => "kubelet",
        None => role,
    }
}

/// The headers by which a request is somebody else's; none if he can't be named, for which nothing is sent.
fn impersonation(user: &str, groups: &[&str]) -> Option<HeaderMap> {
    const USER: HeaderName = HeaderName::from_static("impersonate-user");
    const GROUP: HeaderName = HeaderName::from_static("impersonate-group");
    let mut headers = HeaderMap::new();
    headers.insert(USER, HeaderValue::from_str(user).ok().filter(|value| !value.is_empty())?);
    for group in groups {
        headers.append(GROUP, HeaderValue::from_str(group).ok()?);
    }
    Some(headers)
}

fn acting_as(admin: Client, headers: Option<HeaderMap>) -> Client {
    let send = move |mut request: Request<Body>| {
        let (admin, headers) = (admin.clone(), headers.clone());
        async move {
            let headers = headers.ok_or_else(|| kube::Error::Service("this user can't be named".into()))?;
            request.headers_mut().extend(headers);
            admin.send(request).await
        }
    };
    Client::new(tower::service_fn(send), "default")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_cannot_be_named_is_nobody() {
        let headers = impersonation("system:node:n", &["a", "b"]).expect("headers");
        assert_eq!(headers["impersonate-user"], "system:node:n");
        assert_eq!(headers.get_all("impersonate-group").iter().count(), 2);
        for wrong in [impersonation("", &[]), impersonation("a\nb", &[]), impersonation("a", &["\n"])] {
            assert_eq!(wrong, None);
        }
    }

    #[test]
    fn fields_are_owned_by_the_program_that_writes_them() {
        for (user, expected) in [
            ("system:node:one", "kubelet"),
            ("system:kube-scheduler", "kube-scheduler"),
            ("system:serviceaccount:kube-system:job-controller", "kube-controller-manager"),
            ("system:serviceaccount:kube-system:ingress", "ingress"),
            (rbac::DNS_ACCOUNT, "coredns"),
        ] {
            assert_eq!(program(user), expected);
        }
    }
}
