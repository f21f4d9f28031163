//! Follows `docs/developing/local-clusters.md` from top to bottom as an ordinary user.

use regex::Regex;

use crate::guide::Guide;
use crate::host::{
    INSTALL_SUDO, USER_SHELL, as_root, as_user, boot_laptop, boot_server, server_lan, spawn_in_login_shell,
};
use crate::image::WRITE_APP;
use crate::machine::Machine;
use crate::shell::{assert_contains, assert_refused, eventually, progress};

/// Builds `app:1`, saves it under another name as `app.tar`, and writes the other files of the reader.
const PREPARE: &str = r#"
podman build --tag app:1 app
podman build --tag archived:1 --label archived=true app
podman save --output app.tar archived:1

echo '{kind: Cluster, apiVersion: kind.x-k8s.io/v1alpha4, nodes: [{role: control-plane}, {role: worker}]}' >kind.yaml
"#;

const RUN_REGISTRY: &str = r#"
echo "{version: 0.1, storage: {inmemory: {}}, http: {addr: 'localhost:5001'}}" >registry.yaml
exec docker-registry serve registry.yaml
"#;

/// A user manager's unit as systemd 251 has it.
const PREPARE_OLD_SYSTEMD: &str = r"
printf '[Service]\nExecStart=/bin/true\nDelegate=pids memory\n' >/etc/systemd/system/user@.service
";

const NODES: &str = "kubectl get nodes -o name";

#[test]
#[ignore = "takes minutes: .ci/long developing"]
fn ordinary_user_runs_local_clusters() {
    let programs = ["curl", "podman", "newuidmap", "busybox", "docker-registry"];
    let Some(network) = server_lan(&programs) else { return };
    let reader = Reader { guide: Guide::open("developing/local-clusters.md"), laptop: boot_laptop(&network) };
    reader.run(&format!("{WRITE_APP}{PREPARE}"));

    reader.create_and_manage_nodes();
    reader.create_with_settings();
    reader.reach_services();
    reader.load_images();
    reader.pull_from_registry();
    reader.prune_cache();
    reader.back_up_and_restore();
    reader.use_kind_commands();
    delegate_cpu_controller(&reader.guide, &boot_server(&network, "two"));
    reader.run_rootless_node();
}

struct Reader {
    guide: Guide,
    laptop: Machine,
}

impl Reader {
    fn create_and_manage_nodes(&self) {
        let output = self.follow("Creating a cluster");
        for node in ["dev-control-plane", "dev-worker", "dev-worker2"] {
            assert_matches(&output, &format!("{node} +Ready"));
        }
        assert_eq!(self.run("kubectl config current-context"), "dev");
        assert_eq!(self.run("curl -sS -o /dev/null -w '%{http_code}' localhost:8080"), "404");

        let output = self.follow("Managing the nodes");
        for line in [
            "kubelets +3 of 3 answer",
            "usr$",
            "stopped worker2",
            "stopped dev",
            "dev-worker2 +worker +running",
        ] {
            assert_matches(&output, line);
        }
        assert_eq!(self.run(NODES), "node/dev-control-plane\nnode/dev-worker2\nnode/dev-worker3");
        self.run("kubectl wait nodes --all --for condition=Ready --timeout 1m");
        self.run("test ! -e .local/share/kube-clusters/dev/nodes/dev-worker");
    }

    fn create_with_settings(&self) {
        self.follow("Settings");

        self.run("kubectl --context staging get ingressclass/nginx crd/gateways.gateway.networking.k8s.io");
        assert_contains(&self.run("kubectl get --raw /version"), &["v1.36."]);
        assert!(!self.run("kubectl api-versions").contains("metrics.k8s.io"));
        assert_contains(&self.run("cat .local/share/kube-clusters/staging/config.yaml"), &["nginx", "1.36"]);

        self.run("cluster delete staging; cluster delete staging --ignore-not-found");
        assert_eq!(self.run("kubectl config get-contexts -o name"), "dev");
    }

    fn reach_services(&self) {
        self.run("kubectl --context dev create service loadbalancer db --tcp 5432");
        eventually(|| as_user(&self.laptop, "cluster list dev | grep 'LoadBalancer default/db'"));

        let output = self.follow("Reaching the cluster");
        for row in [
            r"\d+ +API server",
            "8080 +dev-control-plane:80",
            r"6\d{4} +HTTP ingress",
            r"6\d{4} +HTTPS ingress",
            r"6\d{4} +LoadBalancer default/db:5432",
            r"6\d{4} +NodePort default/db:5432",
        ] {
            assert_matches(&output, &format!("127.0.0.1:{row}$"));
        }
    }

