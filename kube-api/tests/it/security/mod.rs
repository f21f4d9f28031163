//! Security regression tests, each based on a published Kubernetes vulnerability or audit finding. Their
//! names carry a case number, and they live next to the code that they test. This table lists the API
//! server's cases. Those for containers, volumes and files are in kube-node and the examples:
//!
//! | case | what must fail closed | location of the `security_NN_…` tests |
//! |---|---|---|
//! | 1 | exec, attach and port-forward with only the `get` verb | `authorization::verbs` |
//! | 2 | exec, attach and port-forward through `nodes/proxy` | `node_proxy` here; kube-node's `it::server::refusals` checks that the kubelet serves only the API server |
//! | 3 | a request smuggled after a failed upgrade | `node::tests`; kube-node, `it::server::refusals` |
//! | 4 | redirects from kubelets, aggregated API servers and webhooks | `node::tests`, `it::remote_aggregated`, `it::webhooks` |
//! | 5 | unknown upgrade protocols, and bearer tokens forwarded to backends | `node::upgrade`, `server::aggregated`; the server uses no cookies |
//! | 6 | front proxy headers from untrusted clients | `it::front_proxy`, `auth::front_proxy`, `it::remote_aggregated` |
//! | 7, 8 | impersonation; RBAC privilege escalation | `authorization::escalation` |
//! | 9, 10, 11, 22 | URLs, names and continue tokens that reach other objects | `traversal` here |
//! | 12, 13 | authorization of watches and subresources | `authorization::verbs` |
//! | 14, 15 | forged, revoked and leaked tokens | `credentials::accounts`, `credentials::logs`, `auth::bearer`, `it::audit` |
//! | 16 | gaps in the audit log | `it::audit` |
//! | 17, 18, 21 | oversized bodies, amplifying patches and out-of-range numbers | `bodies` here |
//! | 19 | client-controlled metric labels | `metrics` |
//! | 20 | HTTP/2 floods | `floods` here, and `serve::tests::limits` |
//! | 23, 26, 27 | pod access to Secrets, endpoint addresses, `externalIPs` | `objects` here |
//! | 24 | admission webhooks that miss a change or do not respond | `it::webhooks` |
//! | 25 | Pod Security Standards violations | `admission::pod_security::tests` |
//! | 28 | pods that outlive their NetworkPolicies during namespace deletion | kube-ctrl, `namespace::tests` |
//! | 29, 30, 31 | kubelet access beyond its own node | `authorization::nodes`, `admission::node_restriction::tests` |
//! | 32 | self-approval of node certificates | `credentials::bootstrap_and_static`; kube-ctrl, `certificates::tests` |
//! | 37 | SSRF: outbound requests to loopback, link-local or cloud metadata addresses | `node::reach`, `outbound::address` |

mod bodies;
mod floods;
mod node_proxy;
mod objects;
mod traversal;
