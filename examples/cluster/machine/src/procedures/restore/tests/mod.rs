mod interruption;
mod store_import;

use serde_json::{Value, json};

use super::config_file::ConfigFileSummary;
use super::plan::{
    BackupMetadata, CustomStoreFacts, PreflightResults, RestoreStep, RestoreTargetKind, StoreContents,
    StoreKind,
};
use super::*;
use crate::components::ha::peers::example;
use crate::procedures::testing::checked_text;

/// Returns the plan input for restoring node `one`'s backup on node `two`, or on an empty machine if `role`
/// is `None`.
fn facts(role: Option<RestoreTargetKind>) -> RestorePlanInput {
    RestorePlanInput {
        role: role.unwrap_or_default(),
        node_name: role.map(|_| "two".into()),
        host_name: "host".into(),
        backup: Some(BackupMetadata { node: "one".into(), ..BackupMetadata::default() }),
        ..RestorePlanInput::default()
    }
}

#[track_caller]
fn check(facts: &RestorePlanInput, expected: &str) {
    let forced = plan(&RestorePlanInput { force: true, ..facts.clone() });
    let refusal = plan(facts).err().map(|refusal| checked_text(refusal, forced)).unwrap_or_default();
    assert!(refusal.contains(expected) && refusal.is_empty() == expected.is_empty(), "{facts:?}: {refusal}");
}

#[test]
fn restore_requires_force_unless_other_control_planes_are_stopped() {
    let members = |states| PreflightResults { members: example(states), ..PreflightResults::default() };
    for (preflight, expected) in [
        (PreflightResults::default(), ""),
        (members("ss"), ""),
        (members("qq"), "is running"),
        (members("sr"), "is running"),
        (members("??"), "cannot tell"),
        (PreflightResults { servers: example("r"), ..members("") }, "is running"),
        (PreflightResults { unknown: Some("damaged".into()), ..members("") }, "cannot tell"),
        (PreflightResults { overlap: Some("it overlaps".into()), ..members("") }, "it overlaps"),
    ] {
        for role in [
            None,
            Some(RestoreTargetKind::Founder),
            Some(RestoreTargetKind::JoinedControlPlane),
            Some(RestoreTargetKind::Worker),
        ] {
            let facts = RestorePlanInput { preflight: preflight.clone(), ..facts(role) };
            check(&facts, if role == Some(RestoreTargetKind::Worker) { "is a worker" } else { expected });
            check(&RestorePlanInput { force: true, ..facts }, "");
        }
    }
}

#[test]
fn restore_needs_custom_store_that_is_empty_and_raises_revision() {
    for (contents, can_raise_revision, expected) in [
        (StoreContents::Empty, true, ""),
        (StoreContents::UnfinishedRestore, true, ""),
        (StoreContents::Empty, false, "may miss changes"),
        (StoreContents::Keys, true, "is not empty"),
        (StoreContents::Unknown, false, "may be in use"),
    ] {
        let custom_store = Some(CustomStoreFacts { contents, can_raise_revision });
        check(&RestorePlanInput { custom_store, ..facts(None) }, expected);
    }
}

#[test]
fn restore_refuses_external_ca_change() {
    for (store, ca_differs, plain, forced) in
        [(StoreKind::External, true, "would replace its CA", ""), (StoreKind::External, false, "", "")]
    {
        let facts = RestorePlanInput { store, ca_differs, ..facts(Some(RestoreTargetKind::Founder)) };
        check(&facts, plain);
        check(&RestorePlanInput { force: true, ..facts }, forced);
    }
    assert!(
        report::how_to_start(&RestorePlanInput { store: StoreKind::External, ..facts(None) })
            .contains("without --store")
    );
    assert!(report::how_to_start(&facts(Some(RestoreTargetKind::JoinedControlPlane))).contains("as before"));
}

