//! Tests against a mock logind on a private D-Bus daemon.

use std::{
    io::{PipeReader, Read},
    path::Path,
    process::{Child, Command},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use parking_lot::Mutex;

use super::*;

/// A private `dbus-daemon` with its socket in a temporary directory. Killed on drop.
struct DbusDaemon(Child);

impl Drop for DbusDaemon {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl DbusDaemon {
    /// Starts the daemon. If `dbus-daemon` is not installed, reports the skipped test on stderr and returns `None`.
    async fn start(dir: &Path) -> Option<Self> {
        if !test_support::require_programs(&["dbus-daemon"]) {
            return None;
        }
        let socket = dir.join("bus");
        let config = dir.join("bus.conf");
        let text = format!(
            "<busconfig><listen>unix:path={}</listen><auth>EXTERNAL</auth><policy context='default'>\
             <allow send_destination='*'/><allow receive_sender='*'/><allow own='*'/></policy></busconfig>",
            socket.display()
        );
        std::fs::write(&config, text).unwrap();
        let mut command = Command::new("dbus-daemon");
        command.arg("--nofork").arg(format!("--config-file={}", config.display()));
        let bus = Self(command.spawn().unwrap());
        for _ in 0..500 {
            if UnixStream::connect(&socket).await.is_ok() {
                return Some(bus);
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        panic!("the bus does not listen");
    }
}

/// A mock logind that records inhibitor locks and reports its maximum inhibit delay.
#[derive(Clone, Default)]
struct MockLogind {
    microseconds: Arc<AtomicU64>,
    locks: Arc<Mutex<Vec<PipeReader>>>,
}

#[zbus::interface(name = "org.freedesktop.login1.Manager")]
impl MockLogind {
    fn inhibit(&self, what: &str, who: &str, _why: &str, mode: &str) -> OwnedFd {
        assert_eq!([what, who, mode], ["shutdown", "kubelet", "delay"]);
        let (reader, writer) = std::io::pipe().unwrap();
        self.locks.lock().push(reader);
        std::os::fd::OwnedFd::from(writer).into()
    }

    #[zbus(property, name = "InhibitDelayMaxUSec")]
    fn longest(&self) -> u64 {
        self.microseconds.load(Ordering::SeqCst)
    }
}

/// A mock systemd that makes the mock logind reload its configuration.
struct MockSystemd {
    login: MockLogind,
    settings: PathBuf,
}

#[zbus::interface(name = "org.freedesktop.systemd1.Manager")]
impl MockSystemd {
    fn kill_unit(&self, unit: &str, whom: &str, signal: i32) {
        assert_eq!((unit, whom, signal), ("systemd-logind.service", "all", 1));
        let text = std::fs::read_to_string(self.settings.join("99-kubelet.conf")).unwrap();
        let seconds = text.lines().find_map(|line| line.strip_prefix("InhibitDelayMaxSec=")).unwrap();
        self.login.microseconds.store(seconds.parse::<u64>().unwrap() * 1_000_000, Ordering::SeqCst);
    }
}

/// Returns whether the inhibitor lock is released within 10 seconds.
async fn is_released(mut lock: PipeReader) -> bool {
    let read = tokio::task::spawn_blocking(move || lock.read(&mut [0]).unwrap());
    tokio::time::timeout(Duration::from_secs(10), read).await.is_ok_and(|read| read.unwrap() == 0)
}

async fn emit_prepare_for_shutdown(mock: &Connection, is_shutting_down: bool) {
    let DbusTarget { path, interface, .. } = LOGIND;
    mock.emit_signal(None::<&str>, path, interface, "PrepareForShutdown", &(is_shutting_down,))
        .await
        .unwrap();
}

#[tokio::test]
async fn logind_inhibitor_lock_delays_shutdown_until_released() {
    let dir = tempfile::tempdir().unwrap();
    let Some(_bus) = DbusDaemon::start(dir.path()).await else { return };
    let source = Logind { bus: dir.path().join("bus"), settings: dir.path().join("logind.conf.d") };
    let login = MockLogind::default();
    login.microseconds.store(5_000_000, Ordering::SeqCst);
    let systemd = MockSystemd { login: login.clone(), settings: source.settings.clone() };
    let mock = connection::Builder::address(format!("unix:path={}", source.bus.display()).as_str())
        .serve_at(LOGIND.path, login.clone())
        .serve_at(SYSTEMD.path, systemd)
        .name(LOGIND.service)
        .name(SYSTEMD.service);
    let mock = mock.build().await.unwrap();

    let mut events = source.follow(Duration::from_millis(34_500)).await.unwrap();
    assert_eq!(login.microseconds.load(Ordering::SeqCst), 35_000_000, "it waits longer than it did");
    emit_prepare_for_shutdown(&mock, true).await;
    let Some(ShutdownEvent::Begins(hold)) = events.next().await else { panic!("the machine goes") };
    let first = login.locks.lock().remove(0);
    drop(hold);
    assert!(is_released(first).await);
    emit_prepare_for_shutdown(&mock, false).await;
    assert!(matches!(events.next().await, Some(ShutdownEvent::CalledOff)));
    assert_eq!(login.locks.lock().len(), 1, "it is held again");

    // Any D-Bus client can emit `PrepareForShutdown`, but only signals from logind count.
    let other_client = connection::Builder::address(format!("unix:path={}", source.bus.display()).as_str());
    emit_prepare_for_shutdown(&other_client.build().await.unwrap(), true).await;
    emit_prepare_for_shutdown(&mock, false).await;
    assert!(matches!(events.next().await, Some(ShutdownEvent::CalledOff)));
}
