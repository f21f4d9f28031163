//! Maps the user to root of the holder's user namespace, and the user's subordinate IDs to the IDs from 1.

use std::fs;
use std::process::Command;

use kube_cluster_compose::Failure;
use rustix::process::{getegid, geteuid};

use super::process::{Process, find_program};

#[derive(Debug, PartialEq, Eq)]
struct SubordinateRange {
    first: u32,
    count: u32,
}

/// Writes both ID maps. Without the setuid helpers or subordinate IDs, a map has only the user's own ID.
pub(super) fn write(holder: &Process) -> Result<(), Failure> {
    let uid = geteuid().as_raw();
    let gid = getegid().as_raw();
    let dir = holder.proc_dir();

    if !map_range("newuidmap", "/etc/subuid", holder, uid) {
        fs::write(dir.join("uid_map"), format!("0 {uid} 1"))?;
    }
    if !map_range("newgidmap", "/etc/subgid", holder, gid) {
        fs::write(dir.join("setgroups"), "deny")?;
        fs::write(dir.join("gid_map"), format!("0 {gid} 1"))?;
    }
    Ok(())
}

/// Returns whether `helper` has written the map.
fn map_range(helper: &str, file: &str, holder: &Process, own: u32) -> bool {
    let Some(program) = find_program(helper) else { return false };
    let Some(range) = subordinate_range(file) else { return false };

    // After the PID, each mapping is the first ID inside, the first ID outside, and their number.
    let arguments = [holder.pid, 0, own, 1, 1, range.first, range.count].map(|number| number.to_string());
    let error = match Command::new(program).args(arguments).output() {
        Ok(output) if output.status.success() => return true,
        Ok(output) => String::from_utf8_lossy(&output.stderr).trim().to_owned(),
        Err(error) => error.to_string(),
    };

    tracing::warn!(error, "{helper} failed, so only root is mapped in containers");
    false
}

pub(super) fn has_helpers() -> bool {
    ["newuidmap", "newgidmap"].into_iter().all(|helper| find_program(helper).is_some())
}

fn subordinate_range(file: &str) -> Option<SubordinateRange> {
    let uid = geteuid().as_raw().to_string();
    let passwd = fs::read_to_string("/etc/passwd").unwrap_or_default();
    let entry = passwd.lines().find(|line| line.split(':').nth(2) == Some(uid.as_str()));
    // A user from a directory service is not in `/etc/passwd`.
    let name = entry
        .and_then(|line| line.split(':').next())
        .map(str::to_owned)
        .or_else(|| std::env::var("USER").ok());

    largest_range(&fs::read_to_string(file).ok()?, [&uid, name.as_ref().unwrap_or(&uid)])
}

/// Returns the user's largest range in the text of `/etc/subuid` or `/etc/subgid`. `owners` are its UID and its name.
fn largest_range(text: &str, owners: [&str; 2]) -> Option<SubordinateRange> {
    text.lines()
        .filter_map(|line| parse_range(line, &owners))
        .filter(|range| range.count > 0)
        .max_by_key(|range| range.count)
}

fn parse_range(line: &str, owners: &[&str]) -> Option<SubordinateRange> {
    let fields: Vec<_> = line.trim().split(':').collect();
    match fields[..] {
        [owner, first, count] if owners.contains(&owner) => {
            Some(SubordinateRange { first: first.parse().ok()?, count: count.parse().ok()? })
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subordinate_ids_are_found_by_name_or_uid() {
        let text = "# a comment\nanna:100000:65536\nann:200000:10\n1000:300000:65536\nbob:x:1\nbob:5:0\n";
        let first = |owners| largest_range(text, owners).map(|range| range.first);
        assert_eq!(first(["1000", "ann"]), Some(300_000));
        assert_eq!(first(["1001", "ann"]), Some(200_000));
        assert_eq!(first(["1002", "bob"]), None);
    }
}
