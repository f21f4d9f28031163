//! Tests that a pod needs valid credentials to use an image that another pod pulled with credentials.

use base64::{Engine, engine::general_purpose::STANDARD};

use super::*;
use crate::{Settings, seam::RegistryAuth};

const IMAGE: &str = "example.com/app:1";

struct PrivateImageFixture {
    cluster: KubeletFixture,
    dir: tempfile::TempDir,
    pod_count: std::cell::Cell<usize>,
}

impl PrivateImageFixture {
    /// Creates a fixture whose registry accepts the users `owner` and `partner`. Each user has a Secret of
    /// the same name.
    fn new() -> Self {
        let node = Self {
            cluster: KubeletFixture::new(),
            dir: tempfile::tempdir().expect("a directory"),
            pod_count: 0.into(),
        };
        for user in ["owner", "partner", "stranger"] {
            node.put_secret(user, user);
        }
        node.accept_users(&["owner", "partner"]);
        node
    }

    fn accept_users(&self, users: &[&str]) {
        let login = |user: &&str| RegistryAuth { username: (*user).to_owned(), ..RegistryAuth::default() };
        self.cluster.runtime.require_login(IMAGE, users.iter().map(login).collect());
    }

    fn put_secret(&self, name: &str, user: &str) {
        let config = STANDARD.encode(json!({"auths": {"example.com": {"username": user}}}).to_string());
        let metadata = json!({"name": name, "namespace": "default", "uid": format!("uid-{name}")});
        let data = json!({".dockerconfigjson": config});
        self.cluster.api.put(
            "secrets",
            json!({"metadata": metadata, "type": "kubernetes.io/dockerconfigjson", "data": data}),
        );
    }

    /// Starts a kubelet with these `KubeletConfiguration` fields.
    fn start(&self, fields: &str) -> (CancellationToken, tokio::task::JoinHandle<()>) {
        let text =
            format!("{{apiVersion: kubelet.config.k8s.io/v1beta1, kind: KubeletConfiguration, {fields}}}");
        let image_verification = Settings::from_yaml(&text).expect("valid").agent.image_verification;
        let root_dir = self.dir.path().join("root");
        let log_dir = self.dir.path().join("logs");
        // Disable image garbage collection, so that the host's disk usage cannot affect the test.
        let config = Config { root_dir, log_dir, image_gc_high_percent: 100, ..Config::default() };
        self.cluster.start_with(Config { image_verification, ..config }, Vec::new())
    }

    /// Runs a pod with this container, and returns `Running` or the container's waiting reason.
    async fn run_with(&self, container: Value, volumes: Value, secret: Option<&str>) -> String {
        let name = format!("p{}", self.pod_count.replace(self.pod_count.get() + 1));
        let mut object = pod(&name, "Always", json!([container]));
        object["spec"]["volumes"] = volumes;
        object["spec"]["imagePullSecrets"] = json!(secret.map(|name| [json!({"name": name})]));
        self.cluster.api.put("pods", object);
        let outcome = |pod: &Value| match pod["status"]["containerStatuses"][0]["state"]["waiting"]["reason"]
            .as_str()
        {
            Some(reason) => reason.starts_with("Err").then(|| reason.to_owned()),
            None => (phase(pod) == "Running").then(|| "Running".to_owned()),
        };
        outcome(&self.cluster.wait_for_pod(&name, "decided", |pod| outcome(pod).is_some()).await)
            .unwrap_or_default()
    }

    async fn run(&self, image: &str, policy: &str, secret: Option<&str>) -> String {
        self.run_with(json!({"name": "c", "image": image, "imagePullPolicy": policy}), Value::Null, secret)
            .await
    }
}

