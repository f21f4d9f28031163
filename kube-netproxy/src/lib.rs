//! Services, network policies and cluster DNS of a Kubernetes cluster.
//!
//! Services and EndpointSlices are compiled to a [`Ruleset`], a plain value; a [`Dataplane`] makes the
//! difference to the last one real, in one transaction. [`Proxy`] does both for as long as a cluster changes,
//! and [`policy::Enforcer`] the same for network policies.
//!
//! It does not assign cluster IPs or node ports, does not make EndpointSlices, and does not connect pods to
//! each other: those are the work of the API server, of controllers and of the pod network. Ingresses and
//! Gateways have a crate of their own, `kube-netproxy-ingress`.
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
//! - `ruleset`: what one service address does with its traffic, and the journal of changes.
//! - `compile`: services and slices to rules, pure; [`Compiler`] does it object by object.
//! - `dataplane`: the seam. `nftables`: [`Nftables`], the kernel's packet filter over netlink. `userspace`:
//!   [`Userspace`], sockets for processes without privileges, which enforce no network policies. `testing`
//!   (feature): one in memory, and what every dataplane has to pass.
//! - `driver`: [`Proxy`], from a cluster to a dataplane; `health`: [`HealthPorts`]; `metrics`: [`Metrics`].
//! - `settings`: [`Settings`], a `KubeProxyConfiguration`.
//! - [`dns`]: names for services and pods; [`policy`]: who may talk to whom. Each is usable alone.

mod compile;
mod config;
mod dataplane;
pub mod dns;
mod driver;
mod error;
mod feed;
mod health;
mod intake;
mod metrics;
mod netlink;
mod nftables;
pub mod policy;
mod ruleset;
mod settings;
#[cfg(feature = "testing")]
pub mod testing;
mod userspace;

pub use compile::{Compiler, HealthCheck, compile, compile_service};
pub use config::Config;
pub use dataplane::{Applied, Dataplane};
pub use driver::{Proxy, Status};
pub use error::{Error, Result};
pub use health::HealthPorts;
pub use metrics::Metrics;
pub use nftables::Nftables;
pub use ruleset::{
    Backend, Change, Changes, Destination, Family, Frontend, FrontendKey, Guarded, Masquerade, Protocol,
    Ruleset, ServiceRules, Target, Version,
};
pub use settings::{LocalTraffic, Mode, NodePorts, Settings, Tracking};
pub use userspace::{Userspace, UserspaceConfig};
