use std::{collections::BTreeMap, fs, path::Path};

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;

use super::{
    cache::ManifestCache,
    pod,
    reader::{self, ManifestContents},
};

const WEB: &str = "
apiVersion: v1
kind: Pod
metadata: {name: web, labels: {app: web}}
spec:
  containers:
  - {name: c, image: busybox, ports: [{containerPort: 80}]}
";

fn read(text: &str) -> Result<Vec<Pod>, String> {
    pod::read(text, "/m/web.yaml", "N1").map_err(|error| error.to_string())
}

fn read_one(text: &str) -> Pod {
    read(text).unwrap().remove(0)
}

#[test]
fn manifest_becomes_static_pod_bound_to_node() {
    let web = read_one(WEB);
    let meta = &web.metadata;
    assert_eq!((meta.name.as_deref(), meta.namespace.as_deref()), (Some("web-n1"), Some("default")));
    assert_eq!(web.spec.as_ref().unwrap().node_name.as_deref(), Some("N1"));
    let annotations = meta.annotations.as_ref().unwrap();
    assert_eq!(annotations["kubernetes.io/config.source"], "file");
    assert_eq!(annotations.get("kubernetes.io/config.hash"), meta.uid.as_ref());
    assert_eq!(read_one(WEB), web, "the same file is the same pod");
    assert_ne!(read_one(&WEB.replace("busybox", "nginx")).metadata.uid, meta.uid);
    for (path, node) in [("/m/other.yaml", "N1"), ("/m/web.yaml", "n2")] {
        assert_ne!(pod::read(WEB, path, node).unwrap()[0].metadata.uid, meta.uid);
    }
}

#[test]
fn manifest_with_copied_uid_gets_new_uid_when_changed() {
    let saved = |image: &str| {
        let text = serde_json::json!({"kind": "List", "items": [{
            "metadata": {"name": "j", "namespace": "kube-system", "uid": "old", "creationTimestamp": null},
            "spec": {"containers": [{"name": "c", "image": image}]}, "status": {"phase": "Running"},
        }]});
        read_one(&text.to_string())
    };
    let pod = saved("a");
    assert_eq!((pod.metadata.namespace.as_deref(), &pod.status), (Some("kube-system"), &None));
    assert_ne!(pod.metadata.uid, saved("b").metadata.uid);
}

