use super::*;

const TYPE_META: &str = "apiVersion: kubeproxy.config.k8s.io/v1alpha1\nkind: KubeProxyConfiguration\n";

fn parse_config(fields: &str) -> Result<Settings> {
    Settings::from_yaml(&format!("{TYPE_META}{fields}"))
}

/// Parses a `KubeProxyConfiguration` as `kubeadm` writes it.
#[test]
fn proxy_config_defaults_null_empty_and_zero_fields() {
    let settings = parse_config(
        "bindAddress: 0.0.0.0\nbindAddressHardFail: false\nclientConnection:\n  acceptContentTypes: ''\n  burst: 0\n  \
         kubeconfig: /var/lib/kube-proxy/kubeconfig.conf\n  qps: 0\nclusterCIDR: 10.244.0.0/16,fd00::/56\nconfigSyncPeriod: 0s\n\
         conntrack:\n  maxPerCore: null\n  tcpCloseWaitTimeout: null\ndetectLocalMode: ''\nhealthzBindAddress: ''\niptables:\n  \
         localhostNodePorts: null\n  masqueradeAll: false\n  masqueradeBit: null\n  minSyncPeriod: 0s\n  syncPeriod: 0s\n\
         metricsBindAddress: ''\nmode: ''\nnodePortAddresses: null\noomScoreAdj: null\nwinkernel:\n  enableDSR: false\n",
    )
    .unwrap();
    let ranges = vec!["10.244.0.0/16".parse().unwrap(), "fd00::/56".parse().unwrap()];
    assert_eq!(settings.proxy, Config { cluster_cidrs: ranges, ..Config::default() });
    assert_eq!(settings.kubeconfig, Some("/var/lib/kube-proxy/kubeconfig.conf".into()));
    let addresses = (settings.healthz_address.to_string(), settings.metrics_address.to_string());
    assert_eq!(addresses, ("0.0.0.0:10256".into(), "127.0.0.1:10249".into()));
    assert_eq!((settings.mode, settings.node_ip), (Mode::Nftables, None));
    assert_eq!(settings.sync_period, Duration::from_secs(30));
    let written = settings.to_yaml().unwrap();
    assert_eq!(Settings::from_yaml(&written).unwrap().to_yaml().unwrap(), written);
}

#[test]
fn proxy_config_reads_section_of_selected_mode() {
    let settings = parse_config(
        "mode: nftables\nbindAddress: 'fd00::7'\nhealthzBindAddress: '::'\nmetricsBindAddress: 10.0.0.1\nnodePortAddresses: [primary]\n\
         nftables: {masqueradeBit: 3, minSyncPeriod: 1m30s}\niptables: {masqueradeAll: true}\n",
    )
    .unwrap();
    assert_eq!((settings.proxy.masquerade_bit, settings.proxy.masquerade_all), (3, false));
    assert_eq!(settings.proxy.min_sync_period, Duration::from_secs(90));
    assert_eq!((settings.node_ports, settings.node_ip), (NodePorts::Primary, "fd00::7".parse().ok()));
    assert_eq!(settings.healthz_address, "[::]:10256".parse().unwrap());
    assert_eq!(settings.metrics_address, "10.0.0.1:10249".parse().unwrap());
}

#[test]
fn detect_local_mode_supports_interface_name_and_prefix() {
    let prefixed = parse_config("detectLocalMode: InterfaceNamePrefix\ndetectLocal: {interfaceNamePrefix: veth}\nclusterCIDR: 10.0.0.0/8").unwrap();
    assert_eq!(prefixed.local_traffic, LocalTraffic::Interfaces);
    assert_eq!(
        (prefixed.proxy.cluster_interfaces, prefixed.proxy.cluster_cidrs),
        (vec!["veth*".into()], vec![])
    );
    let bridged =
        parse_config("detectLocalMode: BridgeInterface\ndetectLocal: {bridgeInterface: cbr0}").unwrap();
    assert_eq!(bridged.proxy.cluster_interfaces, ["cbr0"]);
    let nameless = parse_config("detectLocalMode: BridgeInterface").unwrap_err().to_string();
    assert!(nameless.ends_with("InterfaceName: Invalid value: \"\": must not be empty"), "{nameless}");
    assert!(parse_config("detectLocalMode: x").unwrap_err().to_string().contains("Unsupported value: \"x\""));
}

#[test]
fn proxy_config_validation_errors_match_upstream() {
    let reason = |fields: &str| parse_config(fields).unwrap_err().to_string();
    let bit = "KubeProxyConfiguration.MasqueradeBit: Invalid value: \"32\": must be within the range [0, 31]";
    assert_eq!(reason("iptables: {masqueradeBit: 32}"), bit);
    let both = reason("nodePortAddresses: [primary, 10.0.0.0/8]\nhealthzBindAddress: nowhere\n");
    assert!(
        both.starts_with('[') && both.contains("must be a valid CIDR") && both.contains("must be IP:port")
    );
    assert!(reason("mode: fast").contains("ProxyMode"));
    assert_eq!(Settings::from_yaml("a: b").unwrap_err().to_string(), "Object 'Kind' is missing");
}

#[test]
fn proxy_config_takes_addresses_and_pod_cidrs_from_the_node() {
    let settings = parse_config("nodePortAddresses: [primary]\ndetectLocalMode: NodeCIDR").unwrap();
    let addresses =
        ["192.0.2.1", "192.0.2.2"].map(|ip| serde_json::json!({"type": "InternalIP", "address": ip}));
    let node = serde_json::json!({"metadata": {"name": "n"}, "spec": {"podCIDRs": ["10.244.1.0/24"]},
        "status": {"addresses": addresses}});

    let config = settings.config_for(&serde_json::from_value(node).unwrap());
    assert!(settings.needs_node());
    assert_eq!(config.node_name, "n");
    assert_eq!(config.node_port_addresses, ["192.0.2.1/32".parse::<IpNet>().unwrap()]);
    assert_eq!(config.cluster_cidrs, ["10.244.1.0/24".parse::<IpNet>().unwrap()]);
}
