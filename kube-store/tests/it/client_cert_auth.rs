//! Tests of authenticating etcd users by the common name of their client certificate.

use std::sync::Arc;

use kube_store::{EtcdServer, MemoryStore, ServerConfig};
use test_support::require_programs;
use tokio::net::TcpListener;
use tokio::process::Command;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::http_and_tls::{TlsIdentity, config, identity, identity_with_name};
use crate::real_etcd::scratch;

/// An etcdctl client with a client certificate, and a server that requires one.
struct ClientCertFixture {
    dir: tempfile::TempDir,
    endpoint: String,
}

impl ClientCertFixture {
    /// Serves `store` over TLS, and creates a client whose certificate has the common name `name`.
    async fn start(store: &Arc<MemoryStore>, name: &str, client_cert_auth: bool) -> Self {
        let server_identity = identity();
        let client_identity = identity_with_name(name);
        let dir = scratch();
        let TlsIdentity { certificate, key, .. } = &client_identity;
        for (file, text) in
            [("ca", &server_identity.ca_pem), ("crt", certificate), ("key", &key.serialize_pem())]
        {
            std::fs::write(dir.path().join(file), text).unwrap();
        }
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = format!("https://{}", listener.local_addr().unwrap());
        let (_, tls) = watch::channel(config(&server_identity, &client_identity));
        // Use the lowest bcrypt cost, since test passwords need no protection.
        let options = ServerConfig { client_cert_auth, bcrypt_cost: 4, ..ServerConfig::default() };
        let server = EtcdServer::with_config(store.clone(), options);
        tokio::spawn(server.serve_tls(listener, tls, CancellationToken::new()));
        Self { dir, endpoint }
    }

    /// Runs etcdctl, and returns whether it succeeded and its output.
    async fn run(&self, args: &[&str]) -> (bool, String) {
        let mut command = Command::new("etcdctl");
        command.env("ETCDCTL_API", "3").args(["--endpoints", &self.endpoint]).current_dir(self.dir.path());
        command.args(["--cacert", "ca", "--cert", "crt", "--key", "key"]).args(args);
        let output = command.output().await.unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        (output.status.success(), text)
    }

    async fn check(&self, args: &[&str], expected: Result<&str, &str>) {
        let (success, text) = self.run(args).await;
        let expected_text = expected.unwrap_or_else(|text| text);
        assert!(success == expected.is_ok() && text.contains(expected_text), "{args:?}: {text}");
    }
}

/// Creates the users root and alice, grants alice read-write access to the keys from `a` to `b`, and enables auth.
async fn create_users(root: &ClientCertFixture) {
    for args in [
        &["user", "add", "root:pw"][..],
        &["role", "add", "root"],
        &["user", "grant-role", "root", "root"],
        &["user", "add", "alice:pw"],
        &["role", "add", "keys"],
        &["role", "grant-permission", "keys", "readwrite", "a", "b"],
        &["user", "grant-role", "alice", "keys"],
        &["auth", "enable"],
    ] {
        let (success, text) = root.run(args).await;
        assert!(success, "{args:?}: {text}");
    }
}

/// As with etcd's `--client-cert-auth`, a request without a token is authenticated by the certificate's
/// common name.
#[tokio::test(flavor = "multi_thread")]
async fn client_cert_common_name_authenticates_user() {
    if !require_programs(&["etcdctl"]) {
        return;
    }
    let store = Arc::new(MemoryStore::new());
    let root = ClientCertFixture::start(&store, "root", true).await;
    let alice = ClientCertFixture::start(&store, "alice", true).await;
    create_users(&root).await;
    alice.check(&["put", "a", "1"], Ok("OK")).await;
    alice.check(&["get", "a"], Ok("1")).await;
    alice.check(&["put", "c", "1"], Err("permission denied")).await;
    // Also check delete, user list and watch, which take a different server code path than put and get.
    alice.check(&["del", "c"], Err("permission denied")).await;
    alice.check(&["user", "list"], Err("permission denied")).await;
    alice.check(&["watch", "c"], Err("permission denied")).await;
    root.check(&["user", "list"], Ok("alice")).await;
    alice.check(&["--user", "root:pw", "user", "list"], Ok("alice")).await;
    let bob = ClientCertFixture::start(&store, "bob", true).await;
    bob.check(&["put", "a", "1"], Err("permission denied")).await;
    bob.check(&["lease", "grant", "10"], Err("permission denied")).await;
    let unnamed = ClientCertFixture::start(&store, "alice", false).await;
    unnamed.check(&["put", "a", "1"], Err("user name is empty")).await;
}
