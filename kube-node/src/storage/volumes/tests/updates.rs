//! Tests of mounting the volumes of a running pod again.

use std::time::Duration;

use super::*;
use crate::storage::volumes::{claim::get_bound_claim, filesystem::is_mounted, local::write_files};

#[tokio::test(start_paused = true)]
async fn failed_token_renewal_does_not_delay_other_volumes() {
    let node = VolumeFixture::new();
    let volumes = node.volumes(Vec::new());
    let token = json!({"name": "t", "projected": {"sources": [{"serviceAccountToken": {"path": "token"}}]}});
    let mut pod = pod("p", json!([token, {"name": "m", "configMap": {"name": "m", "optional": true}}]));
    let mounted = mount(&volumes, &pod).await.unwrap();

    // The fake API server answers this name's TokenRequests with 404.
    pod.spec.as_mut().unwrap().service_account_name = Some("a/b".to_owned());
    for (content, is_valid) in [("due", true), ("expired", false)] {
        tokio::time::advance(Duration::from_secs(3000)).await;
        node.put("configmaps", "default", "m", json!({"data": {"a": content}}));

        assert_eq!(mount(&volumes, &pod).await.is_ok(), is_valid);
        assert_eq!(read(&mounted, "m", "a").as_deref(), Some(content));
        assert_eq!(read(&mounted, "t", "token").as_deref(), Some("token-1"));
    }
}

#[tokio::test]
async fn removed_host_path_is_recreated_only_for_a_new_container() {
    let node = VolumeFixture::new();
    let volumes = node.volumes(Vec::new());
    let path = node.dir.path().join("host");
    let pod = pod("p", json!([{"name": "h", "hostPath": {"path": path}}]));
    mount(&volumes, &pod).await.unwrap();
    std::fs::remove_dir(&path).unwrap();

    let mounted = mount(&volumes, &pod).await.unwrap();
    assert!(!path.exists());

    resolve_mounts(&node, &pod, &mounted, json!([{"name": "h", "mountPath": "/h"}])).unwrap();
    assert!(path.is_dir());
}

#[tokio::test]
async fn pv_of_another_node_or_claim_is_refused_only_to_new_pods() {
    let node = VolumeFixture::new();
    let volumes = node.volumes(Vec::new());
    node.put("nodes", "", &volumes.config.node_name, json!({}));
    let spec = |operator: &str, claim_uid: Option<&str>| {
        let term = json!({"matchExpressions": [{"key": "disk", "operator": operator}]});
        json!({
            "hostPath": {"path": node.dir.path().join("host")},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}},
            "claimRef": {"uid": claim_uid},
        })
    };

    node.claim("data", spec("DoesNotExist", None));
    let running = persistent::pod_with_pvc("running", "data");
    let mounted = mount(&volumes, &running).await.unwrap();
    resolve_mounts(&node, &running, &mounted, json!([])).unwrap();

    for (spec, cause) in
        [(spec("Exists", None), "NodeAffinity"), (spec("DoesNotExist", Some("x")), "another PVC")]
    {
        node.claim("data", spec);
        mount(&volumes, &running).await.unwrap();
        let error = mount(&volumes, &persistent::pod_with_pvc("new", "data")).await.unwrap_err();
        assert!(error.to_string().contains(cause), "{error}");
    }
}

#[tokio::test]
async fn mounted_pv_outlives_its_claim_and_is_not_checked_again() {
    let node = VolumeFixture::new();
    let volumes = node.volumes(Vec::new());
    let path = node.dir.path().join("host");
    let pod = persistent::pod_with_pvc("p", "data");
    node.claim("data", json!({"hostPath": {"path": path}}));
    node.claim("other", json!({"hostPath": {"path": node.dir.path().join("other")}}));
    mount(&volumes, &pod).await.unwrap();
    std::fs::remove_dir(&path).unwrap();

    for (volume, phase) in [("pv-data", "Lost"), ("pv-other", "Bound")] {
        let claim = json!({"spec": {"volumeName": volume}, "status": {"phase": phase}});
        node.put("persistentvolumeclaims", "default", "data", claim);

        assert_eq!(mount(&volumes, &pod).await.unwrap().volumes["data"].path, path);
        assert!(!path.exists());
    }

    let restarted = node.volumes(Vec::new());
    assert_eq!(mount(&restarted, &pod).await.unwrap().volumes["data"].path, path);
}

