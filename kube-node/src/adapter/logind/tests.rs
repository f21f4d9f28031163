//! logind played by a mock, on a bus of the test's own.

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

/// A bus in a folder, which ends with the test.
struct Bus(Child);

impl Drop for Bus {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Bus {
    /// Starts it, or says on stderr why the calling test is skipped.
    async fn start(folder: &Path) -> Option<Self> {
        if !test_support::require_programs(&["dbus-daemon"]) {
            return None;
        }
        let (socket, config) = (folder.join("bus"), folder.join("bus.conf"));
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

/// What logind does with its locks, and how long it waits for them.
#[derive(Clone, Default)]
struct Login {
    microseconds: Arc<AtomicU64>,
    locks: Arc<Mutex<Vec<PipeReader>>>,
}

#[zbus::interface(name = "org.freedesktop.login1.Manager")]
impl Login {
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

/// The part of systemd that has logind read its settings.
struct Systemd {
    login: Login,
    settings: PathBuf,
}

#[zbus::interface(name = "org.freedesktop.systemd1.Manager")]
impl Systemd {
    fn kill_unit(&self, unit: &str, whom: &str, signal: i32) {
        assert_eq!((unit, whom, signal), ("systemd-logind.service", "all", 1));
        let text = std::fs::read_to_string(self.settings.join("99-kubelet.conf")).unwrap();
        let seconds = text.lines().find_map(|line| line.strip_prefix("InhibitDelayMaxSec=")).unwrap();
        self.login.microseconds.store(seconds.parse::<u64>().unwrap() * 1_000_000, Ordering::SeqCst);
    }
}

/// Whether the lock was given back, which it is within seconds or not at all.
async fn is_released(mut lock: PipeReader) -> bool {
    let read = tokio::task::spawn_blocking(move || lock.read(&mut [0]).unwrap());
    tokio::time::timeout(Duration::from_secs(10), read).await.is_ok_and(|read| read.unwrap() == 0)
}

async fn say(mock: &Connection, goes: bool) {
    let [_, path, interface] = LOGIND;
    mock.emit_signal(None::<&str>, path, interface, "PrepareForShutdown", &(goes,)).await.unwrap();
}

#[tokio::test]
async fn the_machine_waits_for_as_long_as_it_is_held() {
    let folder = tempfile::tempdir().unwrap();
    let Some(_bus) = Bus::start(folder.path()).await else { return };
    let source = Logind { bus: folder.path().join("bus"), settings: folder.path().join("logind.conf.d") };
    let login = Login::default();
    login.microseconds.store(5_000_000, Ordering::SeqCst);
    let systemd = Systemd { login: login.clone(), settings: source.settings.clone() };
    let mock = connection::Builder::address(format!("unix:path={}", source.bus.display()).as_str())
        .serve_at(LOGIND[1], login.clone())
        .serve_at(SYSTEMD[1], systemd)
        .name(LOGIND[0])
        .name(SYSTEMD[0]);
    let mock = mock.build().await.unwrap();

    let mut news = source.follow(Duration::from_millis(34_500)).await.unwrap();
    assert_eq!(login.microseconds.load(Ordering::SeqCst), 35_000_000, "it waits longer than it did");
    say(&mock, true).await;
    let Some(ShutdownNews::Begins(hold)) = news.next().await else { panic!("the machine goes") };
    let first = login.locks.lock().remove(0);
    drop(hold);
    assert!(is_released(first).await);
    say(&mock, false).await;
    assert!(matches!(news.next().await, Some(ShutdownNews::CalledOff)));
    assert_eq!(login.locks.lock().len(), 1, "it is held again");

    // Anybody can say so; only logind is believed.
    let stranger = connection::Builder::address(format!("unix:path={}", source.bus.display()).as_str());
    say(&stranger.build().await.unwrap(), true).await;
    say(&mock, false).await;
    assert!(matches!(news.next().await, Some(ShutdownNews::CalledOff)));
}
