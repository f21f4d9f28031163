//! Tests of the CNI adapter with scripted plugins, and of the CNI server behind our plugin binary. None needs root.

#![expect(clippy::unwrap_used, reason = "a step that fails is a failed test")]

mod client;
mod server;

use std::path::Path;

/// Installs a shell script as a CNI plugin. A child process writes the file, because Linux refuses to execute
/// a file that a concurrently forked process has open for writing (`ETXTBSY`).
pub(crate) fn install(dir: &Path, name: &str, script: &str) {
    let text = dir.join(format!("{name}.txt"));
    std::fs::write(&text, format!("#!/bin/sh\n{script}\n")).unwrap();
    assert!(std::process::Command::new("install").arg(&text).arg(dir.join(name)).status().unwrap().success());
}
