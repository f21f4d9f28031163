//! Follows `docs/developing/testing.md` as an ordinary user. The part `envtest` starts the installed programs.

use crate::guide::Guide;
use crate::host::{as_user, boot_laptop, laptop_lan};
use crate::shell::assert_contains;

/// `go test` runs in each package's directory, so the variable must hold an absolute path.
const USE_ASSETS: &str = r#"
cd /
assets=$(printenv KUBEBUILDER_ASSETS)
"$assets/etcd" --help
"$assets/kube-apiserver" --help
"$assets/kubectl" version --client
"#;

#[test]
#[ignore = "takes minutes: .ci/long developing"]
fn envtest_assets_run_from_any_directory() {
    let Some(network) = laptop_lan(&[]) else { return };
    let guide = Guide::open("developing/testing.md");
    let laptop = boot_laptop(&network);

    let output = as_user(&laptop, &format!("{}{USE_ASSETS}", guide.commands("In Go", 1))).unwrap();
    assert_contains(&output, &["--listen-client-urls", "--etcd-servers", "Client Version"]);
}
