//! The addresses of the components' metrics.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use kube_cluster_programs::role_arguments as role;

use crate::config::ComponentOptions;

pub(crate) const CONTROLLER_MANAGER_PORT: u16 = 10257;
const PROXY_PORT: u16 = 10249;
const DNS_PORT: u16 = 9153;
const ETCD_PORT: u16 = 2381;

/// Each component's metrics address: its own argument, or else `--metrics-bind-address`, or else loopback.
#[derive(Clone, Copy)]
pub(crate) struct MetricsSpec {
    pub(crate) controller_manager: IpAddr,
    pub(crate) scheduler: IpAddr,
    pub(crate) proxy: SocketAddr,
    /// `None` by default, like `etcd`, because a CoreDNS or etcd on the host may need the port.
    pub(crate) dns: Option<SocketAddr>,
    pub(crate) etcd: Option<SocketAddr>,
}

impl MetricsSpec {
    pub(crate) fn new(options: &ComponentOptions) -> Self {
        let shared = options.metrics_bind_address;
        let address = |arguments: &[String], flag: &str, port| {
            let own = arguments.iter().rfind(|argument| role::name(argument) == flag);
            let own = own.and_then(|argument| role::socket_address(argument.split_once('=')?.1, port).ok());
            own.unwrap_or(SocketAddr::new(shared.unwrap_or(Ipv4Addr::LOCALHOST.into()), port))
        };

        Self {
            controller_manager: address(&options.kube_controller_manager_arg, "bind-address", 0).ip(),
            scheduler: address(&options.kube_scheduler_arg, "bind-address", 0).ip(),
            proxy: address(&options.kube_proxy_arg, "metrics-bind-address", PROXY_PORT),
            dns: shared.map(|ip| SocketAddr::new(ip, DNS_PORT)),
            etcd: shared.map(|ip| SocketAddr::new(ip, ETCD_PORT)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn component_argument_overrides_metrics_bind_address() {
        let default = MetricsSpec::new(&ComponentOptions::default());
        assert!(default.scheduler.is_loopback() && default.proxy.ip().is_loopback() && default.dns.is_none());

        let spec = MetricsSpec::new(&ComponentOptions {
            metrics_bind_address: Some(Ipv4Addr::UNSPECIFIED.into()),
            kube_scheduler_arg: vec!["--bind-address=::1".into()],
            kube_proxy_arg: vec!["--metrics-bind-address=192.0.2.1".into()],
            ..ComponentOptions::default()
        });
        assert!(spec.scheduler.is_loopback() && spec.controller_manager.is_unspecified());
        assert_eq!(spec.proxy.to_string(), "192.0.2.1:10249");
    }
}
