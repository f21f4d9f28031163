//! The CNI adapter over scripted plugins, and the server behind its plugin. None needs root.

#![expect(clippy::unwrap_used, reason = "a step that fails is a failed test")]

mod client;
mod server;

use std::path::Path;

/// Installs a shell script as a plugin. By another process: Linux runs no file that a process forked just then has open for writing.
pub(crate) fn install(dir: &Path, name: &str, script: &str) {
    let text = dir.join(format!("{name}.txt"));
    std::fs::write(&text, format!("#!/bin/sh\n{script}\n")).unwrap();
    assert!(std::process::Command::new("install").arg(&text).arg(dir.join(name)).status().unwrap().success());
}
