//! The TLS certificates of a node, and their expiry.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use gateway_config::{StartupConfig, TlsFiles};
use gateway_net::edge::{TlsError, TlsIdentity};
use gateway_telemetry::Metrics;
use policy::Clock;
use tokio::time::{MissedTickBehavior, interval};

/// How soon the metric shows a renewal.
const CHECK_EVERY: Duration = Duration::from_secs(5);

#[derive(Clone, Default)]
pub(super) struct Certificates {
    pub(super) data: Option<Arc<TlsIdentity>>,
    pub(super) admin: Option<Arc<TlsIdentity>>,
    pub(super) hub: Option<Arc<TlsIdentity>>,
    /// Only for its expiry: the cluster reads the files itself, and reports their errors.
    cluster: Option<Arc<TlsIdentity>>,
}

impl Certificates {
    pub(super) fn load(startup: &StartupConfig) -> anyhow::Result<Self> {
        let cluster = startup.cluster.as_ref().and_then(|it| it.tls.as_ref());
        Ok(Certificates {
            data: certificate(startup.tls.as_ref()).context("server.tls")?,
            admin: certificate(startup.admin_tls.as_ref()).context("server.admin_tls")?,
            hub: certificate(startup.hub.as_ref().and_then(|it| it.tls.as_ref()))
                .context("hub.tls")?,
            cluster: cluster
                .and_then(|files| TlsIdentity::load(&files.cert, &files.key, None).ok()),
        })
    }

    pub(super) fn all(&self) -> Vec<Arc<TlsIdentity>> {
        let all = [&self.data, &self.admin, &self.hub, &self.cluster];
        all.into_iter().flatten().cloned().collect()
    }

    /// Keeps the metric current, and logs each certificate once when it has expired. Open
    /// connections outlive a certificate, so nothing else shows it until they are replaced.
    pub(super) fn report_expiry(
        &self,
        metrics: Arc<Metrics>,
        clock: Arc<dyn Clock>,
    ) -> impl Future<Output = ()> + use<> {
        let all = self.all();
        async move {
            let mut logged = vec![None; all.len()];
            let mut ticks = interval(CHECK_EVERY);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            loop {
                ticks.tick().await;
                for (certificate, logged) in all.iter().zip(&mut logged) {
                    let Some(end) = certificate.expires_at() else {
                        continue;
                    };
                    let file = certificate.path().display().to_string();
                    metrics.certificate_expires(&file, end);
                    if end <= clock.now() && logged.replace(end) != Some(end) {
                        tracing::error!(
                            certificate = file,
                            at = end.to_rfc3339(),
                            "a certificate has expired: new connections fail until it is renewed"
                        );
                    }
                }
            }
        }
    }
}

fn certificate(files: Option<&TlsFiles>) -> Result<Option<Arc<TlsIdentity>>, TlsError> {
    files
        .map(|files| TlsIdentity::load(&files.cert, &files.key, files.client_ca.as_deref()))
        .transpose()
}
