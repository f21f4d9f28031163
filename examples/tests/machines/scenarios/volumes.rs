//! Follows `docs/workloads/storage.md` with a PostgreSQL that has a volume of each built-in StorageClass.

use std::fs;
use std::sync::Arc;

use test_support::{require_programs, require_root};

use crate::cluster::BINARY;
use crate::guide::Guide;
use crate::image;
use crate::machine::Machine;
use crate::network::Network;
use crate::shell::{Output, assert_refused, ensure, eventually, progress, shell};

pub(super) const FLAGS: &str =
    "--no-demo --eviction-hard 'nodefs.available<20Mi' --image-gc-high-threshold 100";
pub(super) const CHECKSUM: &str = "select count(*), md5(string_agg(value, ',' order by id)) from items";

/// Writes the manifest, and a layer with a shell and the C library. PostgreSQL is mounted from its conda prefix.
const PREPARE: &str = r#"
prefix=$(dirname "$(dirname "$(realpath "$(command -v postgres)")")")
install -D "$(command -v busybox)" layer/bin/sh
ldd "$prefix"/bin/{postgres,initdb,psql} | grep -oP '\s\K(/usr)?/lib\S+' | sort -u | xargs cp --parents -t layer
mkdir layer/etc
echo postgres:x:999:999::/:/bin/sh >layer/etc/passwd

echo secret >password
cat >postgres.yaml <<YAML
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: postgres}
spec:
  selector: {matchLabels: {app: postgres}}
  template:
    metadata: {labels: {app: postgres}}
    spec:
      securityContext: {runAsUser: 999, fsGroup: 999, fsGroupChangePolicy: OnRootMismatch}
      containers:
      - name: postgres
        image: localhost/postgres:1
        command: [sh, -ec, 'test -e /data/pg || initdb --data-checksums --waldir /wal/pg --wal-segsize 1; exec postgres -k ""']
        volumeMounts: [{name: data, mountPath: /data}, {name: wal, mountPath: /wal}, {name: prefix, mountPath: $prefix, readOnly: true}]
      volumes: [{name: prefix, hostPath: {path: $prefix}}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
  - metadata: {name: wal}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 64Mi}}, storageClassName: local-sized}
YAML
"#;

/// Lets a move delete a PersistentVolume, but not create its replacement.
const DENY_VOLUMES: &str = "kubectl apply -f - <<YAML
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: deny}
spec:
  matchConstraints:
    resourceRules: [{apiGroups: [''], apiVersions: [v1], operations: [CREATE], resources: [persistentvolumes, secrets]}]
  validations: [{expression: request.dryRun && object.kind != 'Secret'}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: deny}
spec: {policyName: deny, validationActions: [Deny]}
YAML";

#[test]
#[ignore = "takes minutes: .ci/long volumes"]
fn postgres_returns_on_new_machine() {
    if !require_root() || !require_programs(&["kubectl", "restic", "postgres", "busybox"]) {
        return;
    }
    let network = network_with_postgres();

    let one = Machine::power_on(&network, "one");
    let rows = fill_and_back_up(&one);
    drop(one);
    network.run("rm -r one").unwrap();

    let two = Machine::power_on(&network, "two");
    restore(&two);
    assert_eq!(query(&two, CHECKSUM), rows);

    let worker = Machine::power_on(&network, "worker");
    move_to_worker(&two, &worker);
    assert_eq!(query(&two, CHECKSUM), rows);

    change_path(&two, &worker);
    assert_eq!(query(&two, CHECKSUM), rows);

    replace_claims(&two, &worker);
    report_read_only_disk(&worker);
    uninstall(&worker);
}

/// Returns a network whose directory has PostgreSQL's `image.tar` and `postgres.yaml`.
pub(super) fn network_with_postgres() -> Arc<Network> {
    let network = Arc::new(Network::new());
    let config = r#"{"Env": ["PATH=$prefix/bin:/bin", "PGDATA=/data/pg"]}"#;
    let archive = image::archive(&["localhost/postgres:1"], config);
    shell(&format!("cd {}\n{PREPARE}\n{archive}", network.dir())).unwrap();
    network
}

/// Returns the checksum of the rows in the backup.
fn fill_and_back_up(one: &Machine) -> String {
    start(one, FLAGS);
    eventually(|| run(one, "kubectl apply -f ../postgres.yaml"));
    query(
        one,
        "create table if not exists items as select id, md5(random()::text) as value from generate_series(1, 20000) id",
    );
    let rows = query(one, CHECKSUM);
    assert!(rows.starts_with("20000|"), "{rows}");

    let output = run(one, &commands("Backing up volumes").concat()).unwrap();
    assert_lists_volumes(&output, "one/data/volumes");

    query(one, "delete from items");
    rows
}

fn restore(two: &Machine) {
    let [cluster, data, move_volumes] = commands("Restoring volumes on a new machine").try_into().unwrap();
    assert_lists_volumes(&run(two, &cluster).unwrap(), "one/data/volumes");
    run(two, &format!("OLD=one VOLUMES=$PWD/disk\n{data}")).unwrap();

    start(two, &format!("{FLAGS} --local-storage-path disk"));
    eventually(|| run(two, "kubectl get --raw /api/v1/nodes/two/proxy/healthz"));
    assert_refused(run(two, "cluster volume move --from one --to two"), "kubectl delete node one");

    run(two, &format!("OLD=one\n{move_volumes}")).unwrap();
    assert_lists_volumes(&run(two, "cluster backup").unwrap(), "two/disk");
}

