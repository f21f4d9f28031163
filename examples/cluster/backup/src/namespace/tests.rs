use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use age::secrecy::ExposeSecret;
use jiff::SignedDuration;
use k8s_openapi::api::core::v1::Event;
use kube::{Api, Client, ResourceExt};
use kube_api::encrypt::Encryption;
use kube_api::{ApiServer, User};
use kube_ctrl::localpath::{ERASE_ANNOTATION, PROVISIONER};
use kube_shared_base::Clock;
use kube_store::{MemoryStore, Store, StoreExt, snapshot};
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use super::{KeptNamespace, NamespaceContents, NamespaceKeeper, NamespaceReader};
use crate::{Backup, Restore, RestoreConfig};

const OBJECTS: [&str; 4] = [
    "v1 persistentvolumeclaims/data",
    "v1 secrets/password",
    "v1 services/web",
    "example.com/v1 widgets/blue",
];
const KEY: &str = "YWJjZGVmZ2hpamtsbW5vcHFyc3R1dnd4eXoxMjM0NTY=";
const ROTATED_KEY: &str = "NjU0MzIxenl4d3Z1dHNycXBvbm1sa2ppaGdmZWRjYmE=";

#[derive(Clone, Copy, Debug, PartialEq)]
enum Layout {
    Own,
    Upstream,
}

/// An API server without controllers, which encrypts Secrets, Namespaces and claims.
struct Fixture {
    dir: tempfile::TempDir,
    store: Arc<dyn Store>,
    client: Client,
    keeper: NamespaceKeeper,
}

impl Fixture {
    async fn new(layout: Layout) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let keeper = NamespaceKeeper::new(dir.path(), dir.path().join("backups"), "node");
        fs::create_dir(dir.path().join("pki")).unwrap();
        write_keys(&keeper.encryption_config, KEY);

        let store: Arc<dyn Store> = Arc::new(MemoryStore::new());
        if layout == Layout::Upstream {
            let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "default"}});
            store.put("/registry/namespaces/default", namespace.to_string()).await.unwrap();
        }
        let encryption = Encryption::open(&keeper.encryption_config).await.unwrap();
        let server = ApiServer::builder(store.clone()).encryption(encryption).build().await.unwrap();
        let fixture =
            Self { dir, store, client: Client::new(server.as_user(User::admin()), "default"), keeper };

        let version = json!({
            "name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object"}},
        });
        let names = json!({"plural": "widgets", "kind": "Widget"});
        let spec =
            json!({"group": "example.com", "scope": "Namespaced", "names": names, "versions": [version]});
        let definitions = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
        fixture.create(definitions, "widgets.example.com", json!({"spec": spec})).await;
        settle().await;
        fixture
    }

    async fn send(&self, method: &str, path: &str, body: &Value) -> Value {
        let request =
            http::Request::builder().method(method).uri(path).header("content-type", "application/json");
        self.client.request(request.body(body.to_string().into_bytes()).unwrap()).await.unwrap()
    }

    async fn create(&self, path: &str, name: &str, mut object: Value) {
        object["metadata"]["name"] = name.into();
        self.send("POST", path, &object).await;
    }

    /// Creates a namespace with [`OBJECTS`] and an Event. Its claim names `volume`.
    async fn create_namespace(&self, name: &str, volume: &str) {
        self.create("/api/v1/namespaces", name, json!({})).await;
        let core = |plural: &str| format!("/api/v1/namespaces/{name}/{plural}");

        let resources = json!({"requests": {"storage": "1Gi"}});
        let claim = json!({"accessModes": ["ReadWriteOnce"], "resources": resources, "volumeName": volume});
        self.create(&core("persistentvolumeclaims"), "data", json!({"spec": claim})).await;
        self.create(&core("secrets"), "password", json!({"data": {"key": "c2VjcmV0"}})).await;
        self.create(&core("services"), "web", json!({"spec": {"ports": [{"port": 80}]}})).await;
        self.create(&core("events"), "note", json!({"involvedObject": {"namespace": name}})).await;

        let widgets = format!("/apis/example.com/v1/namespaces/{name}/widgets");
        self.create(&widgets, "blue", json!({"apiVersion": "example.com/v1", "kind": "Widget"})).await;
    }

    async fn create_volume(&self, namespace: &str, policy: &str, annotations: Value) {
        let spec = json!({
            "accessModes": ["ReadWriteOnce"],
            "capacity": {"storage": "1Gi"},
            "hostPath": {"path": "/data"},
            "persistentVolumeReclaimPolicy": policy,
            "claimRef": {"namespace": namespace, "name": "data"},
        });
        let volume = json!({"metadata": {"annotations": annotations}, "spec": spec});
        self.create("/api/v1/persistentvolumes", namespace, volume).await;
    }

    async fn create_shop(&self) {
        self.create_namespace("shop", "shop").await;
        self.create_volume("shop", "Delete", json!({"pv.kubernetes.io/provisioned-by": PROVISIONER})).await;
    }

    /// Begins a deletion, and goes on as the namespace controller would.
    async fn begin_deletion(&self, name: &str) {
        let path = format!("/api/v1/namespaces/{name}");
        let mut namespace = self.send("DELETE", &path, &json!({})).await;
        self.send("DELETE", &format!("{path}/secrets"), &json!({})).await;
        namespace["metadata"]["labels"]["updated"] = "true".into();
        self.send("PUT", &path, &namespace).await;
    }

    async fn delete(&self, name: &str) {
        self.begin_deletion(name).await;
        let path = format!("/api/v1/namespaces/{name}");
        let mut namespace = self.send("GET", &path, &json!({})).await;
        namespace["spec"]["finalizers"] = json!([]);
        self.send("PUT", &format!("{path}/finalize"), &namespace).await;
    }

    async fn compact(&self) {
        self.store.compact(self.store.head().await.unwrap()).await.unwrap();
    }

    async fn start_keeper(&self) -> JoinHandle<()> {
        let task = tokio::spawn(self.keeper.clone().run(self.store.clone(), self.client.clone()));
        settle().await;
        task
    }

    async fn kept(&self) -> Vec<KeptNamespace> {
        settle().await;
        KeptNamespace::list(&self.keeper.backup_dir).unwrap()
    }

    async fn read(&self, file: &Path) -> NamespaceContents {
        NamespaceReader::new(self.dir.path()).read(file, "shop").await.unwrap()
    }

    async fn warnings(&self) -> Vec<String> {
        self.events("NamespaceNotKept").await
    }

    async fn events(&self, reason: &str) -> Vec<String> {
        settle().await;
        let events = Api::<Event>::default_namespaced(self.client.clone()).list(&Default::default()).await;
        let has_reason = |event: &Event| event.reason.as_deref() == Some(reason);
        events.unwrap().into_iter().filter(has_reason).filter_map(|event| event.message).collect()
    }

    async fn save_snapshot(&self) -> PathBuf {
        let path = self.dir.path().join("snapshot.db");
        snapshot::save_current(&*self.store, File::create_new(&path).unwrap()).await.unwrap();
        path
    }
}

