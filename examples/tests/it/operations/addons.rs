use std::fs;

use serde_json::json;

use super::machine::{Machine, until};

fn write_addon(machine: &Machine, dir: &str, name: &str) {
    fs::create_dir_all(machine.path(dir)).unwrap();
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}});
    fs::write(machine.path(&format!("{dir}/{name}.json")), secret.to_string()).unwrap();
}

/// Waits until the addon is applied, and recorded as such.
async fn until_applied(machine: &Machine, name: &str) {
    let inventory = machine.path(machine.data_dir).join("addons.json");
    until(|| fs::read_to_string(&inventory).is_ok_and(|text| text.contains(&format!("{name}.json")))).await;
}

async fn assert_kept(machine: &Machine) {
    until(|| machine.log().contains("secrets/mine stays")).await;
    assert!(machine.has("secret/mine"));
}

#[tokio::test]
async fn addons_are_pruned_only_from_the_directory_that_they_came_from() {
    let Some(mut machine) = Machine::new().await else { return };
    write_addon(&machine, "manifests", "mine");
    for mistake in ["--addons-dir manifest", ""] {
        machine.start("--addons-dir manifests").await;
        until_applied(&machine, "mine").await;
        machine.start(mistake).await;
        assert_kept(&machine).await;
    }

    machine.start("--addons-dir manifests").await;
    until_applied(&machine, "mine").await;
    machine.shell("mv manifests unmounted && mkdir manifests").unwrap();
    assert_kept(&machine).await;

    write_addon(&machine, "manifests", "other");
    until_applied(&machine, "other").await;
    fs::remove_file(machine.path("manifests/other.json")).unwrap();
    until(|| machine.log().contains("deleted addon /api/v1/namespaces/default/secrets/other")).await;
    assert!(machine.has("secret/mine") && !machine.has("secret/other"));
}

#[tokio::test]
async fn restore_on_a_new_machine_keeps_the_addons_and_brings_their_files() {
    let Some(mut machine) = Machine::new().await else { return };
    write_addon(&machine, "manifests", "mine");
    machine.start("--addons-dir manifests").await;
    until_applied(&machine, "mine").await;
    machine.cluster("backup all.tar.gz").unwrap();
    machine.stop().await;
    fs::remove_dir_all(machine.path("manifests")).unwrap();

    machine.data_dir = "new";
    machine.cluster("restore all.tar.gz").unwrap();
    assert!(machine.path("new/addons/mine.json").exists());
    machine.start("--addons-dir manifests").await;
    assert_kept(&machine).await;
}
