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
        let default_ip = shared.unwrap_or(Ipv4Addr::LOCALHOST.into());
        let proxy = address_argument(&options.kube_proxy_arg, "metrics-bind-address", PROXY_PORT);

        Self {
            controller_manager: bind_address(&options.kube_controller_manager_arg).unwrap_or(default_ip),
            scheduler: bind_address(&options.kube_scheduler_arg).unwrap_or(default_ip),
            proxy: proxy.unwrap_or(SocketAddr::new(default_ip, PROXY_PORT)),
            dns: shared.map(|ip| SocketAddr::new(ip, DNS_PORT)),
            etcd: shared.map(|ip| SocketAddr::new(ip, ETCD_PORT)),
        }
    }
}

fn bind_address(arguments: &[String]) -> Option<IpAddr> {
    address_argument(arguments, "bind-address", 0).map(|address| address.ip())
}

/// Returns the value of the last `--FLAG=IP[:PORT]` among `arguments`, if it is valid.
fn address_argument(arguments: &[String], flag: &str, default_port: u16) -> Option<SocketAddr> {
    let argument = arguments.iter().rfind(|argument| role::name(argument) == flag)?;
    let (_, value) = argument.split_once('=')?;
    role::socket_address(value, default_port).ok()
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
