use k8s_openapi::api::core::v1::NodeStatus;

use serde_json::{Value, json};

use super::{
    MachineInfo,
    object::{NodeStatusInputs, extended_resources_patch, status},
};
use crate::{Config, resources::devices::DeviceCount, seam::RuntimeInfo};

#[test]
fn node_condition_keeps_transition_time_while_unchanged() {
    let at = |s| jiff::Timestamp::from_second(s).expect("in range");
    let config = Config::default();
    let machine = MachineInfo::default();
    let ready = RuntimeInfo { ready: true, network_ready: true, ..RuntimeInfo::default() };
    let ready_inputs = NodeStatusInputs { runtime: ready.clone(), ..NodeStatusInputs::default() };
    let find =
        |s: &NodeStatus| s.conditions.iter().flatten().find(|c| c.type_ == "Ready").cloned().expect("Ready");
    let first = status(&config, &machine, &ready_inputs, &NodeStatus::default(), at(1));
    let second = status(&config, &machine, &ready_inputs, &first, at(2));
    assert_eq!(find(&second).last_transition_time, find(&first).last_transition_time);
    let unready_inputs = NodeStatusInputs {
        runtime: RuntimeInfo { network_ready: false, ..ready },
        ..NodeStatusInputs::default()
    };
    let third = status(&config, &machine, &unready_inputs, &second, at(3));
    assert_eq!(
        (find(&third).status.as_str(), find(&third).reason.as_deref()),
        ("False", Some("KubeletNotReady"))
    );
    assert_ne!(find(&third).last_transition_time, find(&first).last_transition_time);
}

#[test]
fn extended_resources_in_capacity_become_allocatable() {
    let device_resources = [("example.com/gpu".to_owned(), DeviceCount { total: 2, healthy: 1 })].into();
    let patch = |capacity: Value, allocatable: Value| {
        let status = serde_json::from_value(json!({"capacity": capacity, "allocatable": allocatable}));
        extended_resources_patch(&status.expect("a status"), &device_resources)
            .map(|patch| patch["status"]["allocatable"].clone())
    };
    let own = json!({"cpu": "2", "hugepages-2Mi": "0"});
    assert_eq!(patch(own.clone(), json!({"cpu": "1"})), None, "its own are not others'");
    let dongles = json!({"cpu": "2", "example.com/dongle": "4"});
    assert_eq!(patch(dongles.clone(), own.clone()), Some(json!({"example.com/dongle": "4"})));
    assert_eq!(patch(dongles.clone(), dongles.clone()), None);
    assert_eq!(
        patch(json!({"example.com/dongle": "3"}), dongles.clone()),
        Some(json!({"example.com/dongle": "3"}))
    );
    let gpus = json!({"cpu": "2", "example.com/gpu": "2"});
    assert_eq!(patch(gpus, own.clone()), None, "a plugin's are not others'");
    assert_eq!(patch(own, dongles), Some(json!({"example.com/dongle": null})));
}

#[test]
fn volumes_in_use_are_kept_until_observed_empty() {
    let config = Config::default();
    let machine = MachineInfo::default();
    let mut old = NodeStatus::default();
    let list = |names: &[&str]| Some(names.iter().map(ToString::to_string).collect::<Vec<_>>());
    let steps = [
        (list(&[]), None),
        (list(&["a"]), list(&["a"])),
        (None, list(&["a"])),
        (list(&[]), list(&[])),
        (list(&[]), list(&[])),
    ];
    for (volumes_in_use, expected) in steps {
        let measured = NodeStatusInputs { volumes_in_use, ..NodeStatusInputs::default() };
        old = status(&config, &machine, &measured, &old, jiff::Timestamp::UNIX_EPOCH);
        assert_eq!(old.volumes_in_use, expected);
    }
}

#[test]
fn disk_pressure_condition_names_the_volumes_that_fill_the_disk() {
    let inputs =
        NodeStatusInputs { volume_shortage: Some("PVC a/b".to_owned()), ..NodeStatusInputs::default() };
    let now = jiff::Timestamp::UNIX_EPOCH;
    let status = status(&Config::default(), &MachineInfo::default(), &inputs, &NodeStatus::default(), now);
    let disk = status.conditions.iter().flatten().find(|it| it.type_ == "DiskPressure").expect("a condition");
    assert_eq!((disk.reason.as_deref(), disk.message.as_deref()), (Some("VolumesFillDisk"), Some("PVC a/b")));
}