#[tokio::test]
async fn deleting_pvc_mounts_only_with_its_protection_finalizer() {
    let node = VolumeFixture::new();
    let volumes = node.volumes(Vec::new());
    node.claim("data", json!({"hostPath": {"path": node.dir.path().join("host")}}));

    for (finalizer, mounts) in [("example.com/backup", false), ("kubernetes.io/pvc-protection", true)] {
        let mut claim = node.api.get("persistentvolumeclaims", "default", "data").unwrap();
        claim["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
        claim["metadata"]["finalizers"] = json!([finalizer]);
        node.api.put("persistentvolumeclaims", claim);

        assert_eq!(mount(&volumes, &persistent::pod_with_pvc("p", "data")).await.is_ok(), mounts);
    }
}

#[tokio::test]
async fn mount_options_annotation_overrides_the_field() {
    let node = VolumeFixture::new();
    node.claim("data", json!({"local": {"path": "/disk"}, "mountOptions": ["sync"]}));
    let mut volume = node.api.get("persistentvolumes", "", "pv-data").unwrap();
    volume["metadata"]["annotations"] = json!({"volume.beta.kubernetes.io/mount-options": "ro,noexec"});
    node.api.put("persistentvolumes", volume);

    let bound = get_bound_claim(&node.api.client(), &pod("p", json!([])), "data", false).await.unwrap();
    assert_eq!(bound.mount_options(), ["ro", "noexec"]);
}

#[tokio::test]
async fn downward_api_volume_is_on_tmpfs_unless_already_on_disk() {
    let node = VolumeFixture::new();
    let volumes = node.volumes(Vec::new());
    let on_disk = volumes.dirs("uid-old").volume("downward-api", "d");
    write_files(&on_disk, None, &[].into(), None, node.clock.now()).unwrap();
    let item = json!({"path": "name", "fieldRef": {"fieldPath": "metadata.name"}});

    for (name, is_tmpfs) in [("old", false), ("new", rustix::process::geteuid().is_root())] {
        let pod = pod(name, json!([{"name": "d", "downwardAPI": {"items": [item]}}]));
        let mounted = mount(&volumes, &pod).await.unwrap();

        assert_eq!(read(&mounted, "d", "name").as_deref(), Some(name));
        assert_eq!(is_mounted(&mounted.volumes["d"].path).await.unwrap(), is_tmpfs);
    }
}

#[tokio::test]
async fn host_path_mount_options_apply_only_to_new_pods() {
    let node = VolumeFixture::new();
    for (name, options, read_only, warnings) in [
        ("old", "rw", false, 0),
        ("old", "ro,noexec", false, 0),
        ("new", "ro,noatime", true, 1),
        ("new", "ro,noatime", true, 0),
    ] {
        node.claim(
            "data",
            json!({"hostPath": {"path": node.dir.path().join("host")}, "mountOptions": [options]}),
        );
        let pod = persistent::pod_with_pvc(name, "data");
        let mounted = mount(&node.volumes(Vec::new()), &pod).await.unwrap();

        let mounts =
            resolve_mounts(&node, &pod, &mounted, json!([{"name": "data", "mountPath": "/d"}])).unwrap();
        assert_eq!((mounts[0].read_only, mounted.events.len()), (read_only, warnings), "{name}");
    }
}

#[tokio::test]
async fn host_path_refuses_mount_options_that_restrict() {
    let node = VolumeFixture::new();
    for option in ["noexec", "nosuid", "nodev", "nosymfollow"] {
        let options = format!("noatime,{option}");
        node.claim(
            "data",
            json!({"hostPath": {"path": node.dir.path().join("host")}, "mountOptions": [options]}),
        );

        let result = mount(&node.volumes(Vec::new()), &persistent::pod_with_pvc(option, "data")).await;

        let error = result.map(drop).unwrap_err().to_string();
        assert!(error.contains(&format!("cannot enforce the mount option {option}")), "{error}");
    }
}
