//! `cluster envtest`: the binaries that controller-runtime's envtest looks for.

use std::fs;
use std::io::{ErrorKind, Write};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use kube_cluster_compose::Failure;
use kube_cluster_programs::binaries::kube_apiserver::simulation::Simulation;
use kube_cluster_programs::host;

/// Where this program's copy is, under the names that decide what it does.
const OWN: &str = "libexec";

#[derive(clap::Args, Debug)]
pub(super) struct Envtest {
    /// The folder for KUBEBUILDER_ASSETS; its path is printed.
    #[arg(value_parser = host::absolute)]
    dir: PathBuf,
    #[command(flatten)]
    simulation: Simulation,
}

impl Envtest {
    pub(super) fn run(&self) -> Result<(), Failure> {
        self.fill().map_err(|error| format!("{}: {error}", self.dir.display()))?;
        Ok(writeln!(std::io::stdout(), "{}", self.dir.display())?)
    }

    fn fill(&self) -> Result<(), Failure> {
        let (dir, own) = (&self.dir, self.dir.join(OWN));
        if !own.exists() && ["etcd", "kube-apiserver"].iter().any(|name| dir.join(name).exists()) {
            return Err("it holds other binaries, which are not replaced: name another folder".into());
        }
        fs::create_dir_all(&own)?;
        replace(&own.join("kube-apiserver"), |new| fs::copy(std::env::current_exe()?, new).map(drop))?;
        replace(&dir.join("etcd"), |new| symlink(Path::new(OWN).join("kube-apiserver"), new))?;
        let flags = self.simulation.args().join(" ");
        let script = format!("#!/bin/sh\nexec \"$(dirname \"$0\")/{OWN}/kube-apiserver\" {flags} \"$@\"\n");
        replace(&dir.join("kube-apiserver"), |new| {
            fs::write(new, script)?;
            fs::set_permissions(new, fs::Permissions::from_mode(0o755))
        })?;
        let path = std::env::var_os("PATH").unwrap_or_default();
        let mut found =
            std::env::split_paths(&path).filter_map(|folder| folder.join("kubectl").canonicalize().ok());
        match found.next().filter(|_| !dir.join("kubectl").exists()) {
            Some(kubectl) => Ok(replace(&dir.join("kubectl"), |new| symlink(kubectl, new))?),
            None => Ok(()),
        }
    }
}

/// Makes a file beside its place and renames it, so that tests that run meanwhile find a whole one.
fn replace(path: &Path, make: impl FnOnce(&Path) -> std::io::Result<()>) -> std::io::Result<()> {
    let new = path.with_extension(format!("{}.new", std::process::id()));
    fs::remove_file(&new)
        .or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })?;
    make(&new).and_then(|()| fs::rename(&new, path)).inspect_err(|_| drop(fs::remove_file(&new)))
}
