//! Static permission tables for the system components.

use kube_api_http::request::RequestInfo;

/// The components that are allowed every request.
const UNRESTRICTED_USERS: [&str; 2] = ["system:kube-controller-manager", "system:kube-scheduler"];

/// The object names that a rule matches, judged by the request URL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ResourceNameScope {
    /// Any object, and whole collections.
    Any,
    /// Any single object addressed by name.
    Named,
    /// Only the object that has the node's name.
    OwnNode,
}

/// A static rule: verbs, API group, `resource` or `resource/subresource`, and name scope.
type StaticAuthzRule = (&'static [&'static str], &'static str, &'static str, ResourceNameScope);

const READ: &[&str] = &["get", "list", "watch"];
const LIST_WATCH: &[&str] = &["list", "watch"];
const CREATE: &[&str] = &["create"];
const UPDATE: &[&str] = &["patch", "update"];

/// The kubelet's permissions.
const KUBELET_RULES: &[StaticAuthzRule] = &[
    (CREATE, "", "nodes", ResourceNameScope::Any),
    (READ, "", "nodes", ResourceNameScope::OwnNode),
    (UPDATE, "", "nodes", ResourceNameScope::OwnNode),
    (UPDATE, "", "nodes/status", ResourceNameScope::OwnNode),
    (CREATE, "coordination.k8s.io", "leases", ResourceNameScope::Any),
    (READ, "coordination.k8s.io", "leases", ResourceNameScope::OwnNode),
    (UPDATE, "coordination.k8s.io", "leases", ResourceNameScope::OwnNode),
    (READ, "", "pods", ResourceNameScope::Any),
    // For mirror pods, and for deleting pods that have terminated.
    (&["create", "delete"], "", "pods", ResourceNameScope::Any),
    (UPDATE, "", "pods/status", ResourceNameScope::Named),
    (&["create", "patch"], "", "events", ResourceNameScope::Any),
    // The objects that pods reference, which the kubelet reads by name.
    (READ, "", "configmaps", ResourceNameScope::Named),
    (READ, "", "secrets", ResourceNameScope::Named),
    (CREATE, "", "serviceaccounts/token", ResourceNameScope::Named),
    (&["get"], "", "persistentvolumeclaims", ResourceNameScope::Named),
    (&["get"], "", "persistentvolumes", ResourceNameScope::Named),
    (LIST_WATCH, "", "services", ResourceNameScope::Any),
    (READ, "node.k8s.io", "runtimeclasses", ResourceNameScope::Any),
    (READ, "certificates.k8s.io", "clustertrustbundles", ResourceNameScope::Any),
    // The upstream kubelet needs the following permissions to start, and to authenticate and authorize its
    // own clients.
    (&["patch"], "", "persistentvolumeclaims/status", ResourceNameScope::Named),
    (&["get"], "storage.k8s.io", "volumeattachments", ResourceNameScope::Named),
    (READ, "storage.k8s.io", "csidrivers", ResourceNameScope::Any),
    (CREATE, "storage.k8s.io", "csinodes", ResourceNameScope::Any),
    (&["get", "patch", "update"], "storage.k8s.io", "csinodes", ResourceNameScope::OwnNode),
    (CREATE, "authentication.k8s.io", "tokenreviews", ResourceNameScope::Any),
    (CREATE, "authorization.k8s.io", "subjectaccessreviews", ResourceNameScope::Any),
];

/// The permissions of kube-proxy. The upstream kube-proxy also reads its Node.
const KUBE_PROXY_RULES: &[StaticAuthzRule] = &[
    (LIST_WATCH, "", "services", ResourceNameScope::Any),
    (LIST_WATCH, "discovery.k8s.io", "endpointslices", ResourceNameScope::Any),
    (LIST_WATCH, "networking.k8s.io", "servicecidrs", ResourceNameScope::Any),
    (READ, "", "nodes", ResourceNameScope::Named),
    (&["create", "patch"], "events.k8s.io", "events", ResourceNameScope::Any),
];

