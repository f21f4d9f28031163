//! Lets the ingress proxy report the backends that the NetworkPolicy enforcer closes to it.

use std::net::SocketAddr;

use futures::stream::{self, BoxStream, StreamExt};
use kube_netproxy::Protocol;
use kube_netproxy::internal::ingress_proxy_denial;
use kube_netproxy::policy::Policies;
use kube_netproxy_ingress::internal::PolicyCheck;
use tokio::sync::watch;

/// The policies that an enforcer in this process has seen. They stay empty without one, as under a CNI plugin that
/// enforces policies itself, and would not recognize the proxy by its labels.
#[derive(Debug)]
pub(super) struct EnforcedPolicies(pub(super) watch::Receiver<Policies>);

impl PolicyCheck for EnforcedPolicies {
    fn denial(&self, endpoint: SocketAddr, protocol: &str) -> Option<String> {
        let denial = ingress_proxy_denial(&self.0.borrow(), endpoint, Protocol::parse(Some(protocol))?)?;
        Some(format!(
            "NetworkPolicy {} does not admit the ingress proxy; add this rule to its spec.ingress: {}",
            denial.policy, denial.rule_to_add
        ))
    }

    fn changes(&self) -> BoxStream<'static, ()> {
        let next = |mut policies: watch::Receiver<Policies>| async move {
            policies.changed().await.ok()?;
            Some(((), policies))
        };
        stream::unfold(self.0.clone(), next).boxed()
    }
}
