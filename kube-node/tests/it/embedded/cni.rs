//! Tests of the CNI adapter with the reference CNI plugins.

use std::path::Path;
use std::sync::Arc;

use kube_node::adapter::cni::{CniConfig, CniNetwork};
use kube_node::testing::{NetworkHarness, network_checks};
use serde_json::json;

use super::node::{TestNetns, skip};

const PLUGINS: &str = "/usr/lib/cni";

#[tokio::test]
async fn as_root_cni_reference_plugins_pass_conformance_suite() {
    if skip()
        || !test_support::require(Path::new(PLUGINS).join("ptp").exists(), "needs the reference CNI plugins")
    {
        return;
    }
    for kind in ["ptp", "bridge"] {
        let dir = tempfile::tempdir().unwrap();
        let host = TestNetns::new();
        let pods = [TestNetns::new(), TestNetns::new()];
        crate::cni::install(
            dir.path(),
            kind,
            &format!("exec nsenter --net={} {PLUGINS}/{kind}", host.path.display()),
        );
        // A bridge without its own MAC address takes that of a port, and older plugins fail CHECK when that
        // port is removed.
        let bridge =
            format!("--net={} ip link add cni0 address 02:00:00:00:00:01 type bridge", host.path.display());
        assert!(std::process::Command::new("nsenter").args(bridge.split(' ')).status().unwrap().success());
        let plugin = json!({"type": kind, "capabilities": {"ipRanges": true}, "ipam": {"type": "host-local", "dataDir": dir.path()}});
        let list = json!({"cniVersion": "1.0.0", "name": "net", "plugins": [plugin]});
        std::fs::write(dir.path().join("10.conflist"), list.to_string()).unwrap();
        let mut config = CniConfig::new(dir.path());
        config.conf_dir = dir.path().into();
        config.bin_dirs = vec![dir.path().into(), PLUGINS.into()];
        let network = Arc::new(CniNetwork::new(config).unwrap());
        network_checks().run(&NetworkHarness::new(network, pods.each_ref().map(|pod| &pod.path))).await;
        let mut files =
            std::fs::read_dir(dir.path().join("net")).unwrap().map(|file| file.unwrap().file_name());
        assert!(!files.any(|name| name.to_string_lossy().starts_with("10.")), "{kind} leaked an address");
    }
}
