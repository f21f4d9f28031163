//! The reader's machine and image, as the pages assume them.

use crate::host::{INSTALL_SUDO, boot_laptop, laptop_lan};
use crate::image::WRITE_APP;
use crate::node::Node;

pub(super) const NODE_IP: &str = "192.0.2.10";

const PREPARE: &str = "
hostname one
rm -f /etc/resolv.conf
echo 'nameserver 192.0.2.1' >/etc/resolv.conf

mkdir -m 700 /var/lib/kube
echo 'no-demo: true' >/var/lib/kube/config.yaml
";

/// Boots the laptop `one` on a LAN of its own, unless this host lacks root or one of the programs.
pub(super) fn boot_node(programs: &[&str]) -> Option<Node> {
    let network = laptop_lan(&[&["curl"], programs].concat())?;
    let machine = boot_laptop(&network);
    machine.run(&format!("{PREPARE}{INSTALL_SUDO}")).unwrap();
    Some(Node { machine, network })
}

/// Builds `localhost/app:dev` in root's Podman.
pub(super) fn build_image(node: &Node) {
    node.run(&format!("{WRITE_APP}podman build --tag localhost/app:dev app"));
}
