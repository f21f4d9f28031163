use kube_cluster_backup::internal::PartialFile;
use kube_cluster_programs::failure::Refusal;
use kube_ctrl::localpath::{DRIVER, PROVISIONER};
use kube_store::{MemoryStore, StoreExt, snapshot};
use serde_json::{Value, json};

use super::info::NODE_ANNOTATION;
use super::plan::{
    ClusterFacts, MoveAction, MoveStep, VolumeCopy, VolumeFacts, node_and_path, plan, plan_path_update,
};
use super::*;
use crate::procedures::testing::checked_text;

struct Fixture {
    request: VolumeMove,
    cluster: ClusterFacts,
    facts: VolumeFacts,
}

impl Fixture {
    fn new() -> Self {
        let annotations = json!({"pv.kubernetes.io/provisioned-by": PROVISIONER, NODE_ANNOTATION: "old"});
        let volume = json!({"metadata": {"name": "v", "uid": "1", "annotations": annotations}, "spec": {
            "local": {"path": "/old/v"}, "persistentVolumeReclaimPolicy": "Delete",
            "claimRef": {"namespace": "default", "name": "db-data", "uid": "2"}}});

        let mut cluster = ClusterFacts::default();
        cluster.volumes.insert("v".into(), volume);
        cluster.nodes.insert("new".into(), json!({"metadata": {"labels": {HOSTNAME: "host"}}}));

        let pod = json!({"spec": {"nodeName": "old", "volumes": [{"name": "data", "ephemeral": {}}]}});
        let facts = VolumeFacts {
            name: "v".into(),
            claim: json!({"metadata": {"name": "db-data", "uid": "2"}}),
            pods: [("db".into(), pod)].into(),
            copy: VolumeCopy { path: "/new/v".into(), bytes: Some(0), empty: false },
        };
        Self { request: VolumeMove::new(VolumeSelection::OfNode("old".into()), "new"), cluster, facts }
    }

    fn volume(&mut self) -> &mut Value {
        self.cluster.volumes.get_mut("v").unwrap()
    }

    fn plan(&self) -> Result<Vec<MoveStep>, Refusal> {
        self.cluster.select(&self.request)?;
        plan(&self.request, &self.cluster, &self.facts)
    }

    fn apply(&mut self, step_count: usize) {
        self.execute(self.plan().unwrap(), step_count);
    }

    fn execute(&mut self, steps: Vec<MoveStep>, step_count: usize) {
        for MoveStep { name, action } in steps.into_iter().take(step_count) {
            match action {
                MoveAction::Save(volume) => drop(self.cluster.saved.insert(name, volume)),
                MoveAction::Delete { .. } => self.cluster.volumes.clear(),
                MoveAction::Create(volume) => assert!(self.cluster.volumes.insert(name, volume).is_none()),
                MoveAction::DeleteSaved => self.cluster.saved.clear(),
                MoveAction::AnnotateFile(_) => panic!("the volume is a directory"),
            }
        }
    }
}

#[test]
fn volume_move_resumes_after_each_step() {
    for step_count in 0..4 {
        let mut fixture = Fixture::new();
        fixture.apply(step_count);
        fixture.apply(usize::MAX);
        assert!(fixture.cluster.saved.is_empty());

        let volume = fixture.volume();
        assert_eq!(node_and_path("v", volume), "new:/new/v");
        assert_eq!(pinned_host(volume), Some("host"));
        assert_eq!(volume["spec"]["claimRef"]["uid"], "2");
    }
}

#[test]
fn volume_path_update_resumes_after_each_step_and_changes_only_the_path() {
    for step_count in 0..4 {
        let mut fixture = Fixture::new();
        let mut expected = fixture.volume()["spec"].clone();
        expected["local"]["path"] = json!("/moved/v");

        for count in [step_count, usize::MAX] {
            fixture.execute(plan_path_update(&fixture.cluster, "v", "/moved/v"), count);
        }
        assert!(fixture.cluster.saved.is_empty());
        assert_eq!(fixture.volume()["spec"], expected);
    }
}

#[test]
fn volume_path_update_leaves_reclaimed_volume_and_users_move_alone() {
    let mut fixture = Fixture::new();
    fixture.volume()["status"] = json!({"phase": "Released"});
    assert!(plan_path_update(&fixture.cluster, "v", "/moved/v").is_empty());

    for step_count in 0..3 {
        let mut fixture = Fixture::new();
        fixture.apply(step_count);
        assert!(plan_path_update(&fixture.cluster, "v", "/old/v").is_empty());
    }
}

#[test]
fn volume_move_needs_unused_volume_and_its_copy() {
    let check = |cause: &str, change: fn(&mut Fixture)| {
        let mut fixture = Fixture::new();
        change(&mut fixture);
        let refusal = fixture.plan().unwrap_err();

        fixture.request.force = true;
        let text = checked_text(refusal, fixture.plan());
        assert!(text.contains(cause), "{text}");
    };

    check("there is no node", |it| it.cluster.nodes.clear());
    check("has no built-in volumes", |it| it.cluster.volumes.clear());
    check("is being deleted", |it| it.volume()["metadata"]["deletionTimestamp"] = json!("now"));
    check("would delete the copy", |it| it.facts.claim = Value::Null);
    check("the pod db uses v", |it| it.cluster.nodes.extend([("old".into(), json!({}))]));
    check("new:/new/v does not exist", |it| it.facts.copy.bytes = None);
    check("is not a directory", |it| it.facts.copy.bytes = Some(4096));
    check("is empty", |it| it.facts.copy.empty = true);
    check("has 4096 of 1048576 bytes", |it| {
        it.volume()["spec"]["csi"] = json!({"driver": DRIVER});
        it.facts.claim["status"] = json!({"capacity": {"storage": "1Mi"}});
        it.facts.copy.bytes = Some(4096);
    });

    // The move was interrupted after it had deleted the PersistentVolume.
    check("the pod db uses v", |it| {
        it.apply(2);
        it.cluster.nodes.insert("old".into(), json!({}));
    });
    check("delete the ConfigMap kube-system/volume-move-v", |it| {
        it.apply(2);
        it.facts.claim = Value::Null;
    });
}

#[tokio::test]
async fn backup_locates_volumes_of_each_kind() {
    let cases = [
        (json!({"spec": {"hostPath": {"path": "/a"}}}), "/a"),
        (json!({"spec": {"nfs": {"server": "nas", "path": "/a"}}}), "NFS nas:/a"),
        (json!({"spec": {"csi": {"driver": "other", "volumeHandle": "a"}}}), "CSI other a"),
        (json!({"spec": {"csi": {"driver": DRIVER, "volumeHandle": "a"}}}), "DATA_DIR/volumes/a"),
        (Value::Null, "encrypted: see `cluster volume list`"),
    ];
    let store = MemoryStore::new();
    for (index, (volume, _)) in cases.iter().enumerate() {
        store.put(format!("/registry/core/persistentvolumes/{index}"), volume.to_string()).await.unwrap();
    }

    let dir = tempfile::tempdir().unwrap();
    let file = PartialFile::create(dir.path()).unwrap();
    snapshot::save_current(&store, file.as_file().try_clone().unwrap()).await.unwrap();

    let volumes = stored::in_snapshot(file).await.unwrap();
    let locations = Vec::from_iter(volumes.into_iter().map(|volume| volume.location));
    assert_eq!(locations, cases.map(|(_, location)| location));
}
