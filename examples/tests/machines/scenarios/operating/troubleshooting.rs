//! Follows `troubleshooting.md` on a running cluster.

use super::fixtures::{PASSWORD, create_secret};
use crate::guide::Guide;
use crate::host::server_lan;
use crate::node::Node;
use crate::shell::assert_contains;

#[test]
#[ignore = "takes minutes: .ci/long operating"]
fn bundle_has_settings_but_no_secrets() {
    let Some(network) = server_lan(&[]) else { return };
    let guide = Guide::open("operating/troubleshooting.md");
    let one = Node::with_cluster(&network);

    // The password gets into the settings as a part of a path.
    create_secret(&one);
    one.run(&format!("echo 'backup-dir: /var/lib/leaked/{PASSWORD}' >/var/lib/kube/config.yaml"));

    one.run(guide.commands("Report a bug", 1));
    one.assert_prints("tar -tf report.tar.gz", &["doctor", "status", "kube-apiserver"]);

    let contents = one.run("tar -xOf report.tar.gz");
    assert_contains(&contents, &["a test container has run", "/var/lib/leaked/<redacted>"]);
    assert!(!contents.contains(PASSWORD) && !contents.contains("PRIVATE KEY"), "{contents}");
}
