//! etcdctl tests of users, roles and permissions.

use super::EtcdctlFixture;

/// Builds etcdctl arguments that authenticate as the given user.
macro_rules! as_user {
    ($user:literal, $($arg:expr),*) => { &["--user", $user, $($arg),*] };
}

async fn with_users() -> Option<EtcdctlFixture> {
    let server = EtcdctlFixture::start().await?;
    for args in [
        &["user", "add", "root:secret"][..],
        &["role", "add", "root"],
        &["user", "grant-role", "root", "root"],
        &["role", "add", "web"],
        &["role", "grant-permission", "web", "read", "/web/", "--prefix"],
        &["role", "grant-permission", "web", "readwrite", "/web/own"],
        &["role", "grant-permission", "web", "write", "/mail"],
        &["user", "add", "alice:pw"],
        &["user", "grant-role", "alice", "web"],
        &["put", "/web/a", "1"],
        &["put", "/secret", "1"],
    ] {
        server.ok(args).await;
    }
    assert_eq!(server.ok(&["auth", "enable"]).await, "Authentication Enabled\n");
    Some(server)
}

#[tokio::test(flavor = "multi_thread")]
async fn auth_enforces_role_permissions() {
    let Some(server) = with_users().await else { return };
    server.fails(&["get", "/web/a"], "user name is empty").await;
    server.fails(as_user!("alice:wrong", "get", "/web/a"), "authentication failed").await;
    server.fails(as_user!("bob:pw", "get", "/web/a"), "authentication failed").await;
    assert_eq!(server.ok(as_user!("alice:pw", "get", "/web/a")).await, "/web/a\n1\n");
    server.ok(as_user!("alice:pw", "get", "/web/", "--prefix")).await;
    server.ok(as_user!("alice:pw", "put", "/web/own", "1")).await;
    server.ok(as_user!("root:secret", "get", "", "--prefix")).await;
    let user = server.ok(as_user!("alice:pw", "user", "get", "alice")).await;
    assert!(user.contains("web"), "{user}");
    server.ok(as_user!("alice:pw", "role", "get", "web")).await;
    server.fails(as_user!("root:secret", "role", "delete", "root"), "invalid auth management").await;
    server.ok(as_user!("root:secret", "role", "revoke-permission", "web", "/web/", "--prefix")).await;
    server.fails(as_user!("alice:pw", "get", "/web/a"), "permission denied").await;
    server.ok(as_user!("root:secret", "user", "revoke-role", "alice", "web")).await;
    server.fails(as_user!("alice:pw", "put", "/web/own", "1"), "permission denied").await;
    server.ok(as_user!("root:secret", "user", "delete", "alice")).await;
    server.fails(as_user!("alice:pw", "get", "/web/own"), "authentication failed").await;
    server.ok(as_user!("root:secret", "auth", "disable")).await;
    server.ok(&["get", "/web/a"]).await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn auth_denies_indirect_key_access_and_admin_commands_to_non_root() {
    let Some(server) = with_users().await else { return };
    let lease = server.ok(as_user!("root:secret", "lease", "grant", "600")).await;
    let lease = lease.split(' ').nth(1).unwrap().to_owned();
    server.ok(as_user!("root:secret", "put", "/secret", "1", "--lease", &lease)).await;
    let with_lease = format!("--lease={lease}");
    for args in [
        &as_user!("alice:pw", "get", "/secret")[..],
        as_user!("alice:pw", "get", "/web/a", "/z"),
        as_user!("alice:pw", "get", "/web/a", "--from-key"),
        as_user!("alice:pw", "get", "", "--prefix"),
        as_user!("alice:pw", "put", "/web/a", "1"),
        as_user!("alice:pw", "put", "/mail", "1", "--prev-kv"),
        as_user!("alice:pw", "put", "/web/own", "1", &with_lease),
        as_user!("alice:pw", "lease", "revoke", &lease),
        as_user!("alice:pw", "lease", "timetolive", &lease, "--keys"),
        as_user!("alice:pw", "del", "/web/own", "/z"),
        as_user!("alice:pw", "watch", "/web/a", "/z"),
        as_user!("alice:pw", "watch", "/secret"),
        as_user!("alice:pw", "compaction", "2"),
        as_user!("alice:pw", "snapshot", "save", "/dev/null"),
        as_user!("alice:pw", "endpoint", "hashkv"),
        as_user!("alice:pw", "defrag"),
        as_user!("alice:pw", "alarm", "list"),
        as_user!("alice:pw", "move-leader", "1"),
        as_user!("alice:pw", "member", "remove", "1"),
        as_user!("alice:pw", "user", "add", "eve:pw"),
        as_user!("alice:pw", "user", "get", "root"),
        as_user!("alice:pw", "role", "grant-permission", "web", "read", "/secret"),
        as_user!("alice:pw", "auth", "disable"),
    ] {
        let (success, text) = server.run(args, "").await;
        assert!(text.contains("permission denied") && !(success && text.contains("OK")), "{args:?}: {text}");
    }
    // A forbidden key is denied in the comparisons, in the executed branch and in the branch that is not executed.
    for txn in [
        "\nput /web/own 1\nget /secret\n\n\n",
        "value(\"/secret\") = \"1\"\n\nput /web/own 1\n\n\n",
        "\nput /web/own 1\n\nget /secret\n\n",
    ] {
        let (success, text) = server.run(as_user!("alice:pw", "txn"), txn).await;
        assert!(!success && text.contains("permission denied"), "{txn:?}: {text}");
    }
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn etcdctl_manages_users_and_roles() {
    let Some(server) = EtcdctlFixture::start().await else { return };
    server.ok(&["user", "add", "ann:first"]).await;
    server.ok(&["user", "add", "--no-password", "by-certificate"]).await;
    assert_eq!(server.ok(&["user", "list"]).await, "ann\nby-certificate\n");
    let (success, text) = server.run(&["user", "passwd", "ann", "--interactive=false"], "second\n").await;
    assert!(success && text.contains("Password updated"), "{text}");
    for role in ["reader", "writer"] {
        server.ok(&["role", "add", role]).await;
    }
    assert_eq!(server.ok(&["role", "list"]).await, "reader\nwriter\n");
    for (kind, key) in
        [("read", &["/a"][..]), ("readwrite", &["/b/", "--prefix"]), ("write", &["/c", "--from-key"])]
    {
        server.ok(&[&["role", "grant-permission", "reader", kind], key].concat()).await;
    }
    let role = server.ok(&["role", "get", "reader"]).await;
    for expected in ["KV Read:", "/a", "[/b/, /b0) (prefix /b/)", "KV Write:", "[/c, <open ended>"] {
        assert!(role.contains(expected), "{role}");
    }
    server.ok(&["role", "revoke-permission", "reader", "/c", "--from-key"]).await;
    assert!(!server.ok(&["role", "get", "reader"]).await.contains("/c"));
    server.ok(&["user", "grant-role", "ann", "reader"]).await;
    assert!(server.ok(&["user", "get", "ann", "--detail"]).await.contains("KV Read:"));
    server.ok(&["role", "delete", "reader"]).await;
    assert!(!server.ok(&["user", "get", "ann"]).await.contains("reader"));
    server.fails(&["role", "get", "reader"], "role name not found").await;
    server.fails(&["role", "add", "writer"], "role name already exists").await;
    server.fails(&["user", "grant-role", "bob", "writer"], "user name not found").await;
    server.fails(&["auth", "enable"], "root user does not exist").await;
    server.ok(&["user", "add", "root:secret"]).await;
    server.ok(&["role", "add", "root"]).await;
    server.ok(&["user", "grant-role", "root", "root"]).await;
    server.ok(&["auth", "enable"]).await;
    server.fails(as_user!("ann:first", "get", "/a"), "authentication failed").await;
    server.fails(as_user!("ann:second", "get", "/a"), "permission denied").await;
    server.ok(as_user!("root:secret", "auth", "disable")).await;
    server.stop().await;
}
