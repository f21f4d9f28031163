//! Finds the kubeconfig and the context for the commands that work with any cluster.

use std::env;
use std::path::{Path, PathBuf};

use kube::config::{Kubeconfig, KubeconfigError};
use kube_cluster_compose::Failure;
use kube_cluster_programs::{client, host};

/// Loads the kubeconfig at `path`, or else as kubectl finds it. `context` replaces its current context.
pub(super) fn load_kubeconfig(path: Option<&Path>, context: Option<&str>) -> Result<Kubeconfig, Failure> {
    let mut kubeconfig = match path {
        Some(path) => client::read_kubeconfig(path)?,
        None => find_kubeconfig()?,
    };

    if let Some(context) = context {
        kubeconfig.current_context = Some(context.to_owned());
    }
    Ok(kubeconfig)
}

/// Returns the files that the variable `KUBECONFIG` lists.
pub(super) fn kubeconfig_variable_paths() -> Vec<PathBuf> {
    let variable = env::var_os("KUBECONFIG").unwrap_or_default();
    env::split_paths(&variable).filter(|path| !path.is_empty()).collect()
}

fn find_kubeconfig() -> Result<Kubeconfig, Failure> {
    let paths = kubeconfig_variable_paths();
    if !paths.is_empty() {
        let mut merged = Kubeconfig::default();
        for path in paths {
            merged = merged.merge(client::read_kubeconfig(&path)?)?;
        }
        return Ok(merged);
    }

    // Unlike kubectl, this falls back to the cluster that runs on this machine.
    let admin_kubeconfig = host::default_data_dir().join("admin.kubeconfig");
    match read_home_kubeconfig() {
        Err(_) if admin_kubeconfig.exists() => client::read_kubeconfig(&admin_kubeconfig),
        result => result,
    }
}

fn read_home_kubeconfig() -> Result<Kubeconfig, Failure> {
    let home = env::home_dir().ok_or(KubeconfigError::FindPath)?;
    client::read_kubeconfig(&home.join(".kube/config"))
}