/// Lets every task run until it waits. Paused time does not advance during blocking work.
async fn settle() {
    tokio::time::sleep(Duration::from_secs(5)).await;
}

fn write_keys(path: &Path, secret: &str) {
    let providers = json!([{"aesgcm": {"keys": [{"name": "key", "secret": secret}]}}, {"identity": {}}]);
    let configuration = json!({
        "apiVersion": "apiserver.config.k8s.io/v1",
        "kind": "EncryptionConfiguration",
        "resources": [{"resources": ["secrets", "namespaces", "persistentvolumeclaims"], "providers": providers}],
    });
    fs::write(path, configuration.to_string()).unwrap();
}

fn object_names(contents: &NamespaceContents) -> Vec<String> {
    let name = |saved: &super::SavedObject| {
        format!("{} {}/{}", saved.resource.api_version, saved.resource.plural, saved.object.name_any())
    };
    contents.objects.iter().map(name).collect()
}

#[track_caller]
fn assert_whole_shop(contents: &NamespaceContents) {
    assert_eq!(contents.unreadable, []);
    assert_eq!(object_names(contents), OBJECTS);
    assert_eq!(contents.objects[0].object.data["status"]["phase"], "Pending");
    assert_eq!(contents.objects[1].object.data["data"]["key"], "c2VjcmV0");
    assert_eq!(contents.volumes.iter().map(ResourceExt::name_any).collect::<Vec<_>>(), ["shop"]);
    assert_eq!(contents.namespace.name_any(), "shop");
    assert_eq!(contents.namespace.metadata.deletion_timestamp, None);
}

