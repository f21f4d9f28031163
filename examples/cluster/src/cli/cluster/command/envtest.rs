//! The `cluster envtest` subcommand, which installs the binaries that controller-runtime's envtest expects.
//!
//! | File | Contents |
//! |---|---|
//! | `libexec/kube-apiserver` | A copy of this binary, which selects its behaviour by the name it is invoked under |
//! | `etcd` | A link to that copy |
//! | `kube-apiserver` | A script that runs the copy with the flags of this command |
//! | `kubectl` | A link to the kubectl on `PATH`, if there is one |

use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::{env, fs, io};

use kube_cluster_compose::Failure;
use kube_cluster_programs::binaries::kube_apiserver::simulation::SimulatedClusterFlags;
use kube_cluster_programs::{host, stdio};

const LIBEXEC_DIR: &str = "libexec";
/// The path of the copy of this binary, relative to the directory.
const OWN_BINARY: &str = "libexec/kube-apiserver";

#[derive(clap::Args, Debug)]
pub(super) struct EnvtestCommand {
    /// Directory to install the binaries in. Its path is printed, for use as KUBEBUILDER_ASSETS.
    #[arg(value_parser = host::absolute)]
    dir: PathBuf,
    #[command(flatten)]
    simulation: SimulatedClusterFlags,
}

impl EnvtestCommand {
    pub(super) fn run(&self) -> Result<(), Failure> {
        self.install_binaries().map_err(|error| format!("{}: {error}", self.dir.display()))?;
        stdio::print_line(self.dir.display());
        Ok(())
    }

    fn install_binaries(&self) -> Result<(), Failure> {
        let etcd = self.dir.join("etcd");
        let api_server = self.dir.join("kube-apiserver");
        let kubectl = self.dir.join("kubectl");

        // The link shows that an earlier run has written the files, which may therefore be replaced.
        let is_own_installation = etcd.read_link().is_ok_and(|target| target == Path::new(OWN_BINARY));
        if !is_own_installation && (etcd.exists() || api_server.exists()) {
            return Err("it holds other binaries, which are not replaced: name another folder".into());
        }

        fs::create_dir_all(self.dir.join(LIBEXEC_DIR))?;
        replace_atomically(&self.dir.join(OWN_BINARY), copy_own_binary)?;
        replace_atomically(&etcd, |temp_path| symlink(OWN_BINARY, temp_path))?;
        replace_atomically(&api_server, |temp_path| self.write_api_server_script(temp_path))?;

        if !kubectl.exists()
            && let Some(target) = find_kubectl()
        {
            replace_atomically(&kubectl, |temp_path| symlink(target, temp_path))?;
        }
        Ok(())
    }

    fn write_api_server_script(&self, path: &Path) -> io::Result<()> {
        let flags = self.simulation.args().join(" ");
        fs::write(path, format!("#!/bin/sh\nexec \"$(dirname \"$0\")/{OWN_BINARY}\" {flags} \"$@\"\n"))?;
        fs::set_permissions(path, fs::Permissions::from_mode(0o755))
    }
}

fn copy_own_binary(path: &Path) -> io::Result<()> {
    fs::copy(env::current_exe()?, path)?;
    Ok(())
}

/// Returns the canonical path of the first kubectl on `PATH`.
fn find_kubectl() -> Option<PathBuf> {
    let search_path = env::var_os("PATH").unwrap_or_default();
    env::split_paths(&search_path).find_map(|dir| dir.join("kubectl").canonicalize().ok())
}

/// Replaces `path` atomically by renaming a temporary sibling, so that concurrent tests never see a partial file.
fn replace_atomically(path: &Path, create: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<()> {
    // A file that an earlier process with this ID has left would make the creation of a link fail.
    let temp_path = path.with_extension(format!("{}.new", std::process::id()));
    if let Err(error) = fs::remove_file(&temp_path)
        && error.kind() != io::ErrorKind::NotFound
    {
        return Err(error);
    }

    let result = create(&temp_path).and_then(|()| fs::rename(&temp_path, path));
    if result.is_err() {
        // The temporary file may not exist, and the first error is the one to report.
        let _ = fs::remove_file(&temp_path);
    }
    result
}