/// The namespace of node leases.
const NODE_LEASE_NAMESPACE: &str = "kube-node-lease";

/// Whether the user is a system component whose static rules allow the request.
pub(super) fn allow(user: &str, groups: &[String], info: &RequestInfo) -> bool {
    if UNRESTRICTED_USERS.contains(&user) {
        return true;
    }
    let is_node = groups.iter().any(|group| group == "system:nodes");
    match user.strip_prefix("system:node:") {
        Some(node) if is_node && !node.is_empty() => permits(KUBELET_RULES, info, node),
        _ => user == "system:kube-proxy" && permits(KUBE_PROXY_RULES, info, ""),
    }
}

fn permits(rules: &[StaticAuthzRule], info: &RequestInfo, node: &str) -> bool {
    let matches_rule = |(verbs, group, resource, scope): &StaticAuthzRule| {
        let (resource, subresource) = resource.split_once('/').unwrap_or((resource, ""));
        verbs.contains(&info.verb.as_str())
            && (*group, resource, subresource)
                == (info.group.as_str(), info.resource.as_str(), info.subresource.as_str())
            && match scope {
                ResourceNameScope::Any => true,
                ResourceNameScope::Named => !info.name.is_empty(),
                ResourceNameScope::OwnNode => info.name == node,
            }
    };
    let is_foreign_lease = info.resource == "leases" && info.namespace != NODE_LEASE_NAMESPACE;
    info.is_resource && !is_foreign_lease && rules.iter().any(matches_rule)
}

#[cfg(test)]
mod tests {
    use http::Method;

    use super::super::{Attributes, Authorizer, Decision, SystemAuthorizer};
    use super::*;
    use kube_api_http::user::User;

    async fn check(name: &str, groups: &[&str], cases: &[(&str, &str, bool)]) {
        for (method, target, allowed) in cases {
            let (path, query) = target.split_once('?').unwrap_or((target, ""));
            let method = Method::from_bytes(method.as_bytes()).unwrap();
            let mut info = RequestInfo::parse(&method, path, query).unwrap();
            // Take the object name from a `metadata.name` field selector, as the server does.
            if let Some((_, name)) = query.split_once("metadata.name=") {
                info.name = name.to_owned();
            }
            let attributes = Attributes { user: User::new(name, groups.iter().copied()), info };
            let decision = SystemAuthorizer.authorize(&attributes).await;
            assert_eq!(decision == Decision::Allow, *allowed, "{name} {groups:?} {method} {target}");
        }
    }

