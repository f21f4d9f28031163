use std::{
    path::Path,
    sync::{Arc, Mutex},
    time::Duration,
};

use async_trait::async_trait;
use futures::future::ready;
use tokio_util::task::AbortOnDropHandle;

use super::*;
use crate::{Error, host::rpc};

/// A shared log of the calls observed by a test.
type CallLog = Arc<Mutex<Vec<String>>>;

fn record(log: &CallLog, call: String) {
    log.lock().unwrap().push(call);
}

async fn wait_for_calls(log: &CallLog, expected: &[&str]) {
    let wait = async {
        while *log.lock().unwrap() != expected {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let waited = tokio::time::timeout(Duration::from_secs(30), wait).await;
    assert!(waited.is_ok(), "{log:?} is not {expected:?}");
}

/// A handler that logs registrations and rejects the plugin named `bad`.
struct RecordingHandler(CallLog);

#[async_trait]
impl PluginHandler for RecordingHandler {
    async fn register(&self, plugin: &DiscoveredPlugin) -> Result<()> {
        if plugin.name == "bad" {
            return Err(Error::Invalid("it is bad".to_owned()));
        }
        record(&self.0, format!("+{}", plugin.name));
        Ok(())
    }

    fn deregister(&self, plugin: &DiscoveredPlugin) {
        record(&self.0, format!("-{}", plugin.name));
    }
}

/// Serves a fake plugin that logs each registration status it receives to `statuses`.
fn serve_plugin(socket: &Path, kind: &str, name: &str, statuses: &CallLog) -> AbortOnDropHandle<()> {
    let info = GetInfoResponse { kind: kind.into(), name: name.into(), ..GetInfoResponse::default() };
    let statuses = Arc::clone(statuses);
    let handle = move |request: http::Request<hyper::body::Incoming>| {
        let info = info.clone();
        let statuses = Arc::clone(&statuses);
        async move {
            if request.uri().path().ends_with("/GetInfo") {
                return rpc::unary(request, |_: Empty| ready(Ok(info.clone()))).await;
            }
            let on_status = |status: RegistrationStatus| {
                record(&statuses, format!("{} {}", status.is_registered, status.error));
                ready(Ok(Empty {}))
            };
            rpc::unary(request, on_status).await
        }
    };
    let listener = rpc::listen(socket).unwrap();
    AbortOnDropHandle::new(tokio::spawn(rpc::serve(listener, handle)))
}

#[tokio::test]
async fn plugin_registration_follows_socket_lifetime() {
    let root = tempfile::tempdir().unwrap();
    let registrations = CallLog::default();
    let statuses = CallLog::default();
    let dir = root.path().join("plugins_registry");
    std::fs::create_dir_all(dir.join("below")).unwrap();
    let _early = serve_plugin(&dir.join("below/early.sock"), "DRAPlugin", "early", &statuses);
    let handler: Arc<dyn PluginHandler> = Arc::new(RecordingHandler(Arc::clone(&registrations)));
    let registry = PluginWatcher::new(root.path(), [("DRAPlugin", handler)]);
    let _watcher = AbortOnDropHandle::new(tokio::spawn(registry.run()));
    wait_for_calls(&registrations, &["+early"]).await;
    wait_for_calls(&statuses, &["true "]).await;
    let late = serve_plugin(&dir.join("late.sock"), "DRAPlugin", "late", &statuses);
    wait_for_calls(&registrations, &["+early", "+late"]).await;
    drop(late);
    let _again = serve_plugin(&dir.join("late.sock"), "DRAPlugin", "again", &statuses);
    wait_for_calls(&registrations, &["+early", "+late", "-late", "+again"]).await;
    std::fs::remove_file(dir.join("late.sock")).unwrap();
    wait_for_calls(&registrations, &["+early", "+late", "-late", "+again", "-again"]).await;
}

#[tokio::test]
async fn rejected_plugin_is_notified_of_reason() {
    let root = tempfile::tempdir().unwrap();
    let registrations = CallLog::default();
    let dir = root.path().join("plugins_registry");
    std::fs::create_dir(&dir).unwrap();
    let handler: Arc<dyn PluginHandler> = Arc::new(RecordingHandler(Arc::clone(&registrations)));
    let registry = PluginWatcher::new(root.path(), [("DRAPlugin", handler)]);
    let _watcher = AbortOnDropHandle::new(tokio::spawn(registry.run()));
    for (kind, name, expected) in [
        ("DRAPlugin", "bad", "false it is bad"),
        ("CSIPlugin", "disk", "false no handler registered for plugin type: CSIPlugin"),
    ] {
        let statuses = CallLog::default();
        let _plugin = serve_plugin(&dir.join(name), kind, name, &statuses);
        let wait = async {
            while statuses.lock().unwrap().is_empty() {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(30), wait).await.expect("it is told");
        assert_eq!(statuses.lock().unwrap()[0], expected);
    }
    assert!(registrations.lock().unwrap().is_empty());
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn plugin_registers_below_root_dir_too_long_for_socket_address() {
    let dir = tempfile::tempdir().unwrap();
    let registrations = CallLog::default();
    let root = dir.path().join("long".repeat(30));
    let socket = root.join("plugins_registry/gpu.example.com-0bf9762a-6fac-4a0e-8be2-8ce0d1e69d58-reg.sock");
    std::fs::create_dir_all(socket.parent().unwrap()).unwrap();
    let _plugin = serve_plugin(&socket, "DRAPlugin", "gpu", &CallLog::default());
    let handler: Arc<dyn PluginHandler> = Arc::new(RecordingHandler(Arc::clone(&registrations)));
    let _watcher =
        AbortOnDropHandle::new(tokio::spawn(PluginWatcher::new(&root, [("DRAPlugin", handler)]).run()));
    wait_for_calls(&registrations, &["+gpu"]).await;
}
