use super::machine::{MachineFixture, assert_fails_with};

#[tokio::test]
async fn uninstall_needs_confirmation_and_deletes_everything_but_other_files() {
    let Some(mut machine) = MachineFixture::new().await else { return };
    machine.start("").await;
    machine.cluster("backup").unwrap();
    machine.shell("touch data/notes").unwrap();
    assert_fails_with(machine.cluster("uninstall --runtime fake"), "pass --yes");
    machine.kubectl("get nodes").unwrap();
    assert!(
        machine.cluster("uninstall --runtime fake --yes").unwrap().ends_with("other files stay: notes\n")
    );
    assert_fails_with(machine.cluster("uninstall --runtime fake --yes"), "is not the data directory");
}
