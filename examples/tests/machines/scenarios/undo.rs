//! Deletes the namespace of a PostgreSQL on a worker, and brings it back as `docs/operating/backups.md` says.

use test_support::{require_programs, require_root};

use super::volumes::{CHECKSUM, FLAGS, join, network_with_postgres, query_in, run, start};
use crate::guide::Guide;
use crate::machine::Machine;
use crate::shell::{assert_contains, assert_refused, eventually, progress};

const HEADING: &str = "A deleted namespace";

const WRITE_CHART: &str = r#"
mkdir -p greeter/templates
echo '{apiVersion: v2, name: greeter, version: 1.0.0}' >greeter/Chart.yaml
cat >greeter/templates/greeting.yaml <<YAML
apiVersion: v1
kind: ConfigMap
metadata: {name: greeter}
data: {{ toJson .Values }}
YAML
"#;

#[test]
#[ignore = "takes minutes: .ci/long undo"]
fn deleted_namespace_returns_with_every_row() {
    if !require_root() || !require_programs(&["kubectl", "postgres", "busybox", "helm", "age-keygen"]) {
        return;
    }
    let network = network_with_postgres();
    let guide = Guide::excerpt("operating/backups.md");
    let server = Machine::power_on(&network, "one");
    let worker = Machine::power_on(&network, "worker");

    start(&server, FLAGS);
    join(&server, &worker);
    let rows = deploy(&server);

    run(&server, "kubectl delete namespace shop").unwrap();
    restart(&server, FLAGS);
    restore_kept(&server, guide.commands(HEADING, 1));
    assert_eq!(query_in(&server, "shop", CHECKSUM), rows);
    upgrade_chart(&server);

    let rows = restore_copy(&server, guide.commands(HEADING, 2));
    restore_encrypted(&server);
    assert_eq!(query_in(&server, "shop-copy", CHECKSUM), rows);
}

/// Runs PostgreSQL on the worker, and returns the checksum of its rows.
fn deploy(server: &Machine) -> String {
    run(server, "kubectl cordon one; kubectl create namespace shop; kubectl create namespace other").unwrap();
    run(server, "kubectl apply --server-side -n shop -f ../postgres.yaml").unwrap();
    run(server, "kubectl create secret generic password -n shop --from-literal password=secret").unwrap();
    run(server, &format!("{WRITE_CHART}helm install greeter ./greeter -n shop --set greeting=hello,old=yes"))
        .unwrap();

    query_in(server, "shop", "create table if not exists items (id int primary key, value text)");
    insert_rows(server, 20_000)
}

/// Fills the table up to `count` rows, and returns their checksum.
fn insert_rows(server: &Machine, count: usize) -> String {
    let rows = format!("select id, md5(random()::text) from generate_series(1, {count}) id");
    query_in(server, "shop", &format!("insert into items {rows} on conflict do nothing"));

    let checksum = query_in(server, "shop", CHECKSUM);
    assert!(checksum.starts_with(&format!("{count}|")), "{checksum}");
    checksum
}

fn restart(server: &Machine, flags: &str) {
    server.run("kill $(<cluster.pid)").unwrap();
    server.wait("cluster");
    start(server, flags);
    eventually(|| run(server, "kubectl get --raw /api/v1/nodes/worker/proxy/healthz"));
}

fn restore_kept(server: &Machine, commands: &str) {
    let (dry_run, restore) = commands.split_once('\n').unwrap();
    assert_contains(&show(server, dry_run), &["would restore", "StatefulSet: postgres"]);
    assert_refused(run(server, "kubectl get namespace shop"), "not found");

    let claims = ["data-postgres-0 gets its data back", "wal-postgres-0 gets its data back", "on worker"];
    assert_contains(&show(server, restore), &claims);
    assert_contains(&show(server, restore), &["restored 0 objects"]);

    let password =
        run(server, "kubectl get secret password -n shop -o jsonpath={.data.password} | base64 -d");
    assert_eq!(password.unwrap(), "secret");
    run(server, "kubectl get namespace other").unwrap();

    // A field that the restore still owned would be a conflict.
    let changed = "sed 's/OnRootMismatch/Always/' ../postgres.yaml";
    run(server, &format!("{changed} | kubectl apply --server-side --dry-run=server -n shop -f -")).unwrap();
}

/// Changes one field and drops another, which needs both the release's Secret and Helm's field manager.
fn upgrade_chart(server: &Machine) {
    assert_contains(
        &show(server, "helm upgrade greeter ./greeter -n shop --set greeting=hi"),
        &["REVISION: 2"],
    );
    let data = run(server, "kubectl get configmap greeter -n shop -o jsonpath={.data}");
    assert_eq!(data.unwrap(), r#"{"greeting":"hi"}"#);
}

/// Restores a backup under another name. The copy gets the volumes once the original has given them up. Returns the
/// checksum of its rows.
fn restore_copy(server: &Machine, command: &str) -> String {
    run(server, "cluster backup before.tar.gz").unwrap();
    assert_refused(run(server, command), "is in use by the PVC shop/data-postgres-0");
    let phase =
        eventually(|| run(server, "kubectl get pod postgres-0 -n shop-copy -o jsonpath={.status.phase}"));
    assert_eq!(phase, "Pending");

    let rows = insert_rows(server, 30_000);
    run(server, "kubectl delete namespace shop --wait=false").unwrap();
    assert_contains(&show(server, command), &["waiting until", "data-postgres-0 gets its data back"]);
    assert_eq!(query_in(server, "shop-copy", CHECKSUM), rows);
    rows
}

fn restore_encrypted(server: &Machine) {
    run(server, "age-keygen -o backup.key").unwrap();
    restart(server, &format!("{FLAGS} --backup-recipient $(age-keygen -y backup.key)"));
    run(server, "kubectl delete namespace shop-copy").unwrap();

    let command = "cluster restore --namespace shop-copy";
    assert_refused(run(server, command), "needs the identity");
    assert_contains(&show(server, &format!("{command} --identity backup.key")), &["gets its data back"]);
}

#[track_caller]
fn show(server: &Machine, command: &str) -> String {
    let output = run(server, command).unwrap();
    progress(&output);
    output
}