    fn load_images(&self) {
        let output = self.follow("Images");
        for node in ["dev-control-plane", "dev-worker2", "dev-worker3"] {
            assert_contains(&output, &[&format!("{node}: loaded localhost/app:1")]);
        }
        let images = self.run("cluster image list --cluster dev");
        assert!(images.contains("localhost/archived") && !images.contains("localhost/app"), "{images}");

        self.run("kubectl --context dev run db --image localhost/archived:1 --labels app=db");
        let request = "curl -fsS -m 5 $(cluster list dev | awk '/LoadBalancer default/ { print $1 }')";
        assert_eq!(eventually(|| as_user(&self.laptop, request)), "hello\n");
    }

    fn pull_from_registry(&self) {
        self.laptop.spawn("registry", RUN_REGISTRY);
        eventually(|| self.laptop.run("curl -fsS --noproxy '*' localhost:5001/v2/"));

        self.follow("A local registry");
        self.run("kubectl --context build wait pod/app --for condition=Ready --timeout 2m");
        let hosting = self.run("kubectl get configmap local-registry-hosting -n kube-public -o yaml");
        assert_contains(&hosting, &["localhost:5001"]);
    }

    fn prune_cache(&self) {
        assert_matches(&self.follow("The layer cache"), ".* build,dev$");
        self.run("cluster delete build");
    }

    fn back_up_and_restore(&self) {
        self.run("kubectl config use-context dev; kubectl create configmap earlier");
        let (back_up, restore) = self.guide.commands("Backup and restore", 1).split_once("\n\n").unwrap();
        self.run(&format!("{back_up}\nkubectl create configmap later\n{restore}"));

        self.run("kubectl get configmap earlier");
        assert_refused(as_user(&self.laptop, "kubectl get configmap later"), "not found");

        self.run("cluster delete dev");
        assert_matches(&self.follow("The layer cache"), "freed [1-9]");
        assert_eq!(self.run("cluster cache list").lines().count(), 1);
    }

    fn use_kind_commands(&self) {
        let (create, delete) = self.guide.commands("Coming from kind", 1).trim().rsplit_once('\n').unwrap();
        let run = |commands| self.run(&format!("PATH=~/.local/bin:$PATH\n{commands}"));

        run(create);
        assert_eq!(run("kubectl config current-context"), "kind-ci");
        assert_eq!(run(NODES), "node/ci-control-plane\nnode/ci-worker");
        run("kubectl run app --image localhost/app:1");
        run("kubectl wait pod/app --for condition=Ready --timeout 2m");

        run(delete);
        assert_eq!(run("kind get clusters 2>/dev/null; kubectl config get-contexts -o name"), "");
    }

    fn run_rootless_node(&self) {
        // In memory, the default eviction thresholds work on a host whose disk is nearly full.
        self.run("mkdir .local/share/kube");
        self.laptop
            .run("mount -t tmpfs -o uid=59000,gid=59000,mode=700 data /run/home/.local/share/kube")
            .unwrap();

        let start = self.guide.commands("A rootless node", 1);
        spawn_in_login_shell(&self.laptop, "cluster", USER_SHELL, start);
        eventually(|| self.laptop.run("grep KUBECONFIG cluster.log"));

        let second_terminal = self.guide.commands("A rootless node", 2);
        assert_matches(&self.run(second_terminal), r"\S+ +Ready");
        self.run(&format!(
            "{second_terminal}cluster image load app.tar
            kubectl run app --image localhost/archived:1
            kubectl wait pod/app --for condition=Ready --timeout 2m
            kubectl exec app -- /busybox grep hello /index.html"
        ));
    }

    /// Runs the first block below a heading.
    #[track_caller]
    fn follow(&self, heading: &str) -> String {
        self.run(self.guide.commands(heading, 1))
    }

    #[track_caller]
    fn run(&self, commands: &str) -> String {
        let output = as_user(&self.laptop, commands).unwrap();
        progress(&output);
        output.trim().to_owned()
    }
}

fn delegate_cpu_controller(guide: &Guide, server: &Machine) {
    let controllers = || as_root(server, "systemctl show -P DelegateControllers user@1000").unwrap();
    as_root(server, &format!("{PREPARE_OLD_SYSTEMD}{INSTALL_SUDO}")).unwrap();
    assert_eq!(controllers(), "memory pids\n");

    as_root(server, guide.commands("What to install", 1)).unwrap();
    assert_eq!(controllers(), "cpu memory pids\n");
}

/// Asserts that a line of the output starts with a match of the pattern.
#[track_caller]
fn assert_matches(output: &str, pattern: &str) {
    let regex = Regex::new(&format!("(?m)^{pattern}")).unwrap();
    assert!(regex.is_match(output), "expected {pattern:?} in:\n{output}");
}
