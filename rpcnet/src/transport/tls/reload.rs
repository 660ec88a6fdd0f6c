//! Reloads certificate files while they are in use.

use std::{
    sync::{Arc, Weak},
    time::{Duration, SystemTime},
};

use tokio::time::Instant;

use super::{
    TlsError, TlsInner,
    expiry::ExpiryLog,
    loaded_config::{LoadedConfig, LocalCertificate, PemContents},
    problem::TlsProblem,
    trust::TrustFiles,
};
use crate::base::background::Movable;

/// A program that calls `reload` itself can set an endless `reload_interval`.
const EXPIRY_CHECK_INTERVAL_MAX: Duration = Duration::from_secs(60);

/// The state of the certificates that [`Tls`](super::Tls) uses.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct TlsStatus {
    /// The number of successful reloads of changed certificates.
    pub reloads: u64,
    /// The reason why the last periodic reload failed, or `None` if the current files are in use. After a failure, the
    /// previous certificates stay in use.
    pub error: Option<Arc<TlsError>>,
    /// The earliest expiry in the certificate chain in use, or `None` without a certificate.
    pub expires_at: Option<SystemTime>,
}

impl TlsStatus {
    /// Returns the remaining validity of the certificate: zero if it has expired, `None` without a certificate. Suitable as
    /// a metric with an alert.
    pub fn expires_in(&self) -> Option<Duration> {
        self.expires_at.map(|at| at.duration_since(SystemTime::now()).unwrap_or_default())
    }
}

impl TlsInner {
    /// Reads the files again. Returns whether new certificates are now in use.
    ///
    /// Invalid contents are checked again each time, because a certificate can become valid.
    pub(super) fn reload(&self) -> Result<bool, TlsError> {
        // Locked before reading, so that a concurrent reload cannot replace new contents with old ones.
        let mut contents_in_use = self.contents_in_use.lock();
        let result = self.reload_all(&mut contents_in_use);

        // An expired or half replaced certificate of this process must not keep a revoked peer in.
        if result.is_err() {
            self.reload_trust(&mut contents_in_use);
        }
        self.log_problems();
        result
    }

    /// Applies the current lists with the current roots, or else with the previous ones.
    fn reload_trust(&self, contents_in_use: &mut PemContents) {
        let current = self.sources.roots.as_ref().and_then(|roots| roots.read().ok());
        let previous = contents_in_use.trust.as_ref().map(|files| files.roots.clone());

        for files in current.into_iter().chain(previous).map(|roots| self.sources.read_trust(roots)) {
            if contents_in_use.trust.as_ref() == Some(&files) {
                return;
            }
            if let Ok(revocation_lists) =
                self.apply(self.loaded_config().local.clone(), Some(&files), contents_in_use)
            {
                contents_in_use.trust = Some(files);
                return tracing::info!(revocation_lists, "roots reloaded");
            }
        }
    }

    fn reload_all(&self, contents_in_use: &mut PemContents) -> Result<bool, TlsError> {
        let contents = self.sources.read()?;
        if *contents_in_use == contents {
            // The previous files were restored.
            self.status.send_if_modified(|status| status.error.take().is_some());
            return Ok(false);
        }

        let local = contents.local_certificate(&self.provider, SystemTime::now())?;
        let revocation_lists = self.apply(local, contents.trust.as_ref(), contents_in_use)?;
        *contents_in_use = contents;

        let expires_at = self.loaded_config().expires_at();
        self.status.send_modify(|status| {
            *status = TlsStatus { reloads: status.reloads + 1, error: None, expires_at };
        });
        tracing::info!(revocation_lists, "certificates reloaded");
        Ok(true)
    }

    /// Replaces the configuration, and returns the number of its revocation lists.
    fn apply(
        &self,
        local: Option<LocalCertificate>,
        files: Option<&TrustFiles>,
        replaced: &PemContents,
    ) -> Result<usize, TlsError> {
        let loaded =
            LoadedConfig::new(local, files, Some(&self.loaded_config()), &self.settings, &self.provider)?;
        let trust = loaded.trust.clone();
        *self.loaded_config.write() = Arc::new(loaded);

        // In this order, each connection has the new roots in its handshake, or learns of them.
        if files != replaced.trust.as_ref()
            && let (Some(changes), Some(trust)) = (&self.trust_changes, &trust)
        {
            changes.send_replace(Arc::clone(trust));
        }
        Ok(trust.map_or(0, |trust| trust.lists.count()))
    }

    pub(super) fn problems(&self) -> Vec<TlsProblem> {
        let mut problems = self.loaded_config().problems();
        if self.status.borrow().error.is_some() {
            problems.push(TlsProblem::failed_reload());
        }
        problems
    }

    fn log_problems(&self) {
        self.problem_log.lock().update(Instant::now().into_std(), &self.loaded_config().problems());
    }

    /// Reads the files again. Logs a failure and stores it in the status, once per message.
    pub(super) fn reload_and_report(&self) {
        let Err(error) = self.reload() else { return };
        let message = error.to_string();
        let is_reported =
            self.status.borrow().error.as_ref().is_some_and(|reported| reported.to_string() == message);
        if !is_reported {
            tracing::warn!(%error, "certificate reload failed: the previous certificates stay in use");
            self.status.send_modify(|status| status.error = Some(Arc::new(error)));
        }
    }
}

/// The task that reloads the files, and checks the expiry.
pub(super) struct ReloadTask {
    pub(super) tls: Weak<TlsInner>,
    pub(super) interval: Duration,
}

impl Movable for ReloadTask {
    async fn run(&mut self) {
        let reloads = reload_periodically(self.tls.clone(), self.interval);
        let logs = log_expiry(self.tls.clone(), self.interval);
        tokio::join!(reloads, logs);
    }
}

/// Reloads changed files every `interval`, until the last [`Tls`](super::Tls) handle is dropped.
///
/// Compares the contents instead of watching the files: notifications do not cover every way to replace a file (a symbolic
/// link that changes, a parent directory, a network volume), and reading three small files is cheap.
async fn reload_periodically(tls: Weak<TlsInner>, interval: Duration) {
    while tls.upgrade().is_some_and(|tls| tls.sources.has_files()) {
        tokio::time::sleep(interval).await;
        let Some(tls) = tls.upgrade() else { return };
        // Reading from a network volume can block.
        let _ = tokio::task::spawn_blocking(move || tls.reload_and_report()).await;
    }
}

/// Checks the certificate in use, until the last handle is dropped.
async fn log_expiry(tls: Weak<TlsInner>, interval: Duration) {
    // A program often loads its certificates before it has a log.
    tls.upgrade().inspect(|tls| tls.log_problems());

    let mut log = ExpiryLog::default();
    while let Some(loaded) = tls.upgrade().map(|tls| tls.loaded_config())
        && let Some(expiry) = loaded.expiry
    {
        log.update(Instant::now().into_std(), SystemTime::now(), expiry, loaded.identity.as_ref());
        drop(loaded);
        tokio::time::sleep(interval.min(EXPIRY_CHECK_INTERVAL_MAX)).await;
    }
}