fn move_to_worker(two: &Machine, worker: &Machine) {
    join(two, worker);

    let backup = commands("Backing up volumes");
    let (stop_and_back_up, scale_up) = backup[2].trim().rsplit_once('\n').unwrap();
    run(two, &format!("VOLUMES=$PWD/disk\n{stop_and_back_up}")).unwrap();

    let [copy, move_volume] = commands("Moving a volume").try_into().unwrap();
    for name in entries(two, "disk") {
        let move_volume = format!("PV={name} NODE=worker\n{move_volume}");
        assert_refused(run(two, &move_volume), "does not exist");
        run(worker, &format!("PV={name} OLD=two\n{copy}")).unwrap();

        interrupt_move(two, &move_volume);
        eventually(|| run(two, &move_volume));
    }

    run(two, scale_up).unwrap();
    assert_lists_volumes(&run(two, "cluster volume list").unwrap(), "worker/data/volumes");
    assert_eq!(entries(two, "disk").len(), 2);
}

fn interrupt_move(server: &Machine, command: &str) {
    run(server, DENY_VOLUMES).unwrap();
    eventually(|| run(server, "kubectl create secret generic probe --dry-run=server 2>&1 | grep denied"));

    assert_refused(run(server, command), "repeat the move");
    run(server, "cluster volume list | grep unfinished").unwrap();
    run(server, "kubectl delete validatingadmissionpolicybinding deny").unwrap();
}

/// Restarts the worker with another path, and has it mount its volumes again.
fn change_path(server: &Machine, worker: &Machine) {
    worker.run("kill $(<cluster.pid)").unwrap();
    worker.wait("cluster");
    run(worker, "cluster --clean").unwrap();

    start(worker, "join --local-storage-path disk");
    run(server, "kubectl delete pod postgres-0").unwrap();
}

fn replace_claims(server: &Machine, worker: &Machine) {
    run(
        server,
        "kubectl cordon two; kubectl delete statefulset,pvc --all; kubectl apply -f ../postgres.yaml",
    )
    .unwrap();
    query(server, "select 1");

    eventually(|| ensure(entries(worker, "data/volumes").is_empty(), "the former path has volumes".into()));
    assert_lists_volumes(&run(server, "cluster volume list").unwrap(), "worker/disk");
}

fn report_read_only_disk(worker: &Machine) {
    let status = || run(worker, "cluster status");
    let warning = "worker/disk is read-only";
    assert!(!eventually(status).contains(warning));

    worker.run("mount --bind -o ro disk disk").unwrap();
    assert!(status().unwrap().contains(warning));
    worker.run("umount disk").unwrap();
}

fn uninstall(worker: &Machine) {
    worker.run("test -e data/volumes.json").unwrap();

    let output = run(worker, "cluster leave --force; cluster uninstall --yes").unwrap();
    assert!(output.contains("worker/disk are kept"), "{output}");

    assert_eq!(entries(worker, "disk").len(), 2);
    worker.run("test -s disk/*/pg/PG_VERSION; test ! -e data/volumes.json").unwrap();
}

/// Returns the commands of each block directly below a heading.
fn commands(heading: &str) -> Vec<String> {
    let guide = Guide::excerpt("workloads/storage.md");
    guide.steps_below(heading).iter().map(|step| step.commands.to_owned()).collect()
}

/// Runs a script with the guide's variables.
pub(super) fn run(machine: &Machine, script: &str) -> Output {
    machine.run(&format!(
        "export KUBECONFIG=$PWD/data/admin.kubeconfig NO_PROXY='*' HOME=$PWD
        export RESTIC_REPOSITORY=$PWD/../repository RESTIC_PASSWORD_FILE=$PWD/../password
        NODE={} VOLUMES=$PWD/data/volumes
        cluster() {{ {BINARY} \"$@\" --data-dir $PWD/data; }}\n{script}",
        machine.name
    ))
}

pub(super) fn start(machine: &Machine, arguments: &str) {
    let name = machine.name;
    progress(&format!("{name} starts"));
    machine.spawn(
        "cluster",
        &format!("echo $$ >cluster.pid; exec {BINARY} {arguments} --node-name {name} --data-dir $PWD/data"),
    );

    eventually(|| {
        assert_eq!(machine.exit_code("cluster"), None, "{name} has exited");
        run(machine, "cluster image load ../image.tar")
    });
}

pub(super) fn join(server: &Machine, worker: &Machine) {
    let join = run(server, "cluster token create --print-join-command | grep -o 'join .*--token.*'").unwrap();
    start(worker, join.trim());
    eventually(|| run(server, &format!("kubectl get --raw /api/v1/nodes/{}/proxy/healthz", worker.name)));
}

#[track_caller]
fn query(server: &Machine, sql: &str) -> String {
    query_in(server, "default", sql)
}

#[track_caller]
pub(super) fn query_in(server: &Machine, namespace: &str, sql: &str) -> String {
    let script = format!("kubectl exec -n {namespace} postgres-0 -- psql -h 127.0.0.1 -Atc \"{sql}\"");
    eventually(|| run(server, &script))
}

fn entries(machine: &Machine, dir: &str) -> Vec<String> {
    let entries = fs::read_dir(machine.dir.join(dir)).unwrap();
    let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    names.filter(|name| !name.starts_with('.')).collect()
}

#[track_caller]
fn assert_lists_volumes(output: &str, dir: &str) {
    progress(output);
    for claim in ["default/data-postgres-0", "default/wal-postgres-0"] {
        let is_listed =
            output.lines().any(|line| line.contains(claim) && line.contains(&format!("/{dir}/pvc-")));
        assert!(is_listed, "{claim} is not listed in {dir}");
    }
}
