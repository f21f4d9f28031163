use super::*;

const IN: &str = "-i kube+ -m mark --mark 0x1000/0x1000 -m comment --comment kube-pods -j ACCEPT";
const OTHER: &str = "! -i kube+ -m mark --mark 0x1000/0x1000 -m comment --comment kube-pods -j ACCEPT";

#[track_caller]
fn check(listing: &[&str], action: FirewallAction, expected: &[&str]) {
    let expand = |line: &&str| line.replace("<in>", IN).replace("<other>", OTHER);
    let listing = listing.iter().map(expand).collect::<Vec<_>>().join("\n");
    assert_eq!(
        IptablesFilterTable::parse(&listing).changes(&FirewallConfig::new("kube"), action),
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
    check(&docker, FirewallAction::Open, &["-I FORWARD 3 <in>", "-I FORWARD 4 <other>"]);
    let ufw = ["-P INPUT DROP", "-A INPUT -j ufw-before-input", "-A INPUT -j ufw-after-input"];
    check(&ufw, FirewallAction::Open, &["-I INPUT 2 <in>", "-I INPUT 3 <other>"]);
    let rejecting =
        ["-A INPUT -i lo -j ACCEPT", "-A INPUT -m comment --comment \"the rest\" -j REJECT --reject-with x"];
    check(&rejecting, FirewallAction::Open, &["-I INPUT 2 <in>", "-I INPUT 3 <other>"]);
}

#[test]
fn pod_accept_rule_is_moved_after_admin_rules_idempotently() {
    let before = "-A INPUT -j ufw-before-input";
    let after = "-A INPUT -j ufw-after-input";
    check(
        &["-P INPUT DROP", "-A INPUT <in>", before, after],
        FirewallAction::Open,
        &["-D INPUT <in>", "-I INPUT 2 <in>", "-I INPUT 3 <other>"],
    );
    check(&["-P INPUT DROP", before, "-A INPUT <in>", "-A INPUT <other>", after], FirewallAction::Open, &[]);
}

#[test]
fn cleanup_removes_only_pod_network_rules() {
    let listing =
        ["-P FORWARD DROP", "-A FORWARD -i kube+ -j ACCEPT", "-A FORWARD <in>", "-A FORWARD <other>"];
    check(&listing, FirewallAction::Close, &["-D FORWARD <in>", "-D FORWARD <other>"]);
}

#[test]
fn accept_rule_in_ufw_user_chain_is_recognized() {
    let config = FirewallConfig::new("kube");
    for condition in ["-i kube+", "-m mark --mark 0x1000/0x1000"] {
        let listing = format!("-A ufw-user-input {condition} -j ACCEPT");
        let table = IptablesFilterTable::parse(&listing);
        assert!(table.is_open(&config, "INPUT") && !table.is_open(&config, "FORWARD"));
    }
}

#[test]
fn wide_rules_of_earlier_releases_are_replaced() {
    let wide = ["-i kube+", "-o kube+", "-m conntrack --ctstate DNAT --ctreplsrc 10.244.0.0/16"];
    let lines =
        |verb| wide.map(|condition| format!("{verb} FORWARD {condition} {COMMENT} -j ACCEPT")).join("\n");
    let deleted = lines("-D");

    let mut expected = Vec::from_iter(deleted.lines());
    expected.extend(["-I FORWARD 1 <in>", "-I FORWARD 2 <other>"]);
    check(&["-P FORWARD DROP", &lines("-A")], FirewallAction::Open, &expected);
}
