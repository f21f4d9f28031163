use std::fs;

use super::edits;

const GPU: &str = r#"{"cdiVersion": "0.6.0", "kind": "example.com/gpu", "annotations": {"a": "b"},
    "devices": [{"name": "0", "containerEdits": {"env": ["GPU=0"]}}, {"name": "1", "containerEdits": {"env": ["GPU=1"]}}],
    "containerEdits": {"env": ["LIBRARY=1"]}}"#;
const NET: &str = "cdiVersion: 0.6.0
kind: example.com/net
devices:
- name: '0'
  containerEdits:
    env: [NET=static]
- name: moved
  containerEdits:
    netDevices: [{hostInterfaceName: eth1, name: net0}]
";

/// Two folders as vendors fill them: the second one counts more.
fn folders() -> (tempfile::TempDir, [std::path::PathBuf; 3]) {
    let root = tempfile::tempdir().unwrap();
    let folders = ["static", "dynamic", "missing"].map(|name| root.path().join(name));
    folders.iter().take(2).for_each(|folder| fs::create_dir(folder).unwrap());
    fs::write(folders[0].join("gpu.json"), GPU).unwrap();
    fs::write(folders[0].join("net.yaml"), NET).unwrap();
    fs::write(folders[0].join("notes.txt"), "not a specification").unwrap();
    fs::write(folders[1].join("net.json"), GPU.replace("gpu", "net").replace("GPU", "NET")).unwrap();
    (root, folders)
}

#[test]
fn a_container_gets_what_its_devices_need_and_once_what_all_of_a_file_do() {
    let (_root, folders) = folders();
    let check = |devices: &[&str], expected: &[&str]| {
        let devices: Vec<String> = devices.iter().map(|name| (*name).to_owned()).collect();
        assert_eq!(edits(&folders, &devices).unwrap().env, expected, "{devices:?}");
    };
    check(&["example.com/gpu=0", "example.com/gpu=1"], &["LIBRARY=1", "GPU=0", "GPU=1"]);
    // The later folder's.
    check(&["example.com/net=0"], &["LIBRARY=1", "NET=0"]);
}

#[test]
fn a_device_that_cannot_be_given_is_named_with_the_reason() {
    let (_root, folders) = folders();
    let error = |device: &str| edits(&folders, &[device.to_owned()]).unwrap_err();
    for missing in ["example.com/gpu=2", "other.com/gpu=0", "gpu"] {
        assert_eq!(error(missing), format!("unresolvable CDI devices {missing}"));
    }
    assert!(error("example.com/net=moved").ends_with("netDevices is not supported"));
    fs::write(folders[1].join("broken.yaml"), "kind: [").unwrap();
    let text = error("example.com/gpu=2");
    assert!(text.contains("broken.yaml: "), "{text}");
    assert!(edits(&folders, &["example.com/gpu=0".to_owned()]).is_ok(), "others do not mind");
    fs::write(folders[0].join("twice.json"), GPU).unwrap();
    let text = error("example.com/gpu=0");
    assert!(text.starts_with("conflicting CDI device example.com/gpu=0 (in "), "{text}");
}
