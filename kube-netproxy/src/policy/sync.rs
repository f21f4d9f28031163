//! Applies the policy rules, under a lower limit if they do not fit into one transaction.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use rustix::io::Errno;

use super::policies::{Policies, PolicyDirection};
use super::{PolicyDataplane, PolicyRules};
use crate::limits::{LimitReporter, Rejection};
use crate::{Error, Result, SyncStats};

/// The limit below which a transaction is too large for another reason than the rules of a namespace.
const MIN_RULES: usize = 32;

/// The most rules of one namespace, and what sets that number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RuleLimit {
    Configured(usize),
    SendBuffer(usize),
}

impl RuleLimit {
    pub(super) fn rules(self) -> usize {
        let (Self::Configured(rules) | Self::SendBuffer(rules)) = self;
        rules
    }
}

/// The last attempt to apply the rules.
pub(super) struct PolicySync {
    pub(super) result: Result<SyncStats>,
    pub(super) limit: RuleLimit,
    pub(super) oversized: BTreeSet<Arc<str>>,
}

/// Applies the rules that `compile` returns for a limit, starting with `configured`.
///
/// The limit drops only after the kernel has refused a transaction. An estimate beforehand would refuse policies that
/// work, since rules differ in size and most transactions hold only changes.
pub(super) async fn sync_policies(
    dataplane: &dyn PolicyDataplane,
    configured: usize,
    compile: impl Fn(usize) -> (PolicyRules, BTreeSet<Arc<str>>),
) -> PolicySync {
    let mut limit = RuleLimit::Configured(configured);
    loop {
        let (rules, oversized) = compile(limit.rules());
        let result = dataplane.apply_policies(&rules).await;
        if !result.as_ref().is_err_and(exceeds_send_buffer) || limit.rules() <= MIN_RULES {
            return PolicySync { result, limit, oversized };
        }

        let estimate = dataplane.max_namespace_rules();
        limit = RuleLimit::SendBuffer(if estimate < limit.rules() { estimate } else { limit.rules() / 2 });
        tracing::debug!(?limit, "the policy rules exceed the send buffer, retrying with fewer");
    }
}

/// Reports the policies of a pod for which the dataplane lacks `feature`.
pub(super) fn report_unsupported(
    policies: &Policies,
    ip: IpAddr,
    feature: &str,
    reporter: &mut LimitReporter,
) {
    let Some((name, pod)) = policies.pod_with_ip(ip) else { return };
    for direction in [PolicyDirection::Egress, PolicyDirection::Ingress] {
        for (policy, _) in policies.selecting_policies(pod, direction) {
            reporter.report_unsupported(&policy.name, || {
                let message = format!(
                    "the policies of pod {name} cannot be enforced, and no such pod starts on node {}: its \
                     dataplane does not support {feature}",
                    pod.node
                );
                Some(Rejection { object: policy.object_ref(), message })
            });
        }
    }
}

fn exceeds_send_buffer(error: &Error) -> bool {
    matches!(error, Error::Io { source, .. } if Errno::from_io_error(source) == Some(Errno::MSGSIZE))
}
