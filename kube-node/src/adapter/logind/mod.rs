//! Shutdown notifications from systemd-logind (feature `logind`).

mod settings;
#[cfg(test)]
mod tests;

use std::{path::PathBuf, time::Duration};

use async_trait::async_trait;
use futures::{StreamExt, stream::BoxStream};
use tokio::net::UnixStream;
use zbus::{
    Connection, OwnedFd, Proxy, connection,
    proxy::{self, CacheProperties, SignalStream},
};

use crate::{
    Error, Result,
    seam::{ShutdownHold, ShutdownNews, ShutdownSource},
    volumes::blocking,
};

/// Service, object and interface.
type Place = [&'static str; 3];

const LOGIND: Place = ["org.freedesktop.login1", "/org/freedesktop/login1", "org.freedesktop.login1.Manager"];
const SYSTEMD: Place =
    ["org.freedesktop.systemd1", "/org/freedesktop/systemd1", "org.freedesktop.systemd1.Manager"];
/// The signal by which logind reads its settings again.
const HANGUP: i32 = 1;
/// Pauses between looks whether it has, in milliseconds.
const LOOKS: [u64; 5] = [100, 200, 400, 800, 1600];

/// A [`ShutdownSource`] that takes an inhibitor lock of logind, which delays the machine's end while pods end.
///
/// logind waits for 5 s unless its settings say more. Where that is less than needed, its settings get a file of this kubelet's, with upstream's name,
/// and it is told to read them again.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Logind {
    /// The socket of the system's bus; default `/run/dbus/system_bus_socket`.
    pub bus: PathBuf,
    /// The folder of logind's settings; default `/etc/systemd/logind.conf.d`.
    pub settings: PathBuf,
}

impl Default for Logind {
    fn default() -> Self {
        Self {
            bus: PathBuf::from("/run/dbus/system_bus_socket"),
            settings: PathBuf::from("/etc/systemd/logind.conf.d"),
        }
    }
}

#[async_trait]
impl ShutdownSource for Logind {
    async fn follow(&self, needed: Duration) -> Result<BoxStream<'static, ShutdownNews>> {
        let doing = || format!("connect to {}", self.bus.display());
        let stream = UnixStream::connect(&self.bus).await.map_err(Error::io(doing()))?;
        let stream = stream.into_std().map_err(Error::io(doing()))?;
        let bus = connection::Builder::unix_stream(stream).build().await.map_err(unavailable)?;
        let logind = manager(&bus, LOGIND).await?;
        self.allow(needed, &bus, &logind).await?;
        // Before the lock, which is what the machine would wait for.
        let signals = logind.receive_signal("PrepareForShutdown").await.map_err(unavailable)?;
        let lock = Some(inhibit(&logind).await?);
        let watch = Watch { logind, signals, lock };
        Ok(futures::stream::unfold(watch, Watch::next).boxed())
    }
}

impl Logind {
    /// Removes the file that this kubelet has put among logind's settings; another kubelet's stays.
    ///
    /// # Errors
    /// When it cannot be removed.
    pub fn remove_settings(&self) -> Result<()> {
        settings::remove(&self.settings)
    }

    /// Has logind wait for as long as needed, if it will.
    async fn allow(&self, needed: Duration, bus: &Connection, logind: &Proxy<'_>) -> Result<()> {
        if longest(logind).await? >= needed {
            return Ok(());
        }
        let folder = self.settings.clone();
        blocking(move || settings::write(&folder, needed)).await?;
        let systemd = manager(bus, SYSTEMD).await?;
        let told = systemd.call::<_, _, ()>("KillUnit", &("systemd-logind.service", "all", HANGUP)).await;
        told.map_err(unavailable)?;
        for pause in LOOKS {
            tokio::time::sleep(Duration::from_millis(pause)).await;
            if longest(logind).await? >= needed {
                return Ok(());
            }
        }
        // Some pods in order are better than none.
        let longest = longest(logind).await?;
        tracing::warn!(
            ?longest,
            ?needed,
            "logind's InhibitDelayMaxSec is shorter than the shutdown grace period"
        );
        Ok(())
    }
}

fn unavailable(error: zbus::Error) -> Error {
    Error::Unavailable { what: "logind", reason: error.to_string() }
}

async fn manager(bus: &Connection, [service, path, interface]: Place) -> Result<Proxy<'static>> {
    let proxy =
        proxy::Builder::<Proxy<'static>>::new(bus).destination(service).path(path).interface(interface);
    proxy.cache_properties(CacheProperties::No).build().await.map_err(unavailable)
}

/// How long logind has the machine wait.
async fn longest(logind: &Proxy<'_>) -> Result<Duration> {
    logind.get_property("InhibitDelayMaxUSec").await.map(Duration::from_micros).map_err(unavailable)
}

/// Takes the lock, which lasts until it is closed.
async fn inhibit(logind: &Proxy<'_>) -> Result<OwnedFd> {
    let why = ("shutdown", "kubelet", "Kubelet needs time to handle node shutdown", "delay");
    logind.call("Inhibit", &why).await.map_err(unavailable)
}

struct Watch {
    logind: Proxy<'static>,
    signals: SignalStream<'static>,
    lock: Option<OwnedFd>,
}

impl Watch {
    async fn next(mut self) -> Option<(ShutdownNews, Self)> {
        loop {
            let signal = self.signals.next().await?;
            match signal.body().deserialize::<bool>() {
                Ok(true) => {
                    let hold = self.lock.take().map(ShutdownHold::new).unwrap_or_default();
                    return Some((ShutdownNews::Begins(hold), self));
                }
                Ok(false) => {
                    // Without another lock there would be no other chance: the watch begins anew.
                    self.lock = Some(inhibit(&self.logind).await.ok()?);
                    return Some((ShutdownNews::CalledOff, self));
                }
                Err(error) => tracing::warn!(%error, "failed to parse a shutdown signal from logind"),
            }
        }
    }
}
