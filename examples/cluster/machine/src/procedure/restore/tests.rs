mod interruption;

use serde_json::{Value, json};

use super::config_file::ConfigKeys;
use super::plan::{BackupFacts, Preflight, RestoreRole, RestoreStep, StoreKind};
use super::*;
use crate::ha::peers::example;

/// Returns the facts for restoring a backup of node `one` on a machine with this role, which is named `two`
/// unless it is new.
fn facts(role: Option<RestoreRole>) -> RestoreFacts {
    RestoreFacts {
        role: role.unwrap_or_default(),
        node_name: role.map(|_| "two".into()),
        host_name: "host".into(),
        backup: Some(BackupFacts { node: "one".into(), ..BackupFacts::default() }),
        ..RestoreFacts::default()
    }
}

#[track_caller]
fn check(facts: &RestoreFacts, expected: &str) {
    let refusal = plan(facts).err().unwrap_or_default();
    assert!(refusal.contains(expected) && refusal.is_empty() == expected.is_empty(), "{facts:?}: {refusal}");
}

#[test]
fn restore_requires_evidence_that_other_control_planes_are_stopped() {
    let members = |states| Preflight { members: example(states), ..Preflight::default() };
    for (preflight, expected) in [
        (Preflight::default(), ""),
        (members("ss"), ""),
        (members("qq"), "is running"),
        (members("sr"), "is running"),
        (members("??"), "cannot tell"),
        (Preflight { servers: example("r"), ..members("") }, "is running"),
        (Preflight { unknown: Some("damaged".into()), ..members("") }, "cannot tell"),
        (Preflight { overlap: Some("it overlaps".into()), ..members("") }, "it overlaps"),
    ] {
        for role in [
            None,
            Some(RestoreRole::Founder),
            Some(RestoreRole::JoinedControlPlane),
            Some(RestoreRole::Worker),
        ] {
            let facts = RestoreFacts { preflight: preflight.clone(), ..facts(role) };
            check(&facts, if role == Some(RestoreRole::Worker) { "is a worker" } else { expected });
            check(&RestoreFacts { force: true, ..facts }, "");
        }
    }
}

#[test]
fn restore_refuses_custom_store_and_external_ca_change() {
    for (store, ca_differs, plain, forced) in [
        (StoreKind::Custom, false, "its own store", "its own store"),
        (StoreKind::External, true, "would replace its CA", ""),
        (StoreKind::External, false, "", ""),
    ] {
        let facts = RestoreFacts { store, ca_differs, ..facts(Some(RestoreRole::Founder)) };
        check(&facts, plain);
        check(&RestoreFacts { force: true, ..facts }, forced);
    }
    assert!(
        report::how_to_start(&RestoreFacts { store: StoreKind::External, ..facts(None) })
            .contains("without --store")
    );
    assert!(report::how_to_start(&facts(Some(RestoreRole::JoinedControlPlane))).contains("as before"));
}

#[test]
fn restore_does_not_apply_another_machines_config() {
    let config = |text| Some(ConfigKeys::parse(text, Path::new("/data")));
    let (theirs, joined) = (
        "node-name: one\nnode-ip: 203.0.113.77\ntoken: a.b\ndata-dir: /data",
        Some(RestoreRole::JoinedControlPlane),
    );
    let filtered = |keys: &[&'static str]| vec![RestoreStep::CommentOutBackupKeys(keys.to_vec())];
    for (role, own, taken_on, expected, name) in [
        (None, None, "one", filtered(&["token", "node-ip"]), "one"),
        (None, config("node-name: mine"), "one", vec![RestoreStep::KeepOwnConfig], "mine"),
        (Some(RestoreRole::Founder), None, "one", filtered(&["token", "node-name", "node-ip"]), "two"),
        (Some(RestoreRole::Founder), config(""), "one", vec![RestoreStep::KeepOwnConfig], "two"),
        (Some(RestoreRole::Founder), config(""), "two", filtered(&["token", "node-name", "node-ip"]), "two"),
        (joined, None, "one", vec![RestoreStep::KeepOwnConfig], "two"),
        (
            joined,
            config("address: a"),
            "two",
            vec![RestoreStep::KeepOwnConfig, RestoreStep::CommentOutOwnKeys(vec!["address"])],
            "two",
        ),
    ] {
        let backup = Some(BackupFacts { node: taken_on.into(), config: config(theirs), has_addons: false });
        let facts = RestoreFacts { config: own, backup, ..facts(role) };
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
    let inventory = Inventory {
        data_dir: "/data".into(),
        nodes: ["one", "two", "worker"].map(|name| (name.to_owned(), json!({}))).into(),
        persistent_volumes: volumes.map(|(name, node)| volume(name, node)).into(),
        on_disk: ["kept", "later"].map(String::from).into(),
    };
    let lines = report::volumes(&facts(Some(RestoreRole::Founder)), &inventory);
    let expected = [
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
    assert!(report::volumes(&facts(None), &inventory)[1].contains("start this machine"));
}
