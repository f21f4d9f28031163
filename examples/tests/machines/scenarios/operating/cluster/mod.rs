//! Follows `cluster.md`. Each way to start a cluster gets a LAN of its own.

mod backends;
mod nodes;
mod removal;

use crate::guide::Guide;
use crate::host::server_lan;

#[test]
#[ignore = "takes minutes: .ci/long operating"]
fn clusters_are_started_grown_and_removed() {
    let programs = ["nft", "script", "openssl", "etcd", "etcdctl", "containerd", "ctr", "runc", "busybox"];
    if server_lan(&programs).is_none() {
        return;
    }
    let guide = Guide::open("operating/cluster.md");
    let procedures = [
        nodes::grow_and_shrink,
        nodes::install_unattended,
        nodes::join_from_behind_nat,
        backends::start_on_etcd,
        backends::start_on_containerd,
        removal::remove_in_each_way,
    ];

    for procedure in procedures {
        procedure(&guide, &server_lan(&programs).unwrap());
    }
}
