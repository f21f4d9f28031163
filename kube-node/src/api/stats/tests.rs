//! Tests of the summary and metrics that are built from raw measurements.

use std::{collections::HashMap, sync::Arc};

use jiff::Timestamp;
use kube_node_host::cgroup::{BlockIoCounters, CgroupCounters, CgroupUsage, Pressure, PsiStats, SwapUsage};
use kube_node_host::usage::DirUsage;
use kube_shared_telemetry::prometheus::TextEncoder;
use serde_json::json;

use super::assemble::{DiskStats, SummaryInputs};
use super::cadvisor_metrics;
use super::cgroups::{CgroupSample, PodCgroupStats};
use super::container_cache::CachedContainerInfo;
use super::disk_usage::{PodDiskUsage, VolumeDiskUsage};
use super::prometheus::{kubelet_metrics, resource_metrics};
use super::summary::{ContainerCgroupStats, InterfaceStats};
use crate::{
    host::availability::{Availability, FsAvailability},
    pod::stored::CompressiblePod,
    seam::{ContainerId, ContainerState, ContainerStats, ContainerStatus, FsUsage, PodRef},
};

const AT: &str = "2026-01-01T00:10:00Z";

fn time(text: &str) -> Timestamp {
    text.parse().expect("a time")
}

fn container(name: &str, cpu_nanos: u64) -> (CachedContainerInfo, ContainerStats) {
    let pod = PodRef { namespace: "shop".into(), name: "web".into(), uid: "u1".into() };
    let start = time("2026-01-01T00:00:00Z");
    let member = CachedContainerInfo { pod, name: name.into(), image: "demo".into(), start };
    let stats = ContainerStats {
        id: ContainerId(format!("id-{name}")),
        at: time(AT),
        cpu_nanos,
        memory_working_set: 1000,
        memory_rss: 600,
        writable_layer: crate::seam::FsUsage { used_bytes: 50, inodes_used: 0 },
        pids: 2,
    };
    (member, stats)
}

fn inputs() -> SummaryInputs {
    let machine = super::procfs::ProcFiles {
        stat: "cpu 100 0 0 0 0 0 0 0\nbtime 1767225600\n".into(),
        meminfo: "MemTotal: 100 kB\nMemFree: 40 kB\n".into(),
        ..Default::default()
    };
    let members = vec![container("a", 2_000_000_000), container("b", 500_000_000)];
    SummaryInputs {
        at: time(AT),
        node: "n1".into(),
        proc_files: machine,
        containers: members,
        ..SummaryInputs::default()
    }
}

fn details(name: &str, volume: DirUsage) -> DiskStats {
    let filesystem = FsAvailability {
        bytes: Availability { available: 700, capacity: 1000 },
        inodes: Availability { available: 80, capacity: 100 },
    };
    let volumes = vec![VolumeDiskUsage { name: name.into(), content: volume, filesystem }];
    let logs = HashMap::from([("a".to_owned(), DirUsage { bytes: 7, files: 1 })]);
    let on_disk = PodDiskUsage { at: time(AT), logs, volumes };
    let images = FsUsage { used_bytes: 200, inodes_used: 0 };
    DiskStats {
        disk: filesystem,
        image_disk: None,
        container_disk: None,
        images,
        pods: HashMap::from([("u1".into(), Arc::new(on_disk))]),
    }
}

fn pod(volume: serde_json::Value) -> HashMap<crate::pod::uid::PodUid, CompressiblePod> {
    let pod = json!({"metadata": {"name": "web", "namespace": "shop", "uid": "u1"}, "spec": {"containers": [], "volumes": [volume]}});
    HashMap::from([(
        "u1".into(),
        CompressiblePod::new(
            serde_json::from_value::<k8s_openapi::api::core::v1::Pod>(pod).expect("a pod").into(),
        ),
    )])
}

#[test]
fn resource_metrics_use_upstream_names_and_timestamps() {
    let mut summary = inputs().summary();
    summary.pods[0].containers.truncate(1);
    let text = TextEncoder::render(|text| resource_metrics(text, Some(&summary)));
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
    let failed = TextEncoder::render(|text| resource_metrics(text, None));
    let values: Vec<&str> = failed.lines().filter(|line| !line.starts_with('#')).collect();
    assert_eq!(values, ["resource_scrape_error 1", "scrape_error 1"]);
}

