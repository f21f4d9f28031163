use serde_json::json;

use super::{assert_findings, report};
use crate::check::Manifests;

const MANIFESTS: &str = "\
# A comment.
---
apiVersion: v1
kind: ConfigMap
metadata: {name: exported, resourceVersion: '7'}
---
---
apiVersion: v1
kind: PodList
items:
- metadata:
    name: a
    labels:
      app.kubernetes.io/name: 1
- metadata: {name: b}
  spec:
    containers:
    - {name: first, image: app}
    - name: second
      imagge: app
";

#[tokio::test(start_paused = true)]
async fn findings_have_their_line_and_field_however_the_file_is_saved() {
    let utf16 = format!("\u{feff}{MANIFESTS}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let line_ends = ["\n", "\r\n", "\r"].map(|end| MANIFESTS.replace('\n', end).into_bytes());
    let expected = [
        "f:14: error: Pod/a: metadata.labels.app.kubernetes.io/name: json: cannot unmarshal number",
        "f:19: error: Pod/b: spec.containers[1].image: Required value",
        "f:20: error: Pod/b: spec.containers[1].imagge: unknown field",
    ];

    for contents in line_ends.into_iter().chain([utf16]) {
        assert_findings(&report(contents).await, &expected);
    }
}

#[tokio::test(start_paused = true)]
async fn json_objects_may_follow_each_other() {
    let config_map = |name| json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}});
    let text = format!("{:#}\n\n{:#}\n", config_map("a"), config_map("B")).replace("  ", "\t");
    assert_findings(&report(text).await, &["f:13: error: ConfigMap/B: metadata.name: Invalid value"]);
}

#[tokio::test(start_paused = true)]
async fn json_whole_number_may_have_a_point() {
    let service = |port| json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "a"}, "spec": {"ports": [{"port": port}]}});
    assert_findings(&report(service(80.0).to_string()).await, &[]);
    assert_findings(&report(service(80.5).to_string()).await, &["f:1: error: Service/a: spec.ports[0].port"]);
}

#[tokio::test(start_paused = true)]
async fn syntax_error_names_the_traces_of_copying() {
    let text = "```yaml\na: b\n---\na:\u{a0}b\nc: d\n---\n// A comment.\n{\"a\": 1}\n";
    let expected =
        ["f:1: error: a Markdown code fence", "f:4: error: a no-break space", "f:7: error: *// comments"];
    assert_findings(&report(text).await, &expected);
}

#[tokio::test(start_paused = true)]
async fn malformed_document_does_not_hide_the_others() {
    let text = "a: b\n c: d\n---\ntext\n...\n%YAML 1.1\n---\nkind: Pod\n---\n\
                apiVersion: v1\nkind: Namespace\nmetadata:\n  name: a\n  name: b\n";
    let expected = [
        "f:2: error: ",
        "f:4: error: expected an object",
        "f:8: error: Pod: apiVersion: Required value",
        "f:14: warning: Namespace/b: metadata.name: duplicate field",
    ];
    assert_findings(&report(text).await, &expected);
}

#[tokio::test(start_paused = true)]
async fn report_serializes_each_finding_and_escapes_control_characters() {
    let report =
        report("apiVersion: example.com/v1\nkind: Box\nmetadata: {name: \"\\e\", namespace: ns}").await;
    let finding = json!({
        "severity": "unchecked", "file": "f", "line": 2, "kind": "Box", "namespace": "ns", "name": "\u{1b}",
        "field": "kind", "message": "the input has no valid CRD for Box in example.com/v1",
    });

    assert_eq!(json!(report)["findings"], json!([finding]));
    assert!(!report.has_errors() && !report.to_string().contains('\u{1b}'), "{report}");
}

#[test]
fn directory_yields_its_visible_manifests() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir(dir.path().join("sub")).unwrap();
    let mut manifests = Manifests::default();
    assert!(manifests.read(dir.path()).unwrap_err().to_string().ends_with("no manifests found"));

    for name in ["a.yaml", "sub/b.YML", "c.json", ".hidden.yaml", "notes.txt"] {
        std::fs::write(dir.path().join(name), r#"{"apiVersion": "v1", "kind": "Pod"}"#).unwrap();
    }
    manifests.read(dir.path()).unwrap();
    assert_eq!(manifests.objects.len(), 3);
}

#[test]
fn yaml_aliases_are_limited_across_documents_and_files() {
    let object = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\n";
    let document = format!("---\n{object}a: &a [{}]\nb: [{}]\n", "x,".repeat(300), "*a,".repeat(500));
    let mut manifests = Manifests::default();
    manifests.add("one", document.repeat(2));
    manifests.add("two", format!("{document}---\n{object}"));

    let refused = manifests.findings.iter().filter(|finding| finding.message.contains("excessive aliasing"));
    assert_eq!(Vec::from_iter(refused.map(|it| (it.file.as_str(), it.line))), [("one", 12), ("two", 6)]);
    assert_eq!(manifests.objects.len(), 2);
}

#[cfg(unix)]
#[test]
fn input_is_limited_in_total_and_to_regular_files_of_a_directory() {
    let dir = tempfile::tempdir().unwrap();
    let error =
        |path: &std::path::Path| Manifests::default().read_within(path, 1 << 20).unwrap_err().to_string();
    assert_eq!(error("/dev/zero".as_ref()), "/dev/zero: larger than the limit of 1 MiB");

    for name in ["a.yaml", "b.yaml"] {
        std::fs::write(dir.path().join(name), "#".repeat(600_000)).unwrap();
    }
    assert!(error(dir.path()).ends_with("b.yaml: the files together are larger than the limit of 1 MiB"));

    std::os::unix::fs::symlink("/dev/zero", dir.path().join("c.yaml")).unwrap();
    assert!(error(dir.path()).ends_with("c.yaml: not a regular file"));
}
