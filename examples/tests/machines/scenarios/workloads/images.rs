//! Follows `docs/workloads/images.md`, with its registries and its proxy on a second machine.

use super::fixtures::{boot_node, build_image};
use crate::guide::Guide;
use crate::machine::Machine;
use crate::node::Node;
use crate::shell::eventually;

/// Three registries with the same images. Those with TLS need a password.
const RUN_REGISTRIES: &str = r#"
ip address add 192.0.2.21/24 dev eth0
openssl req -x509 -newkey rsa:2048 -nodes -keyout tls.key -out tls.crt -subj /CN=registry \
    -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:registry.example,DNS:mirror.example,DNS:outside.example
htpasswd -Bbc users me secret

tls='tls: {certificate: tls.crt, key: tls.key}'
auth='auth: {htpasswd: {realm: test, path: users}}'
serve() {
    echo "{version: 0.1, storage: {filesystem: {rootdirectory: $PWD/images}}, $2}" >$1.yaml
    docker-registry serve $1.yaml &>$1.log &
}
serve private "http: {addr: '192.0.2.11:443', $tls}, $auth"
serve mirror "http: {addr: '192.0.2.11:5000', $tls}, $auth"
serve plain "http: {addr: '192.0.2.21:5000'}"
wait
"#;

/// A proxy that logs each request, and connects it to the private registry.
const RUN_PROXY: &str = r#"
cat >tunnel <<'SH'
while read -r line && [ ${#line} -gt 1 ]; do echo "$line" >>requests; done
printf 'HTTP/1.1 200 OK\r\n\r\n'
exec busybox nc 192.0.2.11 443
SH
exec busybox nc -ll -p 3128 -e sh tunnel
"#;

/// Only the proxy can reach `outside.example`.
const PUSH: &str = r#"
printf '%s\n' '192.0.2.11 registry.example mirror.example proxy.example' '192.0.2.21 registry.lan' >>/etc/hosts
for repository in login plugin proxied direct plain hub/mirrored; do
    podman push --tls-verify=false app:dev registry.lan:5000/$repository:1
done
"#;

/// A stand-in for Docker, which has Podman write Docker's file, with the answers to its prompts.
const INSTALL_DOCKER: &str = r#"
printf '#!/bin/sh\nexec podman "$@" --authfile ~/.docker/config.json -u me -p secret\n' >/usr/local/bin/docker
chmod +x /usr/local/bin/docker
"#;

const INSTALL_PLUGIN: &str = r#"
install /dev/stdin /usr/local/bin/password <<'SH'
#!/bin/sh
cat >/dev/null
echo '{"apiVersion": "credentialprovider.kubelet.k8s.io/v1", "kind": "CredentialProviderResponse",
  "cacheKeyType": "Registry", "auth": {"*.example": {"username": "me", "password": "secret"}}}'
SH
install -D -m 644 /dev/stdin /etc/kubernetes/providers.yaml <<YAML
apiVersion: kubelet.config.k8s.io/v1
kind: CredentialProviderConfig
providers:
- {name: password, apiVersion: credentialprovider.kubelet.k8s.io/v1, matchImages: ['*.example'], defaultCacheDuration: 1m}
YAML
"#;

#[test]
#[ignore = "takes minutes: .ci/long workloads"]
fn images_are_loaded_and_pulled() {
    let Some(node) = boot_node(&["podman", "busybox", "docker-registry", "htpasswd", "openssl"]) else {
        return;
    };
    let guide = Guide::open("workloads/images.md");
    build_image(&node);
    let registries = start_registries(&node);

    node.start_cluster("cluster");
    load_and_remove(&node, &guide);
    log_in(&node, &guide);

    node.run(INSTALL_PLUGIN);
    node.start_cluster(guide.commands("Credential provider plugins", 1));
    node.run_pod("plugin", "registry.example/plugin:1");

    node.run(&format!(
        "cat >/var/lib/kube/registries.yaml <<'YAML'\n{}YAML",
        guide.listing("Mirrors, certificates and plain HTTP", "yaml")
    ));
    node.run_pod("mirrored", "mirrored:1");
    node.run_pod("plain", "registry.lan:5000/plain:1");

    pull_through_proxy(&node, &guide, &registries);
}

fn start_registries(node: &Node) -> Machine {
    let registries = Machine::power_on(&node.network, "two");
    registries.spawn("registries", RUN_REGISTRIES);
    registries.spawn("proxy", RUN_PROXY);
    eventually(|| registries.run("test $(ss -Hlt | wc -l) = 4"));

    node.machine.run("tee /etc/ssl/mirror.crt <../two/tls.crt >>/etc/ssl/certs/ca-certificates.crt").unwrap();
    node.run(PUSH);
    registries
}

fn load_and_remove(node: &Node, guide: &Guide) {
    node.run(guide.commands("Loading images", 1));
    node.run("kubectl rollout status deployment/app --timeout 2m");

    node.assert_prints(guide.commands("Loading images", 2), &["app:dev"]);
    assert!(!node.run("cluster image list").contains("app:dev"));
    node.run("kubectl exec deployment/app -- /busybox true");
}

fn log_in(node: &Node, guide: &Guide) {
    node.run("kubectl run anonymous --image registry.example/login:1");
    node.await_output("kubectl events --for pod/anonymous", "ErrImagePull");
    node.run("kubectl delete pod anonymous");

    node.run(INSTALL_DOCKER);
    node.run(guide.commands("The node's Docker login", 1));
    node.run_pod("login", "registry.example/login:1");
    node.run("rm -r .docker");
}

fn pull_through_proxy(node: &Node, guide: &Guide, proxy: &Machine) {
    node.run("sed -i s/mirror.example:5000:/outside.example:/ /var/lib/kube/registries.yaml");
    node.start_cluster(guide.commands("Proxies", 1));
    node.run_pod("proxied", "outside.example/proxied:1");
    node.run_pod("direct", "registry.lan:5000/direct:1");

    let requests = proxy.run("cat requests").unwrap();
    assert!(
        requests.contains("CONNECT outside.example:443") && !requests.contains("registry.lan"),
        "{requests}"
    );
}