#[test]
fn restore_on_named_cluster_says_to_start_it_by_name() {
    let facts = RestorePlanInput { is_named_node: true, ..facts(Some(RestoreTargetKind::Founder)) };
    assert_eq!(report::how_to_start(&facts), "start the cluster with `cluster start NAME`");
}

#[test]
fn restore_does_not_apply_another_machines_config() {
    let config = |text| Some(ConfigFileSummary::parse(text, Path::new("/data")));
    let theirs = "node-name: one\nnode-ip: 203.0.113.77\ntoken: a.b\ndata-dir: /data";
    let joined = Some(RestoreTargetKind::JoinedControlPlane);
    let filtered = |keys: &[&'static str]| vec![RestoreStep::CommentOutBackupKeys(keys.to_vec())];
    for (role, own, taken_on, expected, name) in [
        (None, None, "one", filtered(&["token", "node-ip"]), "one"),
        (None, config("node-name: mine"), "one", vec![RestoreStep::KeepOwnConfig], "mine"),
        (Some(RestoreTargetKind::Founder), None, "one", filtered(&["token", "node-name", "node-ip"]), "two"),
        (Some(RestoreTargetKind::Founder), config(""), "one", vec![RestoreStep::KeepOwnConfig], "two"),
        (
            Some(RestoreTargetKind::Founder),
            config(""),
            "two",
            filtered(&["token", "node-name", "node-ip"]),
            "two",
        ),
        (joined, None, "one", vec![RestoreStep::KeepOwnConfig], "two"),
        (
            joined,
            config("address: a"),
            "two",
            vec![RestoreStep::KeepOwnConfig, RestoreStep::CommentOutOwnKeys(vec!["address"])],
            "two",
        ),
    ] {
        let backup =
            Some(BackupMetadata { node: taken_on.into(), config: config(theirs), has_addons: false });
        let facts = RestorePlanInput { config: own, backup, ..facts(role) };
        let mut steps = plan(&facts).unwrap();
        steps.retain(|step| step.to_string().contains("config.yaml"));
        assert_eq!((steps, facts.future_node_name()), (expected, name), "{facts:?}");
    }
}

fn volume(name: &str, node: &str) -> (String, Value) {
    let term =
        json!({"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}]});
    let spec = json!({"claimRef": {"namespace": "default", "name": "data"}, "local": {"path": format!("/data/volumes/{name}")},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}});
    (name.to_owned(), json!({"spec": spec}))
}

#[test]
fn restore_reports_volumes_missing_node_data_or_pv() {
    let volumes = [
        ("of-one", "one"),
        ("of-deleted", "deleted"),
        ("of-worker", "worker"),
        ("kept", "two"),
        ("emptied", "two"),
    ];
    let inventory = NodeAndVolumeInventory {
        data_dir: "/data".into(),
        nodes: ["one", "two", "worker"].map(|name| (name.to_owned(), json!({}))).into(),
        persistent_volumes: volumes.map(|(name, node)| volume(name, node)).into(),
        on_disk: ["/data/volumes/kept", "/data/volumes/later"].map(std::path::PathBuf::from).into(),
    };
    let lines = report::volumes(&facts(Some(RestoreTargetKind::Founder)), &inventory);
    let expected = [
        ("is not in the backup", "/data/volumes/of-worker"),
        (
            "join a machine with --node-name deleted",
            ":\n  of-deleted  claim default/data  /data/volumes/of-deleted",
        ),
        ("join a machine with --node-name one", ":\n  of-one  claim default/data  /data/volumes/of-one"),
        ("have no data", ":\n  emptied  claim default/data  /data/volumes/emptied"),
        ("no PersistentVolume refers", ":\n  /data/volumes/later"),
    ];
    assert_eq!(lines.len(), expected.len(), "{lines:#?}");
    for (line, (advice, list)) in lines.iter().zip(expected) {
        assert!(line.contains(advice) && line.ends_with(list), "{line}");
    }
    assert!(report::volumes(&facts(None), &inventory)[2].contains("start this machine"));
}
