//! Metrics of certificates, the policy and the audit log.

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::gauge::ConstGauge;

use super::Security;

impl Collector for Security {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        let status = self.status();
        let mut encode = |name, help, metric: &dyn EncodeMetric| {
            metric.encode(encoder.encode_descriptor(name, help, None, metric.metric_type())?)
        };
        let version = ConstGauge::new(status.policy_version.cast_signed());
        encode("policy_version", "Version of the policy in effect", &version)?;
        encode("access_rejections", "Rejected handshakes, credentials and requests", &self.audit.rejections)?;
        encode("audit_lost_lines", "Lines that could not be written to the audit log", &self.audit.lost_lines)?;
        let Some(expires_at) = status.expires_at.map(ConstGauge::new) else { return Ok(()) };
        encode(
            "certificate_expiry_timestamp_seconds",
            "First expiry of the member's certificate and its CAs",
            &expires_at,
        )
    }
}
