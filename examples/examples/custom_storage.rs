//! A custom storage plugin whose scratch volumes are symlinks to directories. It passes the contract suite
//! both in process and served as a CSI driver.
//!
//! `cargo run --example custom_storage`

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use kube_node::csi::{CsiPlugin, CsiServer};
use kube_node::seam::{PublishVolume, StoragePlugin, VolumeRef, VolumeStats};
use kube_node::testing::{StorageHarness, storage_checks};
use kube_node::{Error, Result, VolumeFolders};

struct SymlinkStorage(VolumeFolders);

#[async_trait]
impl StoragePlugin for SymlinkStorage {
    fn name(&self) -> &str {
        "links.example.com"
    }

    async fn publish(&self, request: &PublishVolume) -> Result<()> {
        let dir = self.0.make(&request.volume.id).await?;
        ignore_error_kind(ErrorKind::AlreadyExists, tokio::fs::symlink(dir, &request.target_path).await)
    }

    async fn unpublish(&self, _: &VolumeRef, target_path: &Path) -> Result<()> {
        ignore_error_kind(ErrorKind::NotFound, tokio::fs::remove_file(target_path).await)
    }

    async fn stats(&self, _: &VolumeRef, path: &Path) -> Result<VolumeStats> {
        let files = std::fs::read_dir(path).map_err(Error::io("read the volume"))?;
        let used_bytes = files.filter_map(|file| Some(file.ok()?.metadata().ok()?.len())).sum();
        Ok(VolumeStats { capacity_bytes: 1 << 30, used_bytes, ..VolumeStats::default() })
    }
}

/// Treats the error kind `done` as success, which makes publish and unpublish idempotent.
fn ignore_error_kind(done: ErrorKind, result: std::io::Result<()>) -> Result<()> {
    result
        .or_else(|error| if error.kind() == done { Ok(()) } else { Err(Error::io("link the volume")(error)) })
}

async fn check(dir: PathBuf) -> Result<()> {
    let plugin = Arc::new(SymlinkStorage(VolumeFolders::new(dir.join("volumes"))));
    storage_checks().run(&StorageHarness::new(plugin.clone(), "data", dir.join("node"))).await;
    tokio::spawn(CsiServer::new(plugin).listen(&dir.join("csi.sock"))?);
    let driver = Arc::new(CsiPlugin::connect(dir.join("csi.sock")).await?);
    storage_checks().run(&StorageHarness::new(driver, "data", dir.join("node"))).await;
    Ok(())
}

#[tokio::main]
#[expect(clippy::print_stdout, reason = "it is a program")]
async fn main() -> Result<()> {
    let dir = tempfile::tempdir().map_err(Error::io("create a directory"))?;
    check(dir.path().to_owned()).await?;
    println!("passed, in process and over CSI: {:?}", storage_checks().names());
    Ok(())
}

#[test]
fn symlink_storage_passes_contract_suite() {
    main().unwrap();
}
