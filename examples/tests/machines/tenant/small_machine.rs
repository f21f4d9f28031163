//! A machine with little memory, few PIDs and a small disk.

use std::sync::Arc;

use super::mistakes::IMAGE;
use crate::cluster::BINARY;
use crate::image;
use crate::machine::Machine;
use crate::network::Network;

pub(super) const DATA_DIR: &str = "--data-dir $PWD/disk/data";

/// Gives the machine 600 MiB of disk, 512 MiB of memory and 1,000 PIDs, for the cluster and its pods together.
const SHRINK: &str = "
truncate -s 600M disk.img; mkfs.ext4 -q -m 0 disk.img; mkdir disk; mount -o loop disk.img disk
cd /sys/fs/cgroup
if [ -e memory.max ]; then
    echo 512M >memory.max; echo 1000 >pids.max
else
    echo 512M >memory/memory.limit_in_bytes; echo 1000 >pids/pids.max
fi";

const INSTALL_BUSYBOX: &str = r#"
install -D "$(command -v busybox)" layer/bin/busybox
mkdir layer/tmp
for applet in $(busybox --list); do [ "$applet" = busybox ] || ln -s busybox "layer/bin/$applet"; done"#;

pub(super) fn small_machine(network: &Arc<Network>, name: &'static str) -> Machine {
    let machine = Machine::power_on(network, name);
    let archive = image::archive(&[IMAGE], r#"{"Env": ["PATH=/bin"]}"#);
    machine.run(&format!("{INSTALL_BUSYBOX}\n{archive}\n{SHRINK}")).unwrap();
    machine
}

pub(super) fn spawn_node(machine: &Machine, arguments: &str) {
    machine.spawn("cluster", &format!("echo $$ >cluster.pid; exec {BINARY} {arguments} {DATA_DIR}"));
}

pub(super) fn load_image(machine: &Machine) {
    machine.run(&format!("{BINARY} image load image.tar {DATA_DIR}")).unwrap();
}

pub(super) fn peak_memory(machine: &Machine) -> String {
    let lines = machine.run("grep -E 'VmHWM|RssAnon' /proc/$(<cluster.pid)/status | xargs").unwrap();
    lines.trim().to_owned()
}
