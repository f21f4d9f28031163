//! Tests etcd authentication, role permissions and client certificates.

use etcd_client::{
    Certificate, Client, ConnectOptions, Identity, Permission, PermissionType, RoleRevokePermissionOptions,
    TlsOptions, UserAddOptions,
};

use super::{StoreProcess, error_message};
use crate::certs::TestCa;

#[tokio::test]
async fn auth_enforces_role_permissions_per_user() {
    let server = StoreProcess::start().await;
    let mut client = server.client().await;
    client.user_add("root", "secret", None).await.unwrap();
    client.user_add("ann", "first", None).await.unwrap();
    client.user_add("nobody", "", Some(UserAddOptions::new().with_no_pwd())).await.unwrap();
    assert_eq!(
        error_message(client.user_add("ann", "x", None).await),
        "etcdserver: user name already exists"
    );
    client.role_add("root").await.unwrap();
    client.role_add("web").await.unwrap();
    let permission = Permission::new(PermissionType::Readwrite, "web/").with_prefix();
    client.role_grant_permission("web", permission.clone()).await.unwrap();
    client.role_grant_permission("web", Permission::read("shared")).await.unwrap();
    assert_eq!(client.role_get("web").await.unwrap().permissions().len(), 2);
    client.user_grant_role("root", "root").await.unwrap();
    client.user_grant_role("ann", "web").await.unwrap();
    assert_eq!(client.user_get("ann").await.unwrap().roles(), ["web"]);
    assert_eq!(client.user_list().await.unwrap().users(), ["ann", "nobody", "root"]);
    assert_eq!(client.role_list().await.unwrap().roles(), ["root", "web"]);
    client.user_change_password("ann", "second").await.unwrap();
    client.auth_enable().await.unwrap();

    assert_eq!(error_message(client.put("web/a", "1", None).await), "etcdserver: user name is empty");
    let auth_failed = "etcdserver: authentication failed, invalid user ID or password";
    assert_eq!(error_message(server.connect_as("ann", "first").await), auth_failed);
    let mut ann = server.connect_as("ann", "second").await.unwrap();
    ann.put("web/a", "1", None).await.unwrap();
    ann.get("shared", None).await.unwrap();
    let denied = "etcdserver: permission denied";
    assert_eq!(error_message(ann.put("shared", "1", None).await), denied);
    assert_eq!(error_message(ann.get("secret", None).await), denied);
    assert_eq!(error_message(ann.user_add("eve", "x", None).await), denied);

    let mut root = server.connect_as("root", "secret").await.unwrap();
    root.put("secret", "1", None).await.unwrap();
    let prefix = RoleRevokePermissionOptions::new().with_prefix();
    root.role_revoke_permission("web", "web/", Some(prefix)).await.unwrap();
    ann.refresh_token().await.unwrap();
    assert_eq!(error_message(ann.put("web/a", "2", None).await), denied);
    root.user_revoke_role("ann", "web").await.unwrap();
    root.user_delete("ann").await.unwrap();
    root.role_delete("web").await.unwrap();
    assert_eq!(error_message(root.role_get("web").await), "etcdserver: role name not found");
    root.auth_disable().await.unwrap();
    client.put("web/a", "3", None).await.unwrap();
}

#[tokio::test]
async fn tls_listener_requires_client_certificate() {
    let dir = tempfile::tempdir().unwrap();
    let mut ca = TestCa::new(dir.path());
    ca.sign("server", "localhost");
    ca.sign("client", "client.example");
    let extra_args = [
        format!("--cert-file={}", ca.file("server", "crt")),
        format!("--key-file={}", ca.file("server", "key")),
        format!("--trusted-ca-file={}", dir.path().join("ca.crt").display()),
        "--client-cert-auth=true".to_owned(),
    ];
    let server = StoreProcess::spawn(dir, "https", &extra_args);
    let read = |name: &str, kind: &str| std::fs::read(ca.file(name, kind)).unwrap();
    let trust_ca =
        TlsOptions::new().ca_certificate(Certificate::from_pem(read("ca", "crt"))).domain_name("localhost");
    let identity = Identity::from_pem(read("client", "crt"), read("client", "key"));
    let options = |tls| Some(ConnectOptions::new().with_tls(tls));
    let mut client = server.wait_ready(options(trust_ca.clone().identity(identity))).await;
    client.put("a", "over TLS", None).await.unwrap();
    assert_eq!(client.get("a", None).await.unwrap().kvs()[0].value(), b"over TLS");
    let mut anonymous = Client::connect([&server.address], options(trust_ca)).await.unwrap();
    anonymous.get("a", None).await.unwrap_err();
}
