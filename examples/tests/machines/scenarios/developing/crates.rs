//! Runs the `cargo add` commands of `docs/developing/crates.md` in new projects, and checks what Cargo resolves.

use tempfile::TempDir;
use test_support::require_programs;

use crate::guide::Guide;
use crate::shell::shell;

const CHECKOUT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

#[test]
#[ignore = "takes minutes: .ci/long developing"]
fn cargo_adds_the_crates_with_one_version_of_the_types() {
    if !require_programs(&["cargo"]) {
        return;
    }
    let guide = Guide::open("developing/crates.md");

    let program = Project::new(guide.commands("Adding the crates", 1));
    program.assert_features("normal", "kube-cluster", &["testing"]);
    program.assert_features("normal", "tokio", &["macros", "rt-multi-thread"]);
    program.assert_features("normal", "k8s-openapi", &["v1_37"]);

    let operator = Project::new(guide.commands("Adding the crates", 2));
    operator.assert_features("normal,dev", "kube-cluster", &["testing"]);
    operator.assert_features("normal,dev", "tokio", &["macros", "test-util"]);
    assert_eq!(operator.run("cargo tree --edges normal | wc -l"), "1");

    let select_version = guide.commands("The version of the Kubernetes types", 1);
    let scheduler = Project::new(&format!("cargo add --path \"$CHECKOUT/kube-sched\"\n{select_version}"));
    scheduler.assert_features("normal", "k8s-openapi", &["v1_37"]);

    let platform = Project::new(guide.commands("A platform with only its own kinds", 1));
    platform.assert_features("normal", "kube-api", &[]);
    platform.assert_features("normal", "kube", &["client", "runtime"]);
    platform.assert_features("normal", "k8s-openapi", &["v1_37"]);
}

/// A project outside the workspace. It is offline, since the workspace's build has downloaded every crate.
struct Project(TempDir);

impl Project {
    fn new(commands: &str) -> Self {
        let project = Self(TempDir::new().unwrap());
        project.run(&format!("cargo init --name reader --vcs none\n{commands}"));
        project
    }

    /// Asserts that exactly one version of a package is among these kinds of dependencies, and has the features.
    #[track_caller]
    fn assert_features(&self, edges: &str, package: &str, features: &[&str]) {
        let tree = format!("cargo tree --edges {edges} --invert {package} --depth 0 --format '{{p}},{{f}}'");
        let line = self.run(&tree);
        let enabled = Vec::from_iter(line.split(','));

        assert!(line.starts_with(package), "{package} is no dependency");
        assert!(features.iter().all(|feature| enabled.contains(feature)), "expected {features:?}: {line}");
    }

    #[track_caller]
    fn run(&self, commands: &str) -> String {
        let dir = self.0.path().display();
        shell(&format!("cd {dir}; export CARGO_NET_OFFLINE=true CHECKOUT='{CHECKOUT}'\n{commands}")).unwrap()
    }
}
