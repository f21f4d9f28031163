//! Public crate: the Service proxy (kube-proxy), NetworkPolicy enforcement and cluster DNS for Kubernetes.
//!
//! This crate does not allocate cluster IPs or node ports, create EndpointSlices, or connect pods to each
//! other: that is the job of the API server, the controllers and the pod network. Ingresses and Gateways are
//! in a separate crate, `kube-netproxy-ingress`.
//!
//! # Start here
//! - [`Proxy`] watches a cluster and keeps a dataplane in sync with its Services, as a [`Config`] specifies.
//! - A [`Dataplane`] applies the difference from the previous rules in a single transaction. Use [`Nftables`] or
//!   [`Userspace`], or implement your own.
//! - [`policy::Enforcer`] does for NetworkPolicies what the proxy does for Services, with a
//!   [`policy::PolicyDataplane`] such as [`Nftables`].
//! - [`dns::Dns`] serves cluster DNS.
//! - [`compile()`] turns Services and EndpointSlices into a [`Ruleset`], a plain value, without a cluster:
//!
//! ```
//! use kube_netproxy::{Config, compile};
//!
//! let service = serde_json::from_str(
//!     r#"{"metadata": {"name": "web", "namespace": "default"},
//!         "spec": {"clusterIP": "10.96.0.10", "ports": [{"port": 80}]}}"#,
//! )?;
//! let slice = serde_json::from_str(
//!     r#"{"metadata": {"name": "web-1", "namespace": "default", "labels": {"kubernetes.io/service-name": "web"}},
//!         "addressType": "IPv4", "ports": [{"port": 8080}], "endpoints": [{"addresses": ["10.0.0.7"]}]}"#,
//! )?;
//! let ruleset = compile([&service], [&slice], &Config::default());
//! let (key, frontend) = ruleset.frontends().next().expect("one frontend");
//! assert_eq!((key.port, frontend.target.backends()[0].to_string()), (80, "10.0.0.7:8080".to_owned()));
//! # Ok::<(), serde_json::Error>(())
//! ```
//!
//! # Modules
//! Each module uses only those above it in this table, or beside it.
//!
//! | module | what belongs there |
//! |---|---|
//! | `ruleset` | the compiled rules of Services and NetworkPolicies as plain values, and the journal of changes |
//! | `cidrs` | reading and subtracting lists of CIDRs |
//! | `error`, `config`, `settings` | [`Error`], [`Config`], and [`Settings`], a `KubeProxyConfiguration` |
//! | `limits` | the machine's resources, each namespace's share of them, and Events for objects beyond it |
//! | `compile` | pure compilation of Services and EndpointSlices to rules, one Service at a time |
//! | `dataplane` | the backend traits |
//! | `netlink`, `nftables` | [`Nftables`]: nftables over netlink, and clearing stale conntrack entries |
//! | `userspace` | [`Userspace`]: an unprivileged socket proxy, which does not enforce network policies |
//! | `testing` (feature) | an in-memory dataplane and the conformance suites |
//! | `metrics`, `status`, `health` | [`Metrics`], [`ProxySyncStatus`], and the health check ports for load balancers |
//! | `service_watcher`, `trackers` | the watches of Services, EndpointSlices, the Node and ServiceCIDRs |
//! | `driver` | [`Proxy`], the sync loop |
//! | [`policy`], [`dns`] | NetworkPolicy evaluation and enforcement, and cluster DNS; each is usable on its own |
//! | `announce` (Linux) | virtual IPs that move between the machines of a LAN, by ARP and NDP |

#[cfg(target_os = "linux")]
mod announce;
mod cidrs;
mod compile;
mod config;
mod dataplane;
pub mod dns;
mod driver;
mod error;
mod health;
#[doc(hidden)]
pub mod internal;
mod limits;
mod metrics;
#[cfg(target_os = "linux")]
mod netlink;
#[cfg(target_os = "linux")]
mod nftables;
pub mod policy;
mod ruleset;
mod service_watcher;
mod settings;
mod status;
#[cfg(feature = "testing")]
pub mod testing;
mod trackers;
mod userspace;

pub use compile::compile;
pub use config::Config;
pub use dataplane::{Dataplane, SyncStats};
pub use driver::Proxy;
pub use error::{Error, Result};
pub use metrics::Metrics;
#[cfg(target_os = "linux")]
pub use nftables::Nftables;
pub use ruleset::{
    Backend, Destination, Family, Frontend, FrontendAction, FrontendKey, Masquerade, Protocol, Ruleset,
    SourceRangeFilter, Version,
};
pub use settings::Settings;
pub use status::ProxySyncStatus;
pub use userspace::{Userspace, UserspaceConfig};

// Dependencies whose types appear in the API.
pub use async_trait::async_trait;
pub use {fastrand, futures, ipnet, k8s_openapi, kube, prometheus_client, tokio_util};

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
