//! Ends the processes in the user namespace of a rootless node.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use kube_cluster_compose::Failure;
use kube_cluster_programs::failure::about;

use super::process::Process;
use super::processes;
use crate::host::dns_standby;

/// Returns the inode number of a process's user namespace.
pub(super) fn user_namespace(proc_dir: &Path) -> Option<u64> {
    fs::metadata(proc_dir.join("ns/user")).ok().map(|file| file.ino())
}

/// Kills every process in the user namespace of `member`, if that is still running.
pub(crate) async fn kill_all(member: &Process) -> Result<(), Failure> {
    // The open file keeps the namespace's inode number from being reused.
    let file = member.proc_dir().join("ns/user");
    let opened = File::open(&file);
    if !member.is_running()? {
        return Ok(());
    }

    let namespace = opened.map_err(|error| about(file.display(), &error))?;
    let inode = namespace.metadata()?.ino();
    if inode == fs::metadata("/proc/self/ns/user")?.ino() {
        return Ok(());
    }

    processes::kill_all(|process| user_namespace(process) == Some(inode)).await
}

/// Finds a process of this data directory that outlived its holder. The inode number alone proves nothing,
/// because the kernel reuses it.
pub(super) fn find_survivor(inode: u64, data_dir: &Path) -> Option<Process> {
    members(inode).find(|process| {
        fs::read(process.proc_dir().join("cmdline")).is_ok_and(|line| is_node_process(&line, data_dir))
    })
}

fn is_node_process(command_line: &[u8], data_dir: &Path) -> bool {
    let mut words = command_line.split(|byte| *byte == 0).map(OsStr::from_bytes);
    words
        .next()
        .is_some_and(|name| name == kube_node::internal::shim::PROGRAM_NAME || name == dns_standby::PROGRAM)
        && words.any(|word| Path::new(word).starts_with(data_dir))
}

fn members(inode: u64) -> impl Iterator<Item = Process> {
    // With `hidepid`, the processes of other users are listed but cannot be examined.
    let running = processes::processes().filter_map(|process| Process::at(&process).ok()?);
    running.filter(move |process| user_namespace(&process.proc_dir()) == Some(inode))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_nodes_own_processes_identify_its_user_namespace() {
        let check = |line: &str| is_node_process(line.replace(' ', "\0").as_bytes(), Path::new("/data"));
        assert!(check("kube-shim /data/sandboxes/1/shim.json") && check("cluster-dns-standby serve /data"));
        assert!(!check("kube-shim /data2/sandboxes/1/shim.json") && !check("editor /data/config.yaml"));
    }
}
