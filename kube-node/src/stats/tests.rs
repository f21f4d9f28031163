//! What is told of a node, from what was measured.

use std::{collections::HashMap, sync::Arc};

use jiff::Timestamp;
use kube_node_host::cgroup::{BlockIo, Counters, Usage};
use kube_node_host::usage::Content;
use serde_json::json;

use super::assemble::{Details, Inputs};
use super::cadvisor;
use super::disks::{Counted, OnDisk};
use super::groups::Found;
use super::pages::{kubelet, resource};
use super::roster::Member;
use super::summary::{Cgroup, Interface};
use crate::node::Left;
use crate::pod::kept::Kept;
use crate::seam::{ContainerId, ContainerState, ContainerStats, ContainerStatus, FsUsage, PodRef};

const AT: &str = "2026-01-01T00:10:00Z";

fn time(text: &str) -> Timestamp {
    text.parse().expect("a time")
}

fn container(name: &str, cpu_nanos: u64) -> (Member, ContainerStats) {
    let pod = PodRef { namespace: "shop".into(), name: "web".into(), uid: "u1".into() };
    let start = time("2026-01-01T00:00:00Z");
    let member = Member { pod, name: name.into(), image: "demo".into(), start };
    let stats = ContainerStats {
        id: ContainerId(format!("id-{name}")),
        at: time(AT),
        cpu_nanos,
        memory_working_set: 1000,
        memory_rss: 600,
        fs_used: 50,
        pids: 2,
    };
    (member, stats)
}

fn inputs() -> Inputs {
    let machine = super::machine::Files {
        stat: "cpu 100 0 0 0 0 0 0 0\nbtime 1767225600\n".into(),
        meminfo: "MemTotal: 100 kB\nMemFree: 40 kB\n".into(),
        ..Default::default()
    };
    let members = vec![container("a", 2_000_000_000), container("b", 500_000_000)];
    Inputs { at: time(AT), node: "n1".into(), machine, members, ..Inputs::default() }
}

fn details(name: &str, volume: Content) -> Details {
    let left = [Left { free: 700, all: 1000 }, Left { free: 80, all: 100 }];
    let volumes = vec![Counted { name: name.into(), content: volume, left }];
    let logs = HashMap::from([("a".to_owned(), Content { bytes: 7, files: 1 })]);
    let on_disk = OnDisk { at: time(AT), logs, volumes };
    let images = FsUsage { used_bytes: 200, inodes_used: 0 };
    Details {
        disk: left,
        image_disk: None,
        images,
        pods: HashMap::from([("u1".to_owned(), Arc::new(on_disk))]),
    }
}

fn pod(volume: serde_json::Value) -> HashMap<String, Kept> {
    let pod = json!({"metadata": {"name": "web", "namespace": "shop", "uid": "u1"}, "spec": {"containers": [], "volumes": [volume]}});
    HashMap::from([(
        "u1".to_owned(),
        Kept::new(serde_json::from_value::<k8s_openapi::api::core::v1::Pod>(pod).expect("a pod").into()),
    )])
}

#[test]
fn metrics_have_upstream_s_names_and_times() {
    let mut summary = inputs().summary();
    summary.pods[0].containers.truncate(1);
    let text = resource(Some(&summary));
    let values: Vec<&str> = text.lines().filter(|line| !line.starts_with('#')).collect();
    let expected = [
        "node_cpu_usage_seconds_total 1.000000000 1767226200000",
        "node_memory_working_set_bytes 61440 1767226200000",
        "container_cpu_usage_seconds_total{container=\"a\",pod=\"web\",namespace=\"shop\"} 2.000000000 1767226200000",
        "container_memory_working_set_bytes{container=\"a\",pod=\"web\",namespace=\"shop\"} 1000 1767226200000",
        "container_start_time_seconds{container=\"a\",pod=\"web\",namespace=\"shop\"} 1767225600.000000000",
        "pod_cpu_usage_seconds_total{pod=\"web\",namespace=\"shop\"} 2.500000000 1767226200000",
        "pod_memory_working_set_bytes{pod=\"web\",namespace=\"shop\"} 2000 1767226200000",
        "resource_scrape_error 0",
        "scrape_error 0",
    ];
    assert_eq!(values, expected);
    assert!(text.contains("# TYPE container_cpu_usage_seconds_total counter\n"), "{text}");
    let failed = resource(None);
    let values: Vec<&str> = failed.lines().filter(|line| !line.starts_with('#')).collect();
    assert_eq!(values, ["resource_scrape_error 1", "scrape_error 1"]);
}

