//! A caller's own store: the example `shared_store`.

use std::path::Path;

use test_support::{require_programs, require_root};

use super::etcd::{assert_join_refused, client_urls, start_member};
use crate::cluster::{Backend, Cluster};
use crate::network::{MACHINES, except};
use crate::shell::eventually;

#[test]
#[ignore = "takes minutes: .ci/long ha-store"]
fn survives_loss_of_any_machine() {
    if !require_root() || !require_programs(&["kubectl", "curl", "etcd", "etcdctl"]) {
        return;
    }
    let example = Path::new(env!("CARGO_BIN_EXE_cluster")).with_file_name("examples/shared_store");
    assert!(example.exists(), "run `cargo build --example shared_store` first");

    let urls = client_urls("http");
    let mut cluster = Cluster::new(Backend {
        program: format!("env SHARED_STORE={urls} {}", example.display()),
        flags: String::new(),
        prepare: String::new(),
        boot: |machine| start_member(machine, "http", ""),
    });
    eventually(|| cluster.network.run(&format!("etcdctl --endpoints {urls} endpoint health")));
    cluster.init();

    assert_join_refused(&cluster, "stock", &cluster.join_arguments("--control-plane"), "own store");
    for name in except(&MACHINES, "one") {
        cluster.join(name, "");
    }
    cluster.assert_no_static_pods();

    cluster.cut_power_of_each_machine();
    cluster.leave("two");
}
