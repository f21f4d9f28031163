use std::os::unix::fs::{PermissionsExt, symlink};

use serde_json::json;
use tempfile::TempDir;

use super::*;
use crate::{
    LocalVolumes,
    seam::{NewVolume, VolumeProvisioner},
};

const MIB: u64 = 1 << 20;

struct Node {
    root: TempDir,
    local: LocalVolumes,
    trash: Trash,
}

fn hour(hours: i64) -> Timestamp {
    Timestamp::UNIX_EPOCH + SignedDuration::from_hours(500_000 + hours)
}

impl Node {
    fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        let folders = VolumeFolders::new(root.path().join("new")).with_former_dirs([root.path().join("old")]);
        Self { root, trash: Trash::of(&folders), local: LocalVolumes::new(folders) }
    }

    /// Creates a volume with a file of 1 MiB, and deletes it.
    async fn delete(&self, name: &str, time: Timestamp) {
        self.local.create(&NewVolume::new(name, 0)).await.unwrap();
        let content: Vec<u8> = std::iter::repeat_with(|| fastrand::u8(..)).take(MIB as usize).collect();
        fs::write(self.local.locate(name).await.unwrap().join("file"), content).unwrap();
        self.local.move_to_trash(name, json!({"claim": name}), time).await.unwrap();
    }

    fn names(&self) -> Vec<String> {
        self.trash.list().unwrap().into_iter().map(|volume| volume.name).collect()
    }

    fn erased(&self) -> Vec<(String, EraseCause)> {
        let mut erased = self.trash.take_erased().unwrap();
        erased.sort_by(|a, b| a.name.cmp(&b.name));
        erased.into_iter().map(|volume| (volume.name, volume.cause)).collect()
    }
}

#[tokio::test]
async fn trash_restores_volume_to_its_former_directory() {
    let node = Node::new();
    let path = VolumeFolders::new(node.root.path().join("old")).make("db").await.unwrap();
    node.delete("db", hour(0)).await;
    assert!(!path.exists());

    let [listed] = node.local.list_trash().await.unwrap().try_into().unwrap();
    assert_eq!((&listed.path, listed.expires_at), (&path, hour(72)));
    assert_eq!(listed.record, json!({"claim": "db"}));
    let entry = listed.data.parent().unwrap();
    assert_eq!(entry.parent().unwrap().metadata().unwrap().permissions().mode() & 0o777, 0o700);

    node.local.restore_from_trash("db").await.unwrap();
    assert_eq!(path.join("file").metadata().unwrap().len(), MIB);
    assert_eq!((node.names(), node.erased()), (vec![], vec![]));

    node.local.delete("db").await.expect("it counts as a volume again");
    assert!(node.local.restore_from_trash("db").await.unwrap_err().is_not_found());
}

#[tokio::test]
async fn trash_never_gives_old_data_to_new_volume_or_overwrites_one() {
    let node = Node::new();
    node.delete("db", hour(0)).await;
    node.local.move_to_trash("db", Value::Null, hour(1)).await.expect("a repeated deletion succeeds");

    node.local.create(&NewVolume::new("db", 0)).await.unwrap();
    assert!(node.local.is_empty("db").await.unwrap());
    std::assert_matches!(node.local.restore_from_trash("db").await, Err(Error::Conflict(_)));

    node.local.create(&NewVolume::new(RESERVED_NAME, 0)).await.unwrap_err();
    assert_eq!(node.names(), ["db"]);
}

#[tokio::test]
async fn trash_refuses_users_directory() {
    let node = Node::new();
    let photos = node.root.path().join("new/photos");
    fs::create_dir_all(&photos).unwrap();

    node.local.move_to_trash("photos", Value::Null, hour(0)).await.unwrap_err();
    assert!(photos.exists());
}

