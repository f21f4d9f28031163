//! Shutdown notifications from systemd-logind.
//!
//! Requires the `logind` feature.

mod drop_in;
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
    host::blocking::blocking,
    seam::{ShutdownEvent, ShutdownHold, ShutdownSource},
};

/// The address of an interface on D-Bus.
struct DbusTarget {
    service: &'static str,
    path: &'static str,
    interface: &'static str,
}

const LOGIND: DbusTarget = DbusTarget {
    service: "org.freedesktop.login1",
    path: "/org/freedesktop/login1",
    interface: "org.freedesktop.login1.Manager",
};
const SYSTEMD: DbusTarget = DbusTarget {
    service: "org.freedesktop.systemd1",
    path: "/org/freedesktop/systemd1",
    interface: "org.freedesktop.systemd1.Manager",
};
/// `SIGHUP`, which makes logind reload its configuration.
const SIGHUP: i32 = 1;
/// The delays in milliseconds between checks that logind has reloaded its configuration.
const RELOAD_POLL_DELAYS_MS: [u64; 5] = [100, 200, 400, 800, 1600];

/// A [`ShutdownSource`] that takes a systemd-logind inhibitor lock, which delays the node's shutdown while
/// pods terminate.
///
/// logind delays a shutdown by at most `InhibitDelayMaxSec`, 5 s by default. If that is too short, the
/// kubelet writes a drop-in file with the same name as upstream's and makes logind reload its configuration.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Logind {
    /// The socket of the D-Bus system bus. Default: `/run/dbus/system_bus_socket`.
    pub bus: PathBuf,
    /// logind's drop-in configuration directory. Default: `/etc/systemd/logind.conf.d`.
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
    async fn follow(&self, needed: Duration) -> Result<BoxStream<'static, ShutdownEvent>> {
        let action = || format!("connect to {}", self.bus.display());
        let stream = UnixStream::connect(&self.bus).await.map_err(Error::io(action()))?;
        let stream = stream.into_std().map_err(Error::io(action()))?;
        let bus = connection::Builder::unix_stream(stream).build().await.map_err(unavailable)?;

        let logind = manager_proxy(&bus, LOGIND).await?;
        self.raise_inhibit_delay(needed, &bus, &logind).await?;

        // Subscribe before taking the inhibitor lock, so that no shutdown waits on the lock unnoticed.
        let signals = logind.receive_signal("PrepareForShutdown").await.map_err(unavailable)?;
        let lock = Some(inhibit(&logind).await?);
        let watch = ShutdownWatch { logind, signals, lock, must_resubscribe: false };
        Ok(futures::stream::unfold(watch, ShutdownWatch::next).boxed())
    }
}

impl Logind {
    /// Removes the logind drop-in file if this kubelet wrote it. A file written by another kubelet is kept.
    ///
    /// # Errors
    /// Fails if the file cannot be removed.
    pub fn remove_settings(&self) -> Result<()> {
        drop_in::remove(&self.settings)
    }

    /// Tries to raise logind's `InhibitDelayMaxSec` to at least `needed`.
    async fn raise_inhibit_delay(
        &self,
        needed: Duration,
        bus: &Connection,
        logind: &Proxy<'_>,
    ) -> Result<()> {
        if inhibit_delay_max(logind).await? >= needed {
            return Ok(());
        }

        let dir = self.settings.clone();
        blocking(move || drop_in::write(&dir, needed)).await?;

        // The call only sends the signal, so poll until the reload has taken effect.
        let systemd = manager_proxy(bus, SYSTEMD).await?;
        let args = ("systemd-logind.service", "all", SIGHUP);
        systemd.call::<_, _, ()>("KillUnit", &args).await.map_err(unavailable)?;
        for delay in RELOAD_POLL_DELAYS_MS {
            tokio::time::sleep(Duration::from_millis(delay)).await;
            if inhibit_delay_max(logind).await? >= needed {
                return Ok(());
            }
        }

        // Continue even if `InhibitDelayMaxSec` stays too low: a shorter shutdown delay still lets some pods
        // terminate gracefully.
        let max_delay = inhibit_delay_max(logind).await?;
        tracing::warn!(
            longest = ?max_delay,
            ?needed,
            "logind's InhibitDelayMaxSec is shorter than the shutdown grace period"
        );
        Ok(())
    }
}

fn unavailable(error: zbus::Error) -> Error {
    Error::Unavailable { what: "logind", reason: error.to_string() }
}

async fn manager_proxy(bus: &Connection, target: DbusTarget) -> Result<Proxy<'static>> {
    proxy::Builder::<Proxy<'static>>::new(bus)
        .destination(target.service)
        .path(target.path)
        .interface(target.interface)
        .cache_properties(CacheProperties::No)
        .build()
        .await
        .map_err(unavailable)
}

/// Returns the maximum time for which logind delays a shutdown.
async fn inhibit_delay_max(logind: &Proxy<'_>) -> Result<Duration> {
    logind.get_property("InhibitDelayMaxUSec").await.map(Duration::from_micros).map_err(unavailable)
}

/// Takes a shutdown inhibitor lock, which is held until the returned file descriptor is closed.
async fn inhibit(logind: &Proxy<'_>) -> Result<OwnedFd> {
    let args = ("shutdown", "kubelet", "Kubelet needs time to handle node shutdown", "delay");
    logind.call("Inhibit", &args).await.map_err(unavailable)
}

/// Turns logind's `PrepareForShutdown` signals into shutdown events.
struct ShutdownWatch {
    logind: Proxy<'static>,
    signals: SignalStream<'static>,
    /// The inhibitor lock. It is handed to the kubelet when a shutdown begins.
    lock: Option<OwnedFd>,
    /// Set if the lock could not be renewed. The stream then ends, so that the kubelet subscribes again.
    must_resubscribe: bool,
}

impl ShutdownWatch {
    async fn next(mut self) -> Option<(ShutdownEvent, Self)> {
        if self.must_resubscribe {
            return None;
        }

        loop {
            // The signal's argument is true when a shutdown begins, and false when it is cancelled.
            let signal = self.signals.next().await?;
            match signal.body().deserialize::<bool>() {
                Ok(true) => {
                    let hold = self.lock.take().map_or_default(ShutdownHold::new);
                    return Some((ShutdownEvent::Begins(hold), self));
                }
                Ok(false) => {
                    // The next shutdown can only be delayed with a new inhibitor lock. The kubelet must learn
                    // of the cancellation either way, or its pods would stay stopped.
                    match inhibit(&self.logind).await {
                        Ok(lock) => self.lock = Some(lock),
                        Err(error) => {
                            tracing::debug!(%error, "failed to renew the inhibitor lock, subscribing again");
                            self.must_resubscribe = true;
                        }
                    }
                    return Some((ShutdownEvent::CalledOff, self));
                }
                Err(error) => tracing::warn!(%error, "ignoring a malformed shutdown signal from logind"),
            }
        }
    }
}
