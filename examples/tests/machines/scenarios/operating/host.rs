//! Follows `host.md` on a machine that has the binary.

use super::fixtures::ENABLE_UFW;
use crate::guide::Guide;
use crate::host::server_lan;
use crate::node::{FOREGROUND, Node};
use crate::shell::assert_contains;

#[test]
#[ignore = "takes minutes: .ci/long operating"]
fn host_is_checked_opened_and_runs_cluster() {
    let Some(network) = server_lan(&["ufw", "curl", "journalctl"]) else { return };
    let guide = Guide::open("operating/host.md");
    let one = Node::boot(&network, "one");

    one.assert_prints(guide.commands("Requirements", 1), &["a test container has run"]);
    lower_thresholds(&guide, &one);

    // These machines have no journal. The part `guest-package` reads one.
    one.run(guide.commands("Running from systemd", 1));
    one.assert_prints("systemctl is-active cluster; kubectl get node one", &["active", " Ready "]);

    open_ports(&guide, &one);
    let request = "curl -ksS --noproxy '*' --max-time 10 https://192.0.2.10:6443/readyz";
    assert_eq!(network.run(request).unwrap(), "ok");

    guide.skip("Installing the binary", 1, "a long build, which the part `release` makes");
    guide.skip("Building packages", 1, "a long build, which the part `packages` makes");
    guide.skip("Installing the package", 1, "it needs that build, which the part `guest-package` installs");
    guide.skip("A faster build", 1, "it takes an hour");
}

fn lower_thresholds(guide: &Guide, one: &Node) {
    one.start(guide.commands("Disk and memory", 1));
    one.await_ready("one");

    let settings = [r#""nodefs.available":"1024Mi""#, r#""imageGCHighThresholdPercent":100"#];
    one.assert_prints("kubectl get --raw /api/v1/nodes/one/proxy/configz", &settings);
    one.interrupt(FOREGROUND);
}

fn open_ports(guide: &Guide, one: &Node) {
    one.run(ENABLE_UFW);
    // The running cluster has yet to add its rules for pods.
    one.await_output("cluster doctor", "ufw allow");

    let report = one.run(guide.commands("Opening the ports", 1));

    for command in report.lines().filter_map(|line| line.find("ufw allow").map(|start| &line[start..])) {
        one.run(command);
    }

    let rules = one.run("ufw show added");
    assert_contains(&rules, &["192.0.2.0/24 to any port 6443", "192.0.2.11 to any port 2379"]);
    assert!(!rules.contains("192.0.2.0/24 to any port 2379"), "{rules}");
}
