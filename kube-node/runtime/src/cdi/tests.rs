use std::fs;

use super::resolve_edits;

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

/// Creates two CDI spec directories, of which the second takes precedence, and adds a path that does not exist.
fn spec_dirs() -> (tempfile::TempDir, [std::path::PathBuf; 3]) {
    let root = tempfile::tempdir().unwrap();
    let dirs = ["static", "dynamic", "missing"].map(|name| root.path().join(name));
    dirs.iter().take(2).for_each(|dir| fs::create_dir(dir).unwrap());
    fs::write(dirs[0].join("gpu.json"), GPU).unwrap();
    fs::write(dirs[0].join("net.yaml"), NET).unwrap();
    fs::write(dirs[0].join("notes.txt"), "not a specification").unwrap();
    fs::write(dirs[1].join("net.json"), GPU.replace("gpu", "net").replace("GPU", "NET")).unwrap();
    (root, dirs)
}

#[test]
fn cdi_applies_device_edits_and_common_edits_once() {
    let (_root, dirs) = spec_dirs();
    let check = |devices: &[&str], expected: &[&str]| {
        let devices: Vec<String> = devices.iter().map(|name| (*name).to_owned()).collect();
        assert_eq!(resolve_edits(&dirs, &devices).unwrap().env, expected, "{devices:?}");
    };
    check(&["example.com/gpu=0", "example.com/gpu=1"], &["LIBRARY=1", "GPU=0", "GPU=1"]);
    // The spec in the later directory wins.
    check(&["example.com/net=0"], &["LIBRARY=1", "NET=0"]);
}

#[test]
fn cdi_errors_name_device_and_reason() {
    let (_root, dirs) = spec_dirs();
    let error = |device: &str| resolve_edits(&dirs, &[device.to_owned()]).unwrap_err().to_string();
    for missing in ["example.com/gpu=2", "other.com/gpu=0", "gpu"] {
        assert_eq!(error(missing), format!("unresolvable CDI devices {missing}"));
    }
    assert!(error("example.com/net=moved").ends_with("netDevices is not supported"));
    fs::write(dirs[1].join("broken.yaml"), "kind: [").unwrap();
    let text = error("example.com/gpu=2");
    assert!(text.contains("broken.yaml: "), "{text}");
    assert!(resolve_edits(&dirs, &["example.com/gpu=0".to_owned()]).is_ok(), "others do not mind");
    fs::write(dirs[0].join("twice.json"), GPU).unwrap();
    let text = error("example.com/gpu=0");
    assert!(text.starts_with("conflicting CDI device example.com/gpu=0 (in "), "{text}");
}
