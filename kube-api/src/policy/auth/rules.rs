//! What the cluster's own parts may do, as tables.

use kube_api_storage::request::RequestInfo;

/// The parts that may do everything.
const ALL_POWERFUL: [&str; 2] = ["system:kube-controller-manager", "system:kube-scheduler"];

/// Which objects a rule is about, as far as the address tells.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Which {
    /// Any, and whole collections.
    Any,
    /// One of a given name.
    Named,
    /// The one that is called as the node.
    Own,
}

/// Verbs, API group, resource or `resource/part`, and which.
type Rule = (&'static [&'static str], &'static str, &'static str, Which);

const READ: &[&str] = &["get", "list", "watch"];
const FOLLOW: &[&str] = &["list", "watch"];
const CREATE: &[&str] = &["create"];
const CHANGE: &[&str] = &["patch", "update"];

/// What the agent of a node asks for.
const NODE: &[Rule] = &[
    (CREATE, "", "nodes", Which::Any),
    (READ, "", "nodes", Which::Own),
    (CHANGE, "", "nodes", Which::Own),
    (CHANGE, "", "nodes/status", Which::Own),
    (CREATE, "coordination.k8s.io", "leases", Which::Any),
    (READ, "coordination.k8s.io", "leases", Which::Own),
    (CHANGE, "coordination.k8s.io", "leases", Which::Own),
    (READ, "", "pods", Which::Any),
    // Mirrors of static pods, and pods of which nothing runs any more.
    (&["create", "delete"], "", "pods", Which::Any),
    (CHANGE, "", "pods/status", Which::Named),
    (&["create", "patch"], "", "events", Which::Any),
    // What pods refer to.
    (READ, "", "configmaps", Which::Named),
    (READ, "", "secrets", Which::Named),
    (CREATE, "", "serviceaccounts/token", Which::Named),
    (&["get"], "", "persistentvolumeclaims", Which::Named),
    (&["get"], "", "persistentvolumes", Which::Named),
    (FOLLOW, "", "services", Which::Any),
    (READ, "node.k8s.io", "runtimeclasses", Which::Any),
    (READ, "certificates.k8s.io", "clustertrustbundles", Which::Any),
    // What a stock kubelet does not start without, or judges its own callers by.
    (&["patch"], "", "persistentvolumeclaims/status", Which::Named),
    (&["get"], "storage.k8s.io", "volumeattachments", Which::Named),
    (READ, "storage.k8s.io", "csidrivers", Which::Any),
    (CREATE, "storage.k8s.io", "csinodes", Which::Any),
    (&["get", "patch", "update"], "storage.k8s.io", "csinodes", Which::Own),
    (CREATE, "authentication.k8s.io", "tokenreviews", Which::Any),
    (CREATE, "authorization.k8s.io", "subjectaccessreviews", Which::Any),
];

/// What the service proxy asks for; a stock one also wants to know its node.
const PROXY: &[Rule] = &[
    (FOLLOW, "", "services", Which::Any),
    (FOLLOW, "discovery.k8s.io", "endpointslices", Which::Any),
    (FOLLOW, "networking.k8s.io", "servicecidrs", Which::Any),
    (READ, "", "nodes", Which::Named),
    (&["create", "patch"], "events.k8s.io", "events", Which::Any),
];

/// Where the leases of nodes are.
const LEASES: &str = "kube-node-lease";

/// Whether a user, in these groups, is one of the cluster's parts and this is among its tasks.
pub(super) fn allow(user: &str, groups: &[String], info: &RequestInfo) -> bool {
    if ALL_POWERFUL.contains(&user) {
        return true;
    }
    let is_node = groups.iter().any(|group| group == "system:nodes");
    match user.strip_prefix("system:node:") {
        Some(node) if is_node && !node.is_empty() => permits(NODE, info, node),
        _ => user == "system:kube-proxy" && permits(PROXY, info, ""),
    }
}

fn permits(rules: &[Rule], info: &RequestInfo, node: &str) -> bool {
    let fits = |(verbs, group, resource, which): &Rule| {
        let (resource, part) = resource.split_once('/').unwrap_or((resource, ""));
        verbs.contains(&info.verb.as_str())
            && (*group, resource, part)
                == (info.group.as_str(), info.resource.as_str(), info.subresource.as_str())
            && match which {
                Which::Any => true,
                Which::Named => !info.name.is_empty(),
                Which::Own => info.name == node,
            }
    };
    let is_astray = info.resource == "leases" && info.namespace != LEASES;
    info.is_resource && !is_astray && rules.iter().any(fits)
}

#[cfg(test)]
mod tests {
    use http::Method;

    use super::super::{Attributes, Authorizer, Decision, SystemAuthorizer};
    use super::*;
    use kube_api_storage::user::User;

    async fn check(name: &str, groups: &[&str], cases: &[(&str, &str, bool)]) {
        for (method, target, allowed) in cases {
            let (path, query) = target.split_once('?').unwrap_or((target, ""));
            let method = Method::from_bytes(method.as_bytes()).unwrap();
            let mut info = RequestInfo::parse(&method, path, query).unwrap();
            // As the server reads it from a field selector.
            if let Some((_, name)) = query.split_once("metadata.name=") {
                info.name = name.to_owned();
            }
            let attributes = Attributes { user: User::new(name, groups.iter().copied()), info };
            let decision = SystemAuthorizer.authorize(&attributes).await;
            assert_eq!(decision == Decision::Allow, *allowed, "{name} {groups:?} {method} {target}");
        }
    }

    #[tokio::test]
    async fn a_node_may_do_what_its_agent_does() {
        let (core, pod) = ("/api/v1", "/api/v1/namespaces/a/pods/p");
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
        let (own, other) = (format!("{lease}/n"), format!("{lease}/other"));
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
    async fn a_stock_kubelet_starts() {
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
    async fn nobody_is_somebody_by_half_a_name() {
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
    async fn the_other_parts_have_their_tasks() {
        let (secrets, metrics) = (("GET", "/api/v1/secrets", true), ("GET", "/metrics", true));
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
