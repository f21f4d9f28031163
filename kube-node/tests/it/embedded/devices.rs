//! Tests of Container Device Interface (CDI) devices.

use std::fs;

use kube_node::seam::SecurityProfile;
use serde_json::{Value, json};

use super::node::{NodeFixture, shell_container, skip};

/// Writes a CDI spec for a device called `name`.
fn write_cdi_spec(node: &NodeFixture, name: &str, edits: Value) {
    let dir = node.dir.path().join("cdi");
    fs::create_dir_all(&dir).unwrap();
    let devices = json!([{"name": name, "containerEdits": edits}]);
    let text = json!({"cdiVersion": "0.6.0", "kind": "example.com/gpu", "devices": devices}).to_string();
    fs::write(dir.join(format!("{name}.json")), text).unwrap();
}

/// Returns a CDI hook that runs a shell script.
fn hook(name: &str, text: &str) -> Value {
    json!({"hookName": name, "path": "/bin/sh", "args": ["sh", "-c", text], "env": ["PATH=/usr/bin:/bin"]})
}

#[tokio::test]
async fn as_root_cdi_device_edits_are_applied_to_container() {
    if skip() {
        return;
    }
    let node = NodeFixture::start().await;
    let pod = node.sandbox("web").await;
    let library = node.dir.path().join("library");
    fs::write(&library, "library\n").unwrap();
    let on_host =
        r#"bundle=$(sed 's/.*"bundle":"\([^"]*\)".*/\1/'); echo from the host > "$bundle/rootfs/created""#;
    let edits = json!({
        "env": ["GPU=0"],
        "deviceNodes": [{"path": "/dev/gpu", "hostPath": "/dev/zero"}],
        "mounts": [{"hostPath": library, "containerPath": "/lib/gpu", "options": ["ro", "rbind"]}],
        "hooks": [hook("createContainer", on_host), hook("startContainer", "id -u > /started")],
    });
    write_cdi_spec(&node, "0", edits);
    let text = "cat /created /started /lib/gpu; echo GPU $GPU; head -c 1 /dev/gpu > /dev/null && echo read";
    let mut config = shell_container("c", text);
    config.cdi_devices = vec!["example.com/gpu=0".to_owned()];
    config.linux.security.seccomp = SecurityProfile::RuntimeDefault;
    let expected = ["from the host", "0", "library", "GPU 0", "read"];
    assert_eq!(node.output(&pod, config).await, expected);
    node.finish().await;
}

#[tokio::test]
async fn as_root_cdi_hook_failure_prevents_container_start() {
    if skip() {
        return;
    }
    let node = NodeFixture::start().await;
    let pod = node.sandbox("web").await;
    write_cdi_spec(&node, "1", json!({"hooks": [hook("createContainer", "echo it is broken >&2; exit 3")]}));
    let mut config = shell_container("c", "echo up");
    config.cdi_devices = vec!["example.com/gpu=1".to_owned()];
    let error = node.start_error(&pod, config).await;
    assert!(error.contains("error running hook /bin/sh: exit status: 3: it is broken"), "{error}");
    node.finish().await;
}

#[tokio::test]
async fn as_root_cdi_annotation_runs_hooks_in_node_namespaces() {
    if skip() {
        return;
    }
    let node = NodeFixture::start().await;
    let pod = node.sandbox("web").await;
    let log = node.dir.path().join("hooks");
    let record =
        |name: &str| hook(name, &format!("echo {name} $(readlink /proc/self/ns/net) >> {}", log.display()));
    let enter = r#"state=$(cat); field() { echo "$state" | sed "s/.*\"$1\":\"*\([^\",}]*\).*/\1/"; }
        echo entered > "/proc/$(field pid)/root$(field bundle)/rootfs/file""#;
    let order = ["prestart", "createRuntime", "poststart", "poststop"];
    let hooks = order.iter().rev().map(|name| record(name)).chain([hook("createRuntime", enter)]);
    write_cdi_spec(&node, "0", json!({"hooks": Vec::from_iter(hooks)}));
    write_cdi_spec(&node, "1", json!({"hooks": [hook("createRuntime", "echo broken; exit 3")]}));
    let container = |device: &str| {
        let mut config = shell_container(device, "cat /file");
        config.annotations.insert("cdi.k8s.io/test".into(), format!("example.com/gpu={device}"));
        config
    };
    assert_eq!(node.output(&pod, container("0")).await, ["entered"]);
    let network = fs::read_link("/proc/thread-self/ns/net").unwrap();
    assert_eq!(
        fs::read_to_string(&log).unwrap(),
        order.map(|name| format!("{name} {}\n", network.display())).concat()
    );
    let error = node.start_error(&pod, container("1")).await;
    assert!(error.contains("exit status: 3: broken"), "{error}");
    node.finish().await;
}