#[test]
fn a_pod_uses_what_its_group_does() {
    let mut inputs = inputs();
    let usage = Usage {
        cpu_nanos: 3_000_000_000,
        memory: 5000,
        working_set: 4000,
        rss: 3000,
        limit: Some(10_000),
        faults: [9, 1],
        pids: 6,
    };
    let eth0 = Interface { name: "eth0".into(), rx_bytes: 10, tx_bytes: 20, ..Interface::default() };
    let containers = HashMap::from([(ContainerId("id-a".into()), usage)]);
    inputs
        .groups
        .insert("u1".into(), Found { pod: usage, containers, interfaces: vec![eth0], ..Found::default() });
    inputs.details = Some(Details::default());
    let summary = serde_json::to_value(inputs.summary()).expect("JSON");
    let pod = &summary["pods"][0];
    assert_eq!(pod["podRef"], json!({"name": "web", "namespace": "shop", "uid": "u1"}));
    assert_eq!(pod["cpu"], json!({"time": AT, "usageCoreNanoSeconds": 3_000_000_000_u64}));
    let memory = json!({"time": AT, "availableBytes": 6000, "usageBytes": 5000, "workingSetBytes": 4000,
        "rssBytes": 3000, "pageFaults": 9, "majorPageFaults": 1});
    assert_eq!(pod["memory"], memory);
    assert_eq!((&pod["network"]["name"], &pod["network"]["txBytes"]), (&json!("eth0"), &json!(20)));
    assert_eq!(pod["process_stats"], json!({"process_count": 6}));
    let [a, b] = [&pod["containers"][0]["memory"], &pod["containers"][1]["memory"]];
    assert_eq!(
        (&a["workingSetBytes"], &a["rssBytes"], &a["pageFaults"]),
        (&json!(1000), &json!(600), &json!(9))
    );
    assert_eq!((&b["workingSetBytes"], b.get("pageFaults")), (&json!(1000), None));
}

#[test]
fn a_pod_s_disks_are_its_own_and_its_claims() {
    let content = Content { bytes: 300, files: 3 };
    let sum = |volume: serde_json::Value| {
        let (details, pods) = (Some(details("data", content)), pod(volume));
        let summary = Inputs { details, pods, ..inputs() }.summary();
        (serde_json::to_value(&summary).expect("JSON"), kubelet(&summary, &[]))
    };
    let (scratch, _) = sum(json!({"name": "data", "emptyDir": {}}));
    let (memory, _) = sum(json!({"name": "data", "emptyDir": {"medium": "Memory"}}));
    let (claim, metrics) = sum(json!({"name": "data", "persistentVolumeClaim": {"claimName": "c1"}}));
    let own = |summary: &serde_json::Value| summary["pods"][0]["ephemeral-storage"]["usedBytes"].clone();
    assert_eq!(
        [own(&scratch), own(&memory), own(&claim)],
        [407, 107, 107],
        "files, logs and volumes on disk"
    );
    let volume = json!({"name": "data", "time": AT, "availableBytes": 700, "capacityBytes": 1000, "usedBytes": 300,
        "inodesFree": 80, "inodes": 100, "inodesUsed": 3, "pvcRef": {"name": "c1", "namespace": "shop"}});
    assert_eq!(claim["pods"][0]["volume"], json!([volume]));
    let line = "kubelet_volume_stats_used_bytes{namespace=\"shop\",persistentvolumeclaim=\"c1\"} 300\n";
    assert!(metrics.contains(line), "{metrics}");
    assert_eq!(claim["node"]["fs"]["usedBytes"], 300);
    assert_eq!(claim["node"]["runtime"]["imageFs"]["usedBytes"], 200);
}

#[test]
fn monitoring_finds_containers_by_image_and_the_agent_by_name() {
    let summary = inputs().summary();
    let of_containers = cadvisor(&summary);
    let labels = "container=\"b\",pod=\"web\",namespace=\"shop\",name=\"id-b\",image=\"demo\"";
    assert!(of_containers.contains(&format!("container_memory_rss{{{labels}}} 600 ")), "{of_containers}");
    let exited = ContainerStatus { state: ContainerState::Exited, ..ContainerStatus::default() };
    let of_agent = kubelet(&summary, &[exited]);
    for line in [
        "kubelet_node_name{node=\"n1\"} 1\n",
        "kubelet_running_containers{container_state=\"exited\"} 1\n",
        "kubelet_running_pods 1\n",
    ] {
        assert!(of_agent.contains(line), "{line} in {of_agent}");
    }
}

#[test]
fn dashboards_find_throttling_block_io_and_packets() {
    let io =
        [("/dev/sda".to_owned(), BlockIo { reads: 1, read_bytes: 2, writes: 3, written_bytes: 4 })].into();
    let counters =
        Counters { periods: 5, throttled_periods: 6, cache: 7, swap: 8, io, ..Counters::default() };
    let cgroups =
        [(ContainerId("id-a".into()), Cgroup { path: "/g".into(), memory_limit: None, counters })].into();
    let interfaces =
        vec![Interface { name: "eth0".into(), packets: [9, 10], dropped: [11, 12], ..Interface::default() }];
    let groups = [("u1".to_owned(), Found { cgroups, interfaces, ..Found::default() })].into();
    let text = cadvisor(&Inputs { groups, details: Some(Details::default()), ..inputs() }.summary());
    let own = r#"container="a",pod="web",namespace="shop",name="id-a",image="demo",id="/g""#;
    let (disk, link) = (
        format!(r#"{own},device="/dev/sda""#),
        r#"pod="web",namespace="shop",interface="eth0",name="u1",image="pause""#,
    );
    let series = [
        (
            ["fs_reads_total", "fs_reads_bytes_total", "fs_writes_total", "fs_writes_bytes_total"],
            disk.as_str(),
        ),
        (["cpu_cfs_periods_total", "cpu_cfs_throttled_periods_total", "memory_cache", "memory_swap"], own),
        (
            [
                "network_receive_packets_total",
                "network_transmit_packets_total",
                "network_receive_packets_dropped_total",
                "network_transmit_packets_dropped_total",
            ],
            link,
        ),
    ];
    for (value, (name, labels)) in
        (1..).zip(series.iter().flat_map(|(names, labels)| names.map(|name| (name, labels))))
    {
        assert!(text.contains(&format!("container_{name}{{{labels}}} {value}\n")), "{name} in {text}");
    }
}