#[tokio::test(start_paused = true)]
async fn private_image_requires_credentials_for_any_reference_after_restart() {
    let node = PrivateImageFixture::new();
    let (stop, kubelet) = node.start("");
    assert_eq!(node.run(IMAGE, "IfNotPresent", Some("owner")).await, "Running");
    assert_eq!(node.run(IMAGE, "Never", None).await, "ErrImageNeverPull");
    stop.cancel();
    kubelet.await.expect("the kubelet ends");
    node.start("");
    let status = node.cluster.runtime.images().status(IMAGE).await.expect("an answer").expect("the image");
    for image in [IMAGE, &status.repo_digests[0], &status.id] {
        for secret in [None, Some("stranger")] {
            assert_eq!(node.run(image, "IfNotPresent", secret).await, "ErrImagePull", "{image} {secret:?}");
            assert_eq!(node.run(image, "Never", secret).await, "ErrImageNeverPull", "{image} {secret:?}");
        }
        assert_eq!(node.run(image, "Never", Some("owner")).await, "Running", "{image}");
    }
    assert_eq!(node.run(IMAGE, "Never", Some("partner")).await, "ErrImageNeverPull");
    assert_eq!(node.run(&status.id, "IfNotPresent", Some("partner")).await, "Running");
    assert_eq!(node.run(IMAGE, "Never", Some("partner")).await, "Running");
}

#[tokio::test(start_paused = true)]
async fn private_image_volume_requires_credentials() {
    let node = PrivateImageFixture::new();
    node.start("");
    let container = json!({"name": "c", "image": "web", "volumeMounts": [{"name": "v", "mountPath": "/v"}]});
    let volumes = json!([{"name": "v", "image": {"reference": IMAGE, "pullPolicy": "IfNotPresent"}}]);
    assert_eq!(node.run_with(container.clone(), volumes.clone(), Some("owner")).await, "Running");
    assert_eq!(node.run_with(container, volumes, None).await, "ErrImagePull");
}

#[tokio::test(start_paused = true)]
async fn verified_pull_credentials_skip_registry() {
    let node = PrivateImageFixture::new();
    node.start("");
    assert_eq!(node.run(IMAGE, "IfNotPresent", Some("owner")).await, "Running");
    node.accept_users(&[]);
    node.put_secret("copy", "owner");
    node.put_secret("owner", "rotated");
    for secret in ["copy", "owner"] {
        assert_eq!(node.run(IMAGE, "IfNotPresent", Some(secret)).await, "Running", "{secret}");
    }
    let _outage = node.cluster.api.outage.write().await;
    node.cluster.containers().await.iter().for_each(|c| node.cluster.runtime.exit(&c.id, 1));
    tokio::time::sleep(Duration::from_secs(5)).await;
    let running = node.cluster.containers().await.into_iter().filter(|c| c.state == ContainerState::Running);
    assert_eq!(running.count(), 3, "restarts need no API server");
}

#[tokio::test(start_paused = true)]
async fn anonymous_pull_marks_image_public() {
    let node = PrivateImageFixture::new();
    let public = "example.com/public:1";
    node.start("");
    assert_eq!(node.run(public, "IfNotPresent", Some("owner")).await, "Running");
    assert_eq!(node.run(public, "IfNotPresent", None).await, "Running");
    assert_eq!(node.run(public, "Never", None).await, "Running");
}

#[tokio::test(start_paused = true)]
async fn credential_verification_policy_applies_to_preloaded_images() {
    let allowlist = |pattern| {
        format!("NeverVerifyAllowlistedImages, preloadedImagesVerificationAllowlist: ['{pattern}']")
    };
    for (policy, expected) in [
        ("NeverVerify", [true, true]),
        ("''", [true, false]),
        (&allowlist("example.com/*"), [true, false]),
        (&allowlist("example.com/other"), [false, false]),
        ("AlwaysVerify", [false, false]),
    ] {
        let node = PrivateImageFixture::new();
        let pulled = "example.com/app:2";
        let owner = RegistryAuth { username: "owner".to_owned(), ..RegistryAuth::default() };
        node.cluster.runtime.images().pull(IMAGE, Some(&owner)).await.expect("preloaded");
        let (stop, _) = node.start(&format!("imagePullCredentialsVerificationPolicy: {policy}"));
        for (image, expected) in [IMAGE, pulled].into_iter().zip(expected) {
            assert_eq!(node.run(image, "Always", Some("owner")).await, "Running");
            assert_eq!(node.run(image, "Never", None).await == "Running", expected, "{policy} {image}");
        }
        stop.cancel();
    }
}
