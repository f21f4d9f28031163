//! Security regression tests, each based on a published Kubernetes vulnerability or audit finding. Their
//! names start with `security_`, and they live next to the code that they test. This table lists the API
//! server's cases. Those for containers, volumes and files are in kube-node and the examples:
//!
//! | what must fail closed | location of the tests |
//! |---|---|
//! | exec, attach and port-forward with only the `get` verb | `authorization::verbs` |
//! | exec, attach and port-forward through `nodes/proxy` | `node_proxy` here; kube-node's `it::server::rejections` checks that the kubelet serves only the API server |
//! | a request smuggled after a failed upgrade | `node::tests`; kube-node, `it::server::rejections` |
//! | redirects from kubelets, aggregated API servers and webhooks | `node::tests`, `it::remote_aggregated`, `it::webhooks` |
//! | unknown upgrade protocols, and bearer tokens forwarded to backends | `node::upgrade`, `server::aggregated`; the server uses no cookies |
//! | front proxy headers from untrusted clients | `it::front_proxy`, `auth::front_proxy`, `it::remote_aggregated` |
//! | impersonation; RBAC privilege escalation | `authorization::escalation` |
//! | URLs, names and continue tokens that reach other objects | `traversal` here |
//! | authorization of watches and subresources | `authorization::verbs` |
//! | forged, revoked and leaked tokens | `credentials::accounts`, `credentials::logs`, `auth::bearer`, `it::audit` |
//! | gaps in the audit log | `it::audit` |
//! | oversized bodies, amplifying patches and out-of-range numbers | `bodies` here |
//! | client-controlled metric labels | `metrics` |
//! | HTTP/2 floods | `floods` here, and `serve::tests::limits` |
//! | pod access to Secrets, endpoint addresses, `externalIPs` | `objects` here |
//! | admission webhooks that miss a change or do not respond | `it::webhooks` |
//! | Pod Security Standards violations | `admission::pod_security::tests` |
//! | pods that outlive their NetworkPolicies during namespace deletion | kube-ctrl, `namespace::tests` |
//! | kubelet access beyond its own node | `authorization::nodes`, `admission::node_restriction::tests` |
//! | self-approval of node certificates | `credentials::bootstrap_and_static`; kube-ctrl, `certificates::tests` |
//! | SSRF: outbound requests to loopback, link-local or cloud metadata addresses | `node::address_filter`, `outbound::address` |

mod bodies;
mod floods;
mod node_proxy;
mod objects;
mod traversal;
