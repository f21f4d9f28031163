//! Follows the procedures of `security.md` that `.ci/scenarios/operations` leaves out.

use super::fixtures::{PASSWORD, create_secret};
use crate::guide::Guide;
use crate::host::server_lan;
use crate::node::Node;
use crate::shell::assert_refused;

const ROTATION: &str = "Rotate the CAs and the service account key";

#[test]
#[ignore = "takes minutes: .ci/long operating"]
fn user_is_added_secrets_are_encrypted_and_rotation_is_aborted() {
    let Some(network) = server_lan(&[]) else { return };
    let guide = Guide::open("operating/security.md");
    let one = Node::with_cluster(&network);

    add_user(&guide, &one);
    encrypt_secrets(&guide, &one);
    abort_rotation(&guide, &one);

    let blocks = [("Certificates", 1), ("Certificates", 2), ("More names", 1), ("Your own certificate", 1)];
    for (heading, number) in blocks {
        guide.skip(heading, number, "the part `backups` runs it");
    }
    for number in [3, 4] {
        guide.skip(ROTATION, number, "the part `operations` runs it");
    }
}

fn add_user(guide: &Guide, one: &Node) {
    let alice = "kubectl --kubeconfig alice.kubeconfig";
    one.run("kubectl create namespace shop");
    one.run(guide.commands("Kubeconfigs for other users", 1));

    one.assert_prints(&format!("{alice} auth whoami"), &["alice", "dev"]);
    one.run(&format!("{alice} create configmap cart; kubectl get configmap cart --namespace shop"));
    assert_refused(one.try_run(&format!("{alice} get pods --namespace default")), "Forbidden");
}

fn encrypt_secrets(guide: &Guide, one: &Node) {
    let search_store =
        format!("grep -rlF -e {PASSWORD} -e \"$(printf {PASSWORD} | base64)\" /var/lib/kube/store || true");
    create_secret(one);
    assert_ne!(one.run(&search_store), "");

    one.run(guide.commands("Encryption at rest", 1));
    assert_eq!(one.run(&search_store), "");
    assert_eq!(one.run("kubectl get secret database -o 'jsonpath={.data.password}' | base64 -d"), PASSWORD);
}

fn abort_rotation(guide: &Guide, one: &Node) {
    let trusted_cas = || one.run("cat /var/lib/kube/pki/ca.crt");
    let original = trusted_cas();

    one.run(guide.commands(ROTATION, 1));
    one.run(guide.commands(ROTATION, 2));
    assert_eq!(trusted_cas().matches("BEGIN CERTIFICATE").count(), 2);

    one.run(guide.commands(ROTATION, 5));
    assert_eq!(trusted_cas(), original);
    one.run("kubectl get secret database; kubectl --kubeconfig alice.kubeconfig get configmap cart");
}