#[test]
fn summary_takes_pod_usage_from_pod_cgroup() {
    let mut inputs = inputs();
    let usage = CgroupUsage {
        cpu_nanos: 3_000_000_000,
        memory: 5000,
        working_set: 4000,
        rss: 3000,
        limit: Some(10_000),
        page_faults: 9,
        major_page_faults: 1,
        pids: 6,
    };
    let usage = CgroupSample { usage, ..CgroupSample::default() };
    let eth0 =
        InterfaceStats { name: "eth0".into(), rx_bytes: 10, tx_bytes: 20, ..InterfaceStats::default() };
    let containers = HashMap::from([(ContainerId("id-a".into()), usage)]);
    inputs.pod_cgroups.insert(
        "u1".into(),
        PodCgroupStats { pod: usage, containers, interfaces: vec![eth0], ..PodCgroupStats::default() },
    );
    inputs.disk_stats = Some(DiskStats::default());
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
fn summary_separates_ephemeral_storage_from_pvc_usage() {
    let content = DirUsage { bytes: 300, files: 3 };
    let sum = |volume: serde_json::Value| {
        let details = Some(details("data", content));
        let pods = pod(volume);
        let summary = SummaryInputs { disk_stats: details, pods, ..inputs() }.summary();
        (
            serde_json::to_value(&summary).expect("JSON"),
            TextEncoder::render(|text| kubelet_metrics(text, &summary, &[])),
        )
    };
    let (scratch, _) = sum(json!({"name": "data", "emptyDir": {}}));
    let (memory, _) = sum(json!({"name": "data", "emptyDir": {"medium": "Memory"}}));
    let (claim, metrics) = sum(json!({"name": "data", "persistentVolumeClaim": {"claimName": "c1"}}));
    let ephemeral =
        |summary: &serde_json::Value| summary["pods"][0]["ephemeral-storage"]["usedBytes"].clone();
    assert_eq!(
        [ephemeral(&scratch), ephemeral(&memory), ephemeral(&claim)],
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
fn metrics_label_containers_by_image_and_kubelet_by_node() {
    let summary = inputs().summary();
    let container_text = TextEncoder::render(|text| cadvisor_metrics(text, &summary));
    let labels = "container=\"b\",pod=\"web\",namespace=\"shop\",name=\"id-b\",image=\"demo\"";
    assert!(container_text.contains(&format!("container_memory_rss{{{labels}}} 600 ")), "{container_text}");
    let exited = ContainerStatus { state: ContainerState::Exited, ..ContainerStatus::default() };
    let kubelet_text = TextEncoder::render(|text| kubelet_metrics(text, &summary, &[exited]));
    for line in [
        "kubelet_node_name{node=\"n1\"} 1\n",
        "kubelet_running_containers{container_state=\"exited\"} 1\n",
        "kubelet_running_pods 1\n",
    ] {
        assert!(kubelet_text.contains(line), "{line} in {kubelet_text}");
    }
}

#[test]
fn cadvisor_metrics_include_throttling_block_io_and_packets() {
    let io =
        [("/dev/sda".to_owned(), BlockIoCounters { reads: 1, read_bytes: 2, writes: 3, written_bytes: 4 })]
            .into();
    let counters = CgroupCounters {
        periods: 5,
        throttled_periods: 6,
        cache: 7,
        swap: 8,
        io,
        ..CgroupCounters::default()
    };
    let cgroups = [(
        ContainerId("id-a".into()),
        ContainerCgroupStats { path: "/g".into(), memory_limit: None, counters },
    )]
    .into();
    let interfaces = vec![InterfaceStats {
        name: "eth0".into(),
        rx_packets: 9,
        tx_packets: 10,
        rx_dropped: 11,
        tx_dropped: 12,
        ..InterfaceStats::default()
    }];
    let groups =
        HashMap::from([("u1".into(), PodCgroupStats { cgroups, interfaces, ..PodCgroupStats::default() })]);
    let text = TextEncoder::render(|text| {
        cadvisor_metrics(
            text,
            &SummaryInputs { pod_cgroups: groups, disk_stats: Some(DiskStats::default()), ..inputs() }
                .summary(),
        )
    });
    let container_labels = r#"container="a",pod="web",namespace="shop",name="id-a",image="demo",id="/g""#;
    let disk = format!(r#"{container_labels},device="/dev/sda""#);
    let link = r#"pod="web",namespace="shop",interface="eth0",name="u1",image="pause""#;
    let series = [
        (
            ["fs_reads_total", "fs_reads_bytes_total", "fs_writes_total", "fs_writes_bytes_total"],
            disk.as_str(),
        ),
        (
            ["cpu_cfs_periods_total", "cpu_cfs_throttled_periods_total", "memory_cache", "memory_swap"],
            container_labels,
        ),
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

#[test]
fn psi_and_swap_reach_summary_and_metrics() {
    let psi = PsiStats::parse("some avg10=1.50 avg60=0.00 avg300=0.00 total=2500000");
    let sample = CgroupSample {
        usage: CgroupUsage { cpu_nanos: 1, ..CgroupUsage::default() },
        swap: Some(SwapUsage { used: 30, limit: Some(100) }),
        pressure: Pressure { cpu: psi, memory: psi, io: psi },
    };
    let mut inputs = inputs();
    let containers = HashMap::from([(ContainerId("id-a".into()), sample)]);
    inputs.proc_files.pressure = sample.pressure;
    inputs.pod_cgroups.insert("u1".into(), PodCgroupStats { pod: sample, containers, ..Default::default() });
    let summary = inputs.summary();
    let json = json!(summary);
    for level in [&json["node"], &json["pods"][0], &json["pods"][0]["containers"][0]] {
        assert_eq!(
            ["cpu", "memory", "io"].map(|kind| level[kind]["psi"]["some"]["avg10"].as_f64()),
            [Some(1.5); 3]
        );
    }
    assert_eq!(json["pods"][0]["swap"], json!({"time": AT, "swapAvailableBytes": 70, "swapUsageBytes": 30}));
    let text = TextEncoder::render(|text| resource_metrics(text, Some(&summary)))
        + &TextEncoder::render(|text| cadvisor_metrics(text, &summary));
    for (name, value) in
        [("container_swap_limit_bytes{", "} 100 "), ("container_pressure_io_waiting_seconds_total{", "} 2.5")]
    {
        assert!(text.lines().any(|line| line.starts_with(name) && line.contains(value)), "{name} in {text}");
    }
}
