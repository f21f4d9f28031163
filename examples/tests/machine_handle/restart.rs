//! Tests restarts within one process.

use std::fs;

use kube_cluster::machine::{self, CustomBackends, Machine};
use kube_cluster_programs::state_dir;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::fixture::{MachineFixture, wait_until};
use super::{TIMEOUT, config, join_worker};

/// Starts the first machine, on a host with a second address for the worker `two`.
async fn start_first(host: &MachineFixture) -> Machine {
    host.shell("ip address add 192.0.2.11/24 dev eth0").unwrap();
    Machine::start(config(host, "one")).await.unwrap()
}

/// Starts the first machine again with another cluster-wide setting, and waits until the worker's kubelet has it.
async fn change_setting(host: &MachineFixture, first: Machine) -> Machine {
    let has_threshold = |percent: u8| {
        let served = host.kubectl("get --raw /api/v1/nodes/two/proxy/configz");
        served.is_ok_and(|text| text.contains(&format!("\"imageGCHighThresholdPercent\":{percent}")))
    };
    wait_until(|| has_threshold(85)).await;

    first.stop().await.unwrap();
    let mut changed = config(host, "one");
    changed.cluster.image_gc_high_threshold = Some(93);
    let first = Machine::start(changed).await.unwrap();

    wait_until(|| has_threshold(93)).await;
    first
}

#[tokio::test]
async fn worker_restarts_in_process_for_changed_setting() {
    let Some(host) = MachineFixture::new().await else { return };
    let first = start_first(&host).await;

    let neighbor = host.neighbor();
    let worker = join_worker(&host, config(&neighbor, "two")).await;
    let client = worker.client();

    let first = change_setting(&host, first).await;
    timeout(TIMEOUT, client.apiserver_version()).await.unwrap().unwrap();

    worker.stop().await.unwrap();
    first.stop().await.unwrap();
}

#[tokio::test]
async fn cluster_join_hides_token_and_restarts_without_exec() {
    let Some(host) = MachineFixture::new().await else { return };
    let first = start_first(&host).await;
    let printed = host.cluster("token create --print-join-command").unwrap();
    let (_, credentials) = printed.split_once(" join ").unwrap();

    let mut worker = host.neighbor();
    let flags = "--runtime=fake --node-name=two --node-ip=192.0.2.11 --kubelet-port=10251";
    worker.launch(&format!("join {credentials} {flags}")).await;
    let pid = state_dir::holder(&worker.path("data")).unwrap().as_raw_nonzero();
    assert!(!fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap().contains("--token"));

    // An exec would randomize the addresses in it.
    let auxiliary_vector = || fs::read(format!("/proc/{pid}/auxv")).unwrap();
    let before = auxiliary_vector();
    let first = change_setting(&host, first).await;
    assert!(worker.log().contains("\nstarting again: the cluster's settings have changed"));
    assert_eq!(auxiliary_vector(), before);

    worker.stop().await;
    first.stop().await.unwrap();
}

#[tokio::test]
async fn shutdown_interrupts_custom_store_check() {
    let Some(host) = MachineFixture::new().await else { return };
    let mut config = config(&host, "one");
    Machine::start(config.clone()).await.unwrap().stop().await.unwrap();

    let shutdown = CancellationToken::new();
    let interrupt = shutdown.clone();
    config.backends = CustomBackends::default().store(move |_| {
        interrupt.cancel();
        std::future::pending()
    });

    let error = timeout(TIMEOUT, machine::run(config, shutdown)).await.unwrap().unwrap_err();
    assert_eq!(error.to_string(), "interrupted while starting");
}
