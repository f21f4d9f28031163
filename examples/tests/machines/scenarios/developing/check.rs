//! Follows `docs/developing/check.md` as an ordinary user, with valid manifests and with rejected ones.

use crate::guide::Guide;
use crate::host::{as_user, boot_laptop, laptop_lan};
use crate::shell::assert_contains;

const HEADING: &str = "Checking manifests without a cluster";

/// Writes a Deployment with its quota, and a chart whose custom resource has a CRD.
const PREPARE: &str = r#"
mkdir manifests policies crds templates
echo '{apiVersion: v1, kind: ResourceQuota, metadata: {name: q}, spec: {hard: {pods: 2}}}' >policies/quota.yaml
cat >manifests/web.yaml <<YAML
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: web, image: web}]}
YAML

echo '{apiVersion: v2, name: db, version: 1.0.0}' >Chart.yaml
echo 'replicas: 3' >values.yaml
cat >templates/db.yaml <<YAML
apiVersion: example.com/v1
kind: Database
metadata: {name: db}
replicas: {{ .Values.replicas }}
YAML
cat >crds/databases.yaml <<YAML
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: databases.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {kind: Database, plural: databases}
  versions:
  - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, properties: {replicas: {type: integer}}}}}
YAML
"#;

#[test]
#[ignore = "takes minutes: .ci/long developing"]
fn check_judges_directories_and_charts() {
    let Some(network) = laptop_lan(&["helm"]) else { return };
    let guide = Guide::open("developing/check.md");
    let laptop = boot_laptop(&network);
    laptop.run("cp \"$(command -v helm)\" bin/").unwrap();
    as_user(&laptop, PREPARE).unwrap();

    let check = |block| as_user(&laptop, guide.commands(HEADING, block));
    assert_contains(&check(1).unwrap(), &["2 objects for Kubernetes 1.36: 0 errors"]);
    assert_contains(&check(2).unwrap(), &["2 objects", "0 errors", "0 unchecked"]);

    as_user(&laptop, "sed -i 's/replicas: 2/replicas: 3/' manifests/web.yaml").unwrap();
    let finding =
        "web.yaml:7: error: Deployment/web: spec.template: its Pod for replica 3: exceeded quota: q";
    assert_contains(&check(1).unwrap_err(), &[finding]);

    as_user(&laptop, "echo 'replicas: many' >values.yaml").unwrap();
    assert_contains(&check(2).unwrap_err(), &["error: Database/db: replicas", "1 error"]);
}