    #[tokio::test]
    async fn system_authorizer_allows_only_kubelet_requests_for_nodes() {
        let core = "/api/v1";
        let pod = "/api/v1/namespaces/a/pods/p";
        let lease = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
        let cases = [
            ("POST", "/nodes", true),
            ("GET", "/nodes/n", true),
            ("GET", "/nodes?watch=1&fieldSelector=metadata.name=n", true),
            ("GET", "/nodes", false),
            ("PATCH", "/nodes/n", true),
            ("PATCH", "/nodes/n/status", true),
            ("PATCH", "/nodes/other", false),
            ("PATCH", "/nodes/other/status", false),
            ("DELETE", "/nodes/n", false),
            ("GET", "/pods?fieldSelector=spec.nodeName=n", true),
            ("POST", "/namespaces/a/pods", true),
            ("DELETE", "/namespaces/a/pods", false),
            ("POST", "/namespaces/a/pods/p/binding", false),
            ("POST", "/namespaces/a/pods/p/exec", false),
            ("GET", "/namespaces/a/secrets/s", true),
            ("GET", "/namespaces/a/secrets?watch=1&fieldSelector=metadata.name=s", true),
            ("GET", "/namespaces/a/secrets", false),
            ("GET", "/secrets", false),
            ("PUT", "/namespaces/a/secrets/s", false),
            ("GET", "/namespaces/a/configmaps", false),
            ("GET", "/namespaces/a/configmaps/c", true),
            ("POST", "/namespaces/a/serviceaccounts/s/token", true),
            ("POST", "/namespaces/a/serviceaccounts", false),
            ("GET", "/services?watch=1", true),
            ("POST", "/namespaces/a/services", false),
            ("GET", "/namespaces/a/persistentvolumeclaims/c", true),
            ("GET", "/persistentvolumes/v", true),
            ("POST", "/namespaces/a/events", true),
            ("PATCH", "/namespaces/a/events/e", true),
            ("POST", "/namespaces", false),
        ];
        let cases: Vec<_> =
            cases.iter().map(|(m, path, allowed)| (*m, format!("{core}{path}"), *allowed)).collect();
        let cases: Vec<_> = cases.iter().map(|(m, path, allowed)| (*m, path.as_str(), *allowed)).collect();
        check("system:node:n", &["system:nodes"], &cases).await;
        let own = format!("{lease}/n");
        let other = format!("{lease}/other");
        let cases = [
            ("PATCH", &*format!("{pod}/status"), true),
            ("PATCH", pod, false),
            ("DELETE", pod, true),
            ("POST", lease, true),
            ("PATCH", &own, true),
            ("PATCH", &other, false),
            ("DELETE", &own, false),
            ("PATCH", "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/n", false),
            ("POST", "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases", false),
            ("GET", "/apis/apps/v1/deployments", false),
            ("GET", "/metrics", false),
            ("GET", "/version", true),
            ("GET", "/apis", true),
            ("POST", "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", true),
        ];
        check("system:node:n", &["system:nodes"], &cases).await;
    }

    #[tokio::test]
    async fn system_authorizer_allows_upstream_kubelet_startup_requests() {
        let cases = [
            ("GET", "/apis/storage.k8s.io/v1/csidrivers", true),
            ("POST", "/apis/storage.k8s.io/v1/csinodes", true),
            ("GET", "/apis/storage.k8s.io/v1/csinodes/n", true),
            ("PATCH", "/apis/storage.k8s.io/v1/csinodes/other", false),
            ("POST", "/apis/authentication.k8s.io/v1/tokenreviews", true),
            ("POST", "/apis/authorization.k8s.io/v1/subjectaccessreviews", true),
        ];
        check("system:node:n", &["system:nodes"], &cases).await;
    }

    #[tokio::test]
    async fn system_authorizer_rejects_partially_matching_component_identities() {
        let pods = ("GET", "/api/v1/pods", false);
        for (name, groups) in [
            ("system:node:n", &[][..]),
            ("system:node:", &["system:nodes"]),
            ("n", &["system:nodes"]),
            ("system:kube-scheduler-2", &[]),
            ("system:serviceaccount:kube-system:deployment-controller", &["system:serviceaccounts"]),
            ("system:serviceaccount:kube-system:any-controller", &["system:serviceaccounts"]),
            ("system:apiserver", &[]),
            ("system:anonymous", &[]),
        ] {
            check(name, groups, &[pods]).await;
        }
    }

    #[tokio::test]
    async fn system_authorizer_allows_control_plane_and_kube_proxy() {
        let secrets = ("GET", "/api/v1/secrets", true);
        let metrics = ("GET", "/metrics", true);
        for name in ["system:kube-controller-manager", "system:kube-scheduler"] {
            check(name, &[], &[secrets, metrics]).await;
        }
        check("anybody", &["system:masters"], &[secrets, metrics]).await;
        let cases = [
            ("GET", "/api/v1/services", true),
            ("GET", "/apis/discovery.k8s.io/v1/endpointslices?watch=1", true),
            ("GET", "/api/v1/nodes?watch=1&fieldSelector=metadata.name=n", true),
            ("PATCH", "/api/v1/nodes/n", false),
            ("POST", "/api/v1/namespaces/a/services", false),
            ("GET", "/api/v1/secrets", false),
        ];
        check("system:kube-proxy", &[], &cases).await;
    }
}