#[tokio::test(start_paused = true)]
async fn kept_namespace_stays_encrypted_and_is_readable_after_key_rotation() {
    for layout in [Layout::Own, Layout::Upstream] {
        let fixture = Fixture::new(layout).await;
        fixture.create_shop().await;
        fixture.create_namespace("shop-2", "").await;
        fixture.compact().await;
        fixture.start_keeper().await;
        fixture.delete("shop").await;

        let [kept] = fixture.kept().await.try_into().unwrap();
        assert_eq!(fs::metadata(&kept.path).unwrap().permissions().mode() & 0o777, 0o600);
        let archive = flate2::read::GzDecoder::new(File::open(&kept.path).unwrap());
        let text =
            String::from_utf8_lossy_owned(kube_shared_base::bounded::read_to_end(archive, 1 << 24).unwrap());
        assert!(text.contains("customresourcedefinitions/widgets.example.com"));
        assert!(!text.contains("c2VjcmV0") && !text.contains("shop-2") && !text.contains("/events/"));

        write_keys(&fixture.keeper.encryption_config, ROTATED_KEY);
        let contents = fixture.read(&kept.path).await;
        assert_whole_shop(&contents);
        assert_eq!(contents.saved_at, Some(kept.time));
        assert_eq!(fixture.warnings().await, [""; 0]);

        let refusal = Restore::stage(&kept.path, fixture.dir.path(), &RestoreConfig::new(kept.time)).await;
        assert!(refusal.unwrap_err().to_string().ends_with("restore it with --namespace shop"));
        assert!(text.contains(r#""format": 2"#), "release 0.1.3 would accept the file");
    }
}

#[tokio::test(start_paused = true)]
async fn namespace_is_kept_only_if_a_volume_outlives_it() {
    let fixture = Fixture::new(Layout::Own).await;
    fixture.start_keeper().await;
    fixture.create_shop().await;

    let erased = json!({"pv.kubernetes.io/provisioned-by": PROVISIONER, ERASE_ANNOTATION: "true"});
    fixture.create_volume("erased", "Delete", erased.clone()).await;
    fixture.create_volume("retained", "Retain", erased).await;
    fixture.create_volume("foreign", "Retain", json!({})).await;
    let claims = [("erased", "erased"), ("retained", "retained"), ("foreign", "foreign"), ("thief", "shop")];
    for (name, volume) in claims {
        fixture.create_namespace(name, volume).await;
        fixture.delete(name).await;
    }

    let [kept] = fixture.kept().await.try_into().unwrap();
    assert_eq!(kept.name, "retained");
    assert_eq!(fixture.warnings().await, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn namespace_deleted_while_keeper_was_stopped_is_kept_once() {
    for is_finished in [false, true] {
        let fixture = Fixture::new(Layout::Own).await;
        fixture.create_shop().await;
        fixture.compact().await;
        if is_finished {
            fixture.delete("shop").await;
        } else {
            fixture.begin_deletion("shop").await;
        }

        fixture.start_keeper().await.abort();
        let [kept] = fixture.kept().await.try_into().unwrap();
        assert_whole_shop(&fixture.read(&kept.path).await);

        fixture.compact().await;
        fixture.start_keeper().await;
        assert_eq!(fixture.kept().await, [kept]);
        assert_eq!(fixture.warnings().await, [""; 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn namespace_deleted_twice_is_kept_twice_until_it_expires() {
    let mut fixture = Fixture::new(Layout::Own).await;
    fixture.keeper.clock =
        Clock::starting_at(fixture.keeper.clock.now() + SignedDuration::from_mins(72 * 60 - 30));
    fixture.start_keeper().await;
    fixture.create_shop().await;
    fixture.delete("shop").await;
    fixture.create("/api/v1/namespaces", "shop", json!({})).await;
    fixture.delete("shop").await;
    assert_eq!(fixture.kept().await.len(), 2);

    tokio::time::sleep(Duration::from_hours(1)).await;
    assert_eq!(fixture.kept().await, []);
}

#[tokio::test(start_paused = true)]
async fn failure_to_keep_a_namespace_is_an_event_and_leaves_no_file() {
    for cause in ["no longer has the revision", "larger than the limit", "Not a directory"] {
        let mut fixture = Fixture::new(Layout::Own).await;
        fixture.create_shop().await;
        fixture.begin_deletion("shop").await;
        match cause {
            "no longer has the revision" => fixture.compact().await,
            "larger than the limit" => fixture.keeper.max_namespace_bytes = 2000,
            _ => fs::write(&fixture.keeper.backup_dir, "").unwrap(),
        }

        fixture.start_keeper().await;
        let [warning] = fixture.warnings().await.try_into().unwrap();
        assert!(warning.contains(cause), "{warning}");
        for entry in fixture.dir.path().read_dir().unwrap() {
            let path = entry.unwrap().path();
            assert!(path.ends_with("pki") || path.is_file(), "{}", path.display());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn keeper_retries_failed_writes_within_its_memory_limit() {
    for (limit, expected) in [(1 << 20, 2), (100 << 10, 1)] {
        let mut fixture = Fixture::new(Layout::Own).await;
        fixture.keeper.max_namespace_bytes = limit;
        fs::write(&fixture.keeper.backup_dir, "").unwrap();
        fixture.start_keeper().await;

        for name in ["bank", "shop"] {
            fixture.create_namespace(name, name).await;
            fixture
                .create_volume(name, "Delete", json!({"pv.kubernetes.io/provisioned-by": PROVISIONER}))
                .await;
            fixture.delete(name).await;
        }
        assert_eq!(fixture.warnings().await.len(), 2);

        fixture.compact().await;
        fs::remove_file(&fixture.keeper.backup_dir).unwrap();
        tokio::time::sleep(Duration::from_mins(2)).await;
        assert_eq!(fixture.kept().await.len(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn keeper_evicts_the_largest_file_with_an_event() {
    let fixture = Fixture::new(Layout::Own).await;
    let dir = fixture.keeper.backup_dir.join(super::kept::DIRECTORY);
    fs::create_dir_all(&dir).unwrap();

    // The files are sparse.
    let disk = rustix::fs::statvfs(&dir).unwrap();
    for (name, hours, bytes) in [("small", 2, 1), ("large", 1, disk.f_blocks * disk.f_frsize / 10)] {
        let time = fixture.keeper.clock.now() - SignedDuration::from_hours(hours);
        File::create(dir.join(super::kept::file_name(name, "0", time))).unwrap().set_len(bytes).unwrap();
    }

    fixture.start_keeper().await;
    let [kept] = fixture.kept().await.try_into().unwrap();
    assert_eq!(kept.name, "small");
    let [event] = fixture.events("KeptNamespaceEvicted").await.try_into().unwrap();
    assert!(event.contains("namespace large"), "{event}");
}

#[tokio::test(start_paused = true)]
#[expect(deprecated, reason = "`age-keygen` still makes X25519 keys by default")]
async fn kept_namespace_has_keys_from_outside_the_data_directory_only_for_recipients() {
    for has_recipient in [false, true] {
        let mut fixture = Fixture::new(Layout::Own).await;
        let outside = tempfile::tempdir().unwrap();
        let key_file = outside.path().join("keys.yaml");
        fs::rename(&fixture.keeper.encryption_config, &key_file).unwrap();
        fixture.keeper.encryption_config.clone_from(&key_file);

        let identity = age::x25519::Identity::generate();
        let identity_file = outside.path().join("identity");
        fs::write(&identity_file, identity.to_string().expose_secret()).unwrap();
        if has_recipient {
            fixture.keeper.recipients.push(identity.to_public().to_string().parse().unwrap());
        }

        fixture.create_shop().await;
        fixture.start_keeper().await;
        fixture.delete("shop").await;
        let [kept] = fixture.kept().await.try_into().unwrap();

        let mut reader = NamespaceReader::new(fixture.dir.path());
        let error = reader.read(&kept.path, "shop").await.unwrap_err().to_string();
        if has_recipient {
            assert!(error.contains("needs the identity"), "{error}");
            reader.identity = Some(identity_file);
        } else {
            assert!(error.contains("there is no EncryptionConfiguration"), "{error}");
            reader.encryption_config = key_file;
        }
        assert_whole_shop(&reader.read(&kept.path, "shop").await.unwrap());
    }
}

#[tokio::test(start_paused = true)]
async fn namespace_is_read_from_backup_and_snapshot_despite_bad_objects() {
    for layout in [Layout::Own, Layout::Upstream] {
        let fixture = Fixture::new(layout).await;
        fixture.create_shop().await;
        fixture.create_namespace("shop-2", "shop").await;

        // The pages of a list hold fewer objects than this.
        let prefix = if layout == Layout::Own { "/registry/core/secrets" } else { "/registry/secrets" };
        let values = ["k8s:enc:aesgcm:v1:lost:x", "garbage", "[]", "{}"];
        for (number, value) in values.iter().cycle().take(40).enumerate() {
            fixture.store.put(format!("{prefix}/shop/bad-{number:02}"), *value).await.unwrap();
        }

        let snapshot = fixture.save_snapshot().await;
        let backup = fixture.dir.path().join("backup.tar.gz");
        Backup::new(fixture.dir.path(), "node", fixture.keeper.clock.now())
            .write(&snapshot, &backup)
            .unwrap();

        for file in [&snapshot, &backup] {
            let mut contents = fixture.read(file).await;
            let unreadable: Vec<_> = contents.unreadable.drain(..).map(|object| object.name).collect();
            assert_eq!(unreadable, Vec::from_fn(40, |number| format!("secrets/bad-{number:02}")));
            assert_whole_shop(&contents);
            assert_eq!(contents.saved_at.is_some(), file == &backup);

            let reader = NamespaceReader::new(fixture.dir.path());
            assert_eq!(reader.read(file, "shop-2").await.unwrap().volumes, []);
            let error = reader.read(file, "sho").await.unwrap_err().to_string();
            assert!(error.ends_with("has no namespace sho"), "{error}");
            // Only the backup, which comes next, has keys of its own.
            write_keys(&fixture.keeper.encryption_config, ROTATED_KEY);
        }
    }
}
