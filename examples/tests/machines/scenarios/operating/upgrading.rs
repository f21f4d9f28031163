//! Follows the release notes in `upgrading.md`. Other parts run its upgrades and rollbacks.

use super::fixtures::ENABLE_UFW;
use crate::guide::Guide;
use crate::host::server_lan;
use crate::node::Node;

const CLOSE_PORTS: &str = "Close the ports that `doctor` opened";

const CREATE_INGRESSES: &str = "kubectl create ingress plain --rule 'plain.test/=web:80'
kubectl create ingress limited --rule 'limited.test/=web:80' --annotation nginx.ingress.kubernetes.io/limit-rps=5";

const CREATE_POLICIES: &str = "for type in Ingress Egress; do kubectl create -f - <<YAML
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: deny-${type,}}
spec: {podSelector: {}, policyTypes: [$type]}
YAML
done";

/// Old rules without those of WireGuard, and one that the new `doctor` prints.
const OPEN_PORTS: &str = "for port in {2379,2380,6443,10250}/tcp 8472/udp; do ufw allow $port; done
ufw allow from 192.0.2.0/24 to any port 6443 proto tcp";

#[test]
#[ignore = "takes minutes: .ci/long operating"]
fn affected_objects_are_listed_and_old_ports_closed() {
    let Some(network) = server_lan(&["jq", "ufw"]) else { return };
    let guide = Guide::open("operating/upgrading.md");
    let one = Node::with_cluster(&network);

    one.run(CREATE_INGRESSES);
    assert_eq!(one.run(guide.commands("Before you upgrade to 0.1.3", 1)), "default/limited\n");

    one.run(CREATE_POLICIES);
    assert_eq!(one.run(guide.commands("Format 3", 1)), "default/deny-egress [\"Egress\"]\n");

    one.run(ENABLE_UFW);
    one.run(OPEN_PORTS);
    one.run(guide.commands(CLOSE_PORTS, 1));
    let rules = one.run("ufw show added | grep ^ufw");
    assert_eq!(rules, "ufw allow from 192.0.2.0/24 to any port 6443 proto tcp\n");

    guide.skip(CLOSE_PORTS, 2, "firewalld is not installed, because its package starts it on the host");
    guide.skip("Upgrade by hand", 1, "the part `operations` runs it");
    guide.skip("Upgrade", 2, "the part `rollback` runs it");
    for heading in ["Upgrade", "Rolling back", "Rolling back with a restore", "Raise the emulated version"] {
        guide.skip(heading, 1, "the part `rollback` runs it");
    }
}
