//! Items that only the other crates of `kube-cluster` use. They are not API.

pub use crate::compile::Compiler;
pub use crate::policy::ingress_proxy::{IngressProxyDenial, ingress_proxy_denial};

/// Virtual IPs that move between the machines of a LAN.
#[cfg(target_os = "linux")]
pub mod announce {
    pub use crate::announce::{ForeignHost, probe, run};
}

/// Changing upstreams, a cluster's own clients, and the handover of a DNS server's sockets to another process.
pub mod dns {
    pub use crate::dns::driver::{with_cluster_clients, with_deferred_start, with_snapshots, with_upstreams};
    pub use crate::dns::snapshot::serve_snapshot;
    pub use crate::dns::upstreams::Upstreams;
}
