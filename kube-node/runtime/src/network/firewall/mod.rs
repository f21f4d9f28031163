//! Lets the cluster's traffic through a host firewall that drops by default.
//!
//! | from | is admitted to |
//! |---|---|
//! | pods and nodes | every port of a pod |
//! | pods and nodes | the host's [`cluster_ports`](FirewallConfig::cluster_ports), the ports of its `hostNetwork` pods, and those of EndpointSlices with one of its addresses |
//! | pods | other hosts |
//! | anybody | pods, through a node port, host port, external IP or load balancer |
//!
//! The firewall's own rules decide on everything else, and NetworkPolicies stay in force.
//!
//! A packet must pass every base chain of its hook, so an accept in a separate table cannot override another
//! table's drop. The nftables table `kube-firewall` therefore marks the admitted packets, and the host firewall
//! gets rules that accept the mark. These never change, while the table's sets follow the cluster. Both outlive
//! the process. A host that accepts by default gets neither.
//!
//! | firewall | action |
//! |---|---|
//! | iptables and ip6tables, legacy or nft, as used by Docker and ufw | adds accept rules to chains that can drop, after the administrator's rules and before the final drop |
//! | firewalld | adds the pod interfaces to the `trusted` zone in the runtime configuration. The table drops what neither it nor the zones admit. Only the zones admit other nodes |
//! | any other nftables chain with `policy drop` | none, because its owner would overwrite the change; [`FirewallState::Blocked`] lists the commands to run |
//!
//! A firewall can be reloaded or enabled at any time, so call [`Firewall::open`] every few seconds. It
//! changes nothing if the rules are already in place. Run [`Firewall::watch`] beside it.

mod command;
mod config;
mod declarations;
mod detect;
mod driver;
mod firewalld;
mod iptables;
mod ports;
mod rules;
mod state;
mod table;
mod watcher;

pub use config::FirewallConfig;
pub(super) use detect::has_firewalld;
pub use driver::Firewall;
use driver::FirewallAction;
pub use ports::PortRange;
pub use state::FirewallState;
