//! Follows `docs/developing/explore.md` as an ordinary user, with the page's scenario and an operator in shell.

use std::fs;

use crate::guide::Guide;
use crate::host::{as_user, boot_laptop, laptop_lan};
use crate::shell::{assert_contains, progress};

/// Writes the files that the page names. The operator exits at any error, and relies on being restarted.
const PREPARE: &str = r#"
mkdir -p bin config/crd/bases tests/scenario
echo '{apiVersion: example.com/v1, kind: Database, metadata: {name: db}, spec: {replicas: 1}}' >tests/scenario/database.yaml
cat >config/crd/bases/databases.yaml <<YAML
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: databases.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {kind: Database, plural: databases}
  versions:
  - name: v1
    served: true
    storage: true
    subresources: {status: {}}
    schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
YAML

cat >bin/manager <<'SH'
#!/bin/bash -e
while read -r replicas; do
    [ "$replicas" != "$applied" ] || continue
    applied=$replicas
    kubectl apply --server-side --validate=false -f - <<YAML
{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: db}, spec: {replicas: $replicas, selector: {matchLabels: {app: db}},
  template: {metadata: {labels: {app: db}}, spec: {containers: [{name: db, image: db}]}}}}
YAML
    kubectl patch database db --subresource status --type merge -p '{"status": {"conditions": [{"type": "Ready", "status": "True"}]}}'
done < <(kubectl get databases --watch -o jsonpath='{.spec.replicas}{"\n"}')
exit 1
SH
chmod +x bin/manager
"#;

#[test]
#[ignore = "takes minutes: .ci/long developing"]
fn explore_runs_the_scenario_of_the_page() {
    let Some(network) = laptop_lan(&[]) else { return };
    let guide = Guide::open("developing/explore.md");
    guide.skip("In Rust", 1, "it compiles; the part `explore-sweeps` finds this bug in the same example");

    let laptop = boot_laptop(&network);
    as_user(&laptop, PREPARE).unwrap();
    let scenario = format!("{}settleTime: 2s\n", guide.listing("In any language", "yaml"));
    fs::write(laptop.dir.join("home/tests/scenario/scenario.yaml"), scenario).unwrap();

    let output = as_user(&laptop, guide.commands("In any language", 1)).unwrap();
    progress(&output);
    assert_contains(&output, &["0 findings"]);
    assert_contains(&as_user(&laptop, "cat explore.xml").unwrap(), &["<testcase", "crash@"]);
}
