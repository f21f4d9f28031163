use super::*;

const IN: &str = "-i kube+ -m comment --comment kube-pods -j ACCEPT";
const OUT: &str = "-o kube+ -m comment --comment kube-pods -j ACCEPT";

#[track_caller]
fn check(listing: &[&str], action: FirewallAction, expected: &[&str]) {
    let expand = |line: &&str| line.replace("<in>", IN).replace("<out>", OUT);
    let listing = listing.iter().map(expand).collect::<Vec<_>>().join("\n");
    assert_eq!(
        IptablesFilterTable::parse(&listing).changes("kube", &[], action),
        expected.iter().map(expand).collect::<Vec<_>>()
    );
}

#[test]
fn chain_without_default_drop_gets_no_rules() {
    check(
        &["-P INPUT ACCEPT", "-A INPUT -s 192.0.2.7/32 -j DROP", "-P FORWARD ACCEPT"],
        FirewallAction::Open,
        &[],
    );
    check(&["-P INPUT ACCEPT", "-A INPUT <in>"], FirewallAction::Open, &["-D INPUT <in>"]);
}

#[test]
fn pod_rules_are_inserted_after_admin_rules() {
    let docker = ["-P FORWARD DROP", "-A FORWARD -j DOCKER-USER", "-A FORWARD -d 198.51.100.1/32 -j DROP"];
    check(&docker, FirewallAction::Open, &["-I FORWARD 3 <in>", "-I FORWARD 4 <out>"]);
    let ufw = ["-P INPUT DROP", "-A INPUT -j ufw-before-input", "-A INPUT -j ufw-after-input"];
    check(&ufw, FirewallAction::Open, &["-I INPUT 2 <in>"]);
    let rejecting =
        ["-A INPUT -i lo -j ACCEPT", "-A INPUT -m comment --comment \"the rest\" -j REJECT --reject-with x"];
    check(&rejecting, FirewallAction::Open, &["-I INPUT 2 <in>"]);
}

#[test]
fn pod_accept_rule_is_moved_after_admin_rules_idempotently() {
    let before = "-A INPUT -j ufw-before-input";
    let after = "-A INPUT -j ufw-after-input";
    check(
        &["-P INPUT DROP", "-A INPUT <in>", before, after],
        FirewallAction::Open,
        &["-D INPUT <in>", "-I INPUT 2 <in>"],
    );
    check(&["-P INPUT DROP", before, "-A INPUT <in>", after], FirewallAction::Open, &[]);
}

#[test]
fn cleanup_removes_only_pod_network_rules() {
    let listing = ["-P FORWARD DROP", "-A FORWARD -i kube+ -j ACCEPT", "-A FORWARD <in>", "-A FORWARD <out>"];
    check(&listing, FirewallAction::Close, &["-D FORWARD <in>", "-D FORWARD <out>"]);
}

#[test]
fn accept_rule_in_ufw_user_chain_is_recognized() {
    let table = IptablesFilterTable::parse("-A ufw-user-input -i kube+ -j ACCEPT");
    assert!(table.accepts("INPUT -i kube+") && !table.accepts("FORWARD -i kube+"));
}

#[test]
fn node_port_traffic_to_remote_pods_is_forwarded() {
    let pods = ["10.244.0.0/16".parse().unwrap()];
    let rule =
        "-m conntrack --ctstate DNAT --ctreplsrc 10.244.0.0/16 -m comment --comment kube-pods -j ACCEPT";
    assert_eq!(
        IptablesFilterTable::parse("-P FORWARD DROP").changes("kube", &pods, FirewallAction::Open)[2],
        format!("-I FORWARD 3 {rule}")
    );
    let listing = format!("-P FORWARD DROP\n-A FORWARD {IN}\n-A FORWARD {OUT}\n-A FORWARD {rule}");
    assert!(IptablesFilterTable::parse(&listing).changes("kube", &pods, FirewallAction::Open).is_empty());
    assert_eq!(
        IptablesFilterTable::parse(&listing).changes("kube", &[], FirewallAction::Close)[2],
        format!("-D FORWARD {rule}")
    );
}
