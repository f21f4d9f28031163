use serde_json::{Value, from_value, json};

use super::*;

/// Returns a minimal OCI runtime spec.
fn spec() -> Spec {
    let process = json!({"terminal": false, "user": {"uid": 7, "gid": 8, "additionalGids": [9]}, "args": ["x"],
        "env": ["A=old", "AB=kept"], "cwd": "/", "capabilities": {}, "noNewPrivileges": false, "oomScoreAdj": 0});
    let mounts = json!([{"destination": "/lib/x", "type": "bind", "source": "/old", "options": []}]);
    let linux = json!({"cgroupsPath": "/c", "namespaces": [], "maskedPaths": [], "readonlyPaths": [], "resources": {}, "devices": []});
    let root = json!({"path": "rootfs", "readonly": false});
    from_value(
        json!({"ociVersion": "1.0.2", "process": process, "root": root, "mounts": mounts, "linux": linux}),
    )
    .unwrap()
}

fn apply_edits(edits: Value) -> Result<Value, SpecError> {
    let mut spec = spec();
    inject(&mut spec, from_value(edits).unwrap())?;
    Ok(serde_json::to_value(spec).unwrap())
}

#[test]
fn cdi_edits_apply_env_groups_devices_and_mounts() {
    let check = |edits: Value, pointer: &str, expected: Value| {
        let spec = apply_edits(edits.clone()).unwrap();
        assert_eq!(spec.pointer(pointer), Some(&expected), "{edits}");
    };
    check(json!({"env": ["A=new=1"]}), "/process/env", json!(["AB=kept", "A=new=1"]));
    check(json!({"additionalGids": [0, 9, 44]}), "/process/user/additionalGids", json!([9, 44]));
    let whole = json!({"deviceNodes": [{"path": "/dev/x", "type": "b", "major": 5, "minor": 6, "fileMode": 432, "uid": 0, "permissions": "rw"}]});
    let node =
        json!({"path": "/dev/x", "type": "b", "major": 5, "minor": 6, "fileMode": 432, "uid": 0, "gid": 8});
    check(whole.clone(), "/linux/devices", json!([node]));
    let rule = json!({"allow": true, "type": "b", "major": 5, "minor": 6, "access": "rw"});
    check(whole, "/linux/resources/devices", json!([rule]));
    let short = json!({"deviceNodes": [{"path": "/dev/gpu", "hostPath": "/dev/null"}]});
    let node =
        json!({"path": "/dev/gpu", "type": "c", "major": 1, "minor": 3, "fileMode": 438, "uid": 7, "gid": 8});
    check(short, "/linux/devices/0", node);
    let mounts = json!([
        {"hostPath": "/new", "containerPath": "/lib/x", "options": ["ro", "rbind"]},
        {"hostPath": "tmpfs", "containerPath": "/lib", "type": "tmpfs"},
    ]);
    let expected = json!([
        {"destination": "/lib", "type": "tmpfs", "source": "tmpfs", "options": []},
        {"destination": "/lib/x", "type": "bind", "source": "/new", "options": ["ro", "rbind"]},
    ]);
    check(json!({"mounts": mounts}), "/mounts", expected);
}

#[test]
fn cdi_hooks_round_trip_through_oci_config_json() {
    let hook =
        |name: &str| json!({"hookName": name, "path": "/bin/hook", "args": ["hook", name], "timeout": 5});
    let spec = apply_edits(json!({"hooks": [hook("createContainer"), hook("startContainer")]})).unwrap();

    let written =
        |name: &str| json!([{"path": "/bin/hook", "args": ["hook", name], "env": [], "timeout": 5}]);
    let expected =
        json!({"createContainer": written("createContainer"), "startContainer": written("startContainer")});
    assert_eq!(spec["hooks"], expected);
    assert_eq!(from_value::<Spec>(spec).unwrap().hooks.start_container.len(), 1);
}

#[test]
fn invalid_or_unsupported_cdi_edits_are_rejected() {
    for (edits, expected) in [
        (json!({"env": ["=x"]}), "invalid environment variable \"=x\""),
        (json!({"deviceNodes": [{"path": "/dev/x", "type": "p"}]}), "type \"p\" is not supported"),
        (json!({"deviceNodes": [{"path": "/dev/null", "type": "b"}]}), "another type on the host"),
        (json!({"deviceNodes": [{"path": "/dev/no-such"}]}), "device /dev/no-such: "),
        (json!({"hooks": [{"hookName": "prestop", "path": "/x"}]}), "\"prestop\" is not supported"),
    ] {
        let error = apply_edits(edits).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}
