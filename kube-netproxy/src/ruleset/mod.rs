//! The compiled rules of Services and NetworkPolicies, which dataplanes apply.

mod changes;
mod flow;
mod frontend;
mod ingress_proxy_rules;
mod policy_rules;
mod set;
mod source_ranges;

pub(crate) use changes::Change;
pub use changes::Version;
pub use flow::Flow;
pub use frontend::{
    Backend, Destination, Family, Frontend, FrontendAction, FrontendKey, Masquerade, Protocol,
};
pub use ingress_proxy_rules::IngressProxyRules;
pub use policy_rules::{AllowRule, Peers, PolicyRules, PortRange};
pub use set::Ruleset;
pub(crate) use set::ServiceRules;
pub use source_ranges::SourceRangeFilter;
