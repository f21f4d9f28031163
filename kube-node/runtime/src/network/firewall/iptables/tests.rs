use super::*;

const IN: &str = "-i kube+ -m comment --comment kube-pods -j ACCEPT";
const OUT: &str = "-o kube+ -m comment --comment kube-pods -j ACCEPT";

#[track_caller]
fn check(listing: &[&str], aim: Aim, expected: &[&str]) {
    let whole = |line: &&str| line.replace("<in>", IN).replace("<out>", OUT);
    let listing = listing.iter().map(whole).collect::<Vec<_>>().join("\n");
    assert_eq!(
        Table::parse(&listing).changes("kube", &[], aim),
        expected.iter().map(whole).collect::<Vec<_>>()
    );
}

#[test]
fn a_chain_that_drops_nothing_by_default_is_left_alone() {
    check(&["-P INPUT ACCEPT", "-A INPUT -s 192.0.2.7/32 -j DROP", "-P FORWARD ACCEPT"], Aim::Open, &[]);
    check(&["-P INPUT ACCEPT", "-A INPUT <in>"], Aim::Open, &["-D INPUT <in>"]);
}

#[test]
fn the_administrators_rules_come_first() {
    let docker = ["-P FORWARD DROP", "-A FORWARD -j DOCKER-USER", "-A FORWARD -d 198.51.100.1/32 -j DROP"];
    check(&docker, Aim::Open, &["-I FORWARD 3 <in>", "-I FORWARD 4 <out>"]);
    let ufw = ["-P INPUT DROP", "-A INPUT -j ufw-before-input", "-A INPUT -j ufw-after-input"];
    check(&ufw, Aim::Open, &["-I INPUT 2 <in>"]);
    let rejecting =
        ["-A INPUT -i lo -j ACCEPT", "-A INPUT -m comment --comment \"the rest\" -j REJECT --reject-with x"];
    check(&rejecting, Aim::Open, &["-I INPUT 2 <in>"]);
}

#[test]
fn rules_are_moved_to_their_place_and_then_stay() {
    let (before, after) = ("-A INPUT -j ufw-before-input", "-A INPUT -j ufw-after-input");
    check(
        &["-P INPUT DROP", "-A INPUT <in>", before, after],
        Aim::Open,
        &["-D INPUT <in>", "-I INPUT 2 <in>"],
    );
    check(&["-P INPUT DROP", before, "-A INPUT <in>", after], Aim::Open, &[]);
}

#[test]
fn only_our_rules_are_removed() {
    let listing = ["-P FORWARD DROP", "-A FORWARD -i kube+ -j ACCEPT", "-A FORWARD <in>", "-A FORWARD <out>"];
    check(&listing, Aim::Close, &["-D FORWARD <in>", "-D FORWARD <out>"]);
}

#[test]
fn rules_that_a_user_gave_to_ufw_count() {
    let table = Table::parse("-A ufw-user-input -i kube+ -j ACCEPT");
    assert!(table.accepts("INPUT -i kube+") && !table.accepts("FORWARD -i kube+"));
}

#[test]
fn a_node_port_reaches_the_pods_of_other_nodes() {
    let pods = ["10.244.0.0/16".parse().unwrap()];
    let rule =
        "-m conntrack --ctstate DNAT --ctreplsrc 10.244.0.0/16 -m comment --comment kube-pods -j ACCEPT";
    assert_eq!(
        Table::parse("-P FORWARD DROP").changes("kube", &pods, Aim::Open)[2],
        format!("-I FORWARD 3 {rule}")
    );
    let listing = format!("-P FORWARD DROP\n-A FORWARD {IN}\n-A FORWARD {OUT}\n-A FORWARD {rule}");
    assert!(Table::parse(&listing).changes("kube", &pods, Aim::Open).is_empty());
    assert_eq!(Table::parse(&listing).changes("kube", &[], Aim::Close)[2], format!("-D FORWARD {rule}"));
}
