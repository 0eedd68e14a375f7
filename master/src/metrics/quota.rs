//! Quota metrics per role and resource. They appear only under Mesos names, to bound Prometheus
//! cardinality.

use std::collections::BTreeSet;

use resources::resource::value::Scalar;

use super::Sample;
use super::inputs::MetricInputs;
use super::totals::QuotaUsage;

pub(super) fn samples(inputs: &MetricInputs) -> Vec<Sample> {
    inputs.state.quotas.iter().flat_map(role_samples).collect()
}

fn role_samples(inputs: &QuotaUsage) -> Vec<Sample> {
    let QuotaUsage { role, quota, consumed, offered } = inputs;
    let limits = &quota.limits.0;
    let kinds = quota.guarantees.iter().map(|(name, _)| name);
    let kinds: BTreeSet<&str> = kinds.chain(limits.keys().map(String::as_str)).collect();
    let mut samples = Vec::new();
    for kind in kinds {
        let prefix = format!("allocator/mesos/quota/roles/{role}/resources/{kind}");
        let mut put = |name: &str, amount: Scalar| {
            samples.push(Sample::for_tenant(format!("{prefix}/{name}"), amount.to_f64()));
        };
        let consumed = consumed.get(kind);
        put("guarantee", quota.guarantees.get(kind));
        put("consumed", consumed);
        put("offered_or_allocated", consumed.saturating_add(offered.get(kind)));
        if let Some(limit) = limits.get(kind) {
            put("limit", *limit);
        }
    }
    samples
}