#[test]
fn malformed_manifest_is_rejected_with_reason() {
    let spec = "spec: {containers: [{name: c, image: i}]}";
    for (text, expected) in [
        ("metadata: {name: x}".to_owned(), "spec: Required value"),
        (spec.to_owned(), "metadata.name: Required value"),
        (format!("metadata: {{name: ../x}}\n{spec}"), "metadata.name: Invalid value: \"../x\""),
        (format!("metadata: {{name: x, namespace: A}}\n{spec}"), "metadata.namespace: Invalid value: \"A\""),
        (format!("kind: Service\n{spec}"), "kind: \"Service\" is invalid for a static pod"),
        ("metadata: {name: x}\nspec: {containers: []}".to_owned(), "spec.containers: Required value"),
        ("metadata: {name: x}\nspec: {containers: [{name: c}]}".to_owned(), "an image for \"c\""),
        ("- a".to_owned(), "expected Pod"),
        ("spec: [".to_owned(), ""),
        ("spec: 3".to_owned(), ""),
    ] {
        let error = read(&text).unwrap_err();
        assert!(error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn invalid_manifest_field_is_rejected_with_field_path() {
    for (container, spec, expected) in [
        (
            "resources: {limits: {memory: 100MB}}",
            "",
            "spec.containers[0].resources.limits[memory]: Invalid value: \"100MB\"",
        ),
        ("resources: {requests: {cpu: -1}}", "", "must be greater than or equal to 0"),
        ("resources: {limits: {mem: 1Gi}}", "", "must be a standard resource"),
        (
            "resources: {limits: {cpu: 1}, requests: {cpu: 1001m}}",
            "",
            "must be less than or equal to cpu limit",
        ),
        ("", "resources: {limits: {cpu: two}}", "spec.resources.limits[cpu]"),
        ("", "overhead: {memory: 1gb}", "spec.overhead[memory]"),
        ("", "volumes: [{name: d, emptyDir: {sizeLimit: 1GB}}]", "spec.volumes[0].emptyDir.sizeLimit"),
        ("", "volumes: [{name: ../d, emptyDir: {}}]", "spec.volumes: Invalid value"),
        ("volumeMounts: [{name: d, mountPath: /d}]", "", "Not found: \"d\""),
        ("", "restartPolicy: never", "spec.restartPolicy: Unsupported value: \"never\""),
        ("", "securityContext: {supplementalGroupsPolicy: strict}", "Unsupported value"),
        (
            "securityContext: {appArmorProfile: {type: localhost}}",
            "",
            "appArmorProfile.type: Unsupported value",
        ),
        ("securityContext: {runAsUser: -1}", "", "runAsUser: Invalid value: -1"),
        ("ports: [{containerPort: 80, hostPort: 70000}]", "", "hostPort: Invalid value: 70000"),
        ("envFrom: [{secretRef: {name: s}}]", "", "static pods may not reference secrets"),
        ("", "serviceAccountName: default", "static pods may not reference serviceaccounts"),
        ("", "ephemeralContainers: [{name: e}]", "Forbidden"),
        (
            "resources: {limits: {cpu: 0.5, memory: 1e9, example.com/gpu: 1}}",
            "nodeSelector: {secret: a, protocol: b}",
            "",
        ),
    ] {
        let text = format!(
            "metadata: {{name: x}}\nspec:\n  {spec}\n  containers:\n  - name: c\n    image: i\n    {container}"
        );
        let error = read(&text).err().unwrap_or_default();
        assert!(error.contains(expected) && error.is_empty() == expected.is_empty(), "{text}: {error}");
    }
}

#[test]
fn manifest_rejected_by_validator_keeps_previous_pod() {
    let mut cache = ManifestCache::default();
    let validator: crate::config::PodValidator = |pod| {
        let has_invalid_label = pod.metadata.labels.iter().flatten().any(|(_, value)| value == "a b");
        if has_invalid_label { Err("no label value".to_owned()) } else { Ok(()) }
    };
    let mut take = |text: String| {
        let errors = cache.update(
            ManifestContents::from([("a".into(), Ok(text))]),
            "n",
            Timestamp::UNIX_EPOCH,
            Some(validator),
        );
        (errors, cache.pods())
    };
    let (_, before) = take(WEB.to_owned());
    assert_eq!(before.len(), 1);
    assert_eq!(take(WEB.replace("app: web", "app: a b")), (vec!["a: no label value".to_owned()], before));
}

#[test]
fn manifest_reader_handles_encodings_and_skips_backup_files() {
    let dir = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| fs::write(dir.path().join(name), text).unwrap();
    write("dos.yaml", &format!("\u{feff}{}", WEB.replace('\n', "\r\n")));
    write("latin.yaml", "");
    fs::write(dir.path().join("latin.yaml"), b"name: \xe9").unwrap();
    for backup in [".web.yaml.swp", "web.yaml~", "#web.yaml#", "web.yaml.bak", "web.yaml.orig"] {
        write(backup, WEB);
    }
    fs::create_dir(dir.path().join("d.yaml")).unwrap();
    let texts = reader::read(dir.path()).unwrap();
    let at = |name: &str| dir.path().join(name);
    let error =
        super::error::ReadError::from(std::io::Error::other("line 1: invalid UTF-8; save the file as UTF-8"));
    let expected = [(at("dos.yaml"), Ok(WEB.to_owned())), (at("latin.yaml"), Err(error))];
    assert_eq!(texts, ManifestContents::from(expected));
    assert_eq!(reader::read(&at("dos.yaml")).unwrap().len(), 1, "a file by itself");
}

#[test]
fn multi_document_manifest_yields_multiple_pods() {
    let db = WEB.replace("name: web", "name: db");
    let names = |text: &str| -> Vec<String> {
        read(text).unwrap().into_iter().filter_map(|pod| pod.metadata.name).collect()
    };
    assert_eq!(names(&format!("---{WEB}---{db}---\n")), ["web-n1", "db-n1"]);
    assert!(names("# switched off\n").is_empty());
}

/// Applies successive versions of a manifest directory. Returns the pod names with their images, and the new
/// errors, after each version.
fn apply_versions(versions: &[&[(&str, &str)]]) -> Vec<(Vec<String>, Vec<String>)> {
    let mut cache = ManifestCache::default();
    let version = |files: &&[(&str, &str)]| {
        let texts: ManifestContents =
            files.iter().map(|(path, text)| (Path::new(path).into(), Ok((*text).to_owned()))).collect();
        let errors = cache.update(texts, "n", Timestamp::UNIX_EPOCH, None);
        let image = |pod: &Pod| pod.spec.as_ref().and_then(|spec| spec.containers[0].image.clone());
        let pods = cache.pods();
        let pods = pods.iter().map(|(key, pod)| format!("{} {}", key.name, image(pod).unwrap_or_default()));
        (pods.collect(), errors)
    };
    versions.iter().map(version).collect()
}

#[test]
fn unparsable_manifest_keeps_previous_pods() {
    let db = WEB.replace("name: web", "name: db");
    let newer = WEB.replace("busybox", "nginx");
    let steps = apply_versions(&[
        &[("a", WEB), ("b", &db)],
        &[("a", "spec: ["), ("b", &db)],
        &[("a", "spec: ["), ("b", &db)],
        &[("a", ""), ("b", &db)],
        &[("a", &newer), ("b", &db)],
        &[("a", "# off"), ("b", &db)],
        &[("b", &db)],
    ]);
    let both = vec!["db-n busybox", "web-n busybox"];
    let pods: Vec<_> = steps.iter().map(|(pods, _)| pods.clone()).collect();
    let changed = vec!["db-n busybox", "web-n nginx"];
    let only = vec!["db-n busybox"];
    assert_eq!(pods, [both.clone(), both.clone(), both.clone(), both, changed, only.clone(), only]);
    let errors: Vec<usize> = steps.iter().map(|(_, errors)| errors.len()).collect();
    assert_eq!(errors, [0, 1, 0, 0, 0, 0, 0], "told once");
    assert!(steps[1].1[0].starts_with("a: "), "{:?}", steps[1].1);
}

#[test]
fn duplicate_static_pod_name_keeps_first_manifest() {
    let newer = WEB.replace("busybox", "nginx");
    let steps = apply_versions(&[&[("a", WEB), ("b", &newer)], &[("b", &newer)]]);
    let first = (vec!["web-n busybox".to_owned()], vec!["b: a already defines pod default/web-n".to_owned()]);
    assert_eq!(steps, [first, (vec!["web-n nginx".to_owned()], Vec::new())]);
}

#[test]
fn static_pod_keeps_first_seen_annotation() {
    let mut cache = ManifestCache::default();
    let mut seen = |second: i64| {
        let texts = ManifestContents::from([("a".into(), Ok(WEB.to_owned()))]);
        cache.update(texts, "n", Timestamp::from_second(second).unwrap(), None);
        cache.pods().values().map(|pod| pod.metadata.annotations.clone()).collect::<Vec<_>>()
    };
    let first = seen(1);
    let annotations: &BTreeMap<_, _> = first[0].as_ref().unwrap();
    assert_eq!(annotations["kubernetes.io/config.seen"], "1970-01-01T00:00:01Z");
    assert_eq!(seen(2), first);
}