#[tokio::test]
async fn trash_erases_after_three_days_without_following_links() {
    let node = Node::new();
    node.delete("old", hour(0)).await;
    node.delete("new", hour(1)).await;
    let outside = node.root.path().join("outside");
    fs::create_dir_all(outside.join("dir")).unwrap();
    symlink(&outside, node.trash.list().unwrap()[0].data.join("link")).unwrap();
    let foreign = node.root.path().join("new/.kube-trash/notes");
    fs::write(&foreign, "mine").unwrap();

    node.trash.erase_expired(hour(71)).unwrap();
    assert_eq!(node.names(), ["old", "new"]);

    node.trash.erase_expired(hour(72)).unwrap();
    assert_eq!(node.names(), ["new"]);
    assert_eq!(node.erased(), [("old".to_owned(), EraseCause::Expired)]);
    assert_eq!(node.erased(), [], "an erasure is reported once");
    assert!(outside.join("dir").exists() && foreign.exists());
}

#[tokio::test]
async fn trash_erases_only_the_oldest_that_a_shortage_needs() {
    let node = Node::new();
    for (name, time) in [("c", 0), ("a", 1), ("b", 2)] {
        node.delete(name, hour(time)).await;
    }

    let shortage = DirUsage { bytes: MIB + MIB / 2, files: 0 };
    assert!(node.trash.erase_oldest(shortage).unwrap());
    assert_eq!(node.names(), ["b"]);

    let other_disk = node.trash.clone().on_disk(Availability { available: 1, capacity: 2 });
    assert!(!other_disk.erase_oldest(shortage).unwrap());
    assert!(node.trash.erase_oldest(DirUsage { bytes: 0, files: 1000 }).unwrap());
    assert_eq!(node.erased().len(), 3);
}

#[tokio::test]
async fn trash_is_kept_for_claim_that_cannot_fit() {
    let node = Node::new();
    node.delete("db", hour(0)).await;

    node.local.create(&NewVolume::new("huge", 1 << 50)).await.unwrap_err();
    assert_eq!(node.names(), ["db"]);
}

#[tokio::test]
async fn trash_does_not_offer_what_a_crash_left_in_part() {
    let node = Node::new();
    node.delete("erasing", hour(0)).await;
    node.delete("arriving", hour(1)).await;
    let [erasing, arriving] = node.trash.list().unwrap().try_into().unwrap();

    let entry = erasing.data.parent().unwrap();
    fs::rename(entry, entry.with_file_name(format!("purged.{}", entry.file_name().unwrap().display())))
        .unwrap();
    fs::remove_dir_all(arriving.data).unwrap();

    assert_eq!(node.names(), [""; 0]);
    assert!(node.local.restore_from_trash("erasing").await.unwrap_err().is_not_found());
    assert_eq!(node.erased(), [("erasing".to_owned(), EraseCause::Purged)]);
}

#[tokio::test]
async fn trash_purges_every_copy_of_a_volume() {
    let node = Node::new();
    for (name, time) in [("db", 0), ("other", 1), ("db", 2)] {
        node.delete(name, hour(time)).await;
    }

    node.local.purge_from_trash("db").await.unwrap();
    assert_eq!(node.names(), ["other"]);
    assert!(node.local.purge_from_trash("db").await.unwrap_err().is_not_found());
}

#[tokio::test]
async fn trash_in_another_nodes_directory_is_left_alone() {
    #[derive(Debug)]
    struct OwnsNothing;

    impl VolumeGuard for OwnsNothing {
        fn resolve(&self, _: &str, recorded: &Path, _: Option<&Path>) -> Result<PathBuf> {
            Ok(recorded.to_owned())
        }

        fn release(&self, _: &str, _: &Path) -> Result<()> {
            Ok(())
        }

        fn owns(&self, _: &Path) -> bool {
            false
        }
    }

    let node = Node::new();
    node.delete("db", hour(0)).await;

    let copy = Trash { guard: Some(Arc::new(OwnsNothing)), ..node.trash.clone() };
    copy.erase_expired(hour(100)).unwrap();
    assert_eq!(copy.list().unwrap(), []);
    assert_eq!(node.names(), ["db"]);
}
