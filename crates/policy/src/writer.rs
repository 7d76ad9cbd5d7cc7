//! Brings the kernel in step with the cluster: the rules, then the open connections that they forbid.

use host::reconciler::Outcome;
use host::{Net, TableReconciler};

use crate::bridge::BridgeFilter;
use crate::cluster::Isolation;
use crate::{Cluster, judge};

#[derive(Default)]
pub struct Writer {
    pub cluster: Cluster,
    filter: TableReconciler,
    bridge: BridgeFilter,
    /// Connections have not been looked at since something was forbidden.
    unjudged: bool,
}

impl Writer {
    /// True if anybody changed the packet filter since the last write, which should then be repeated.
    pub fn is_disturbed(&self, net: &dyn Net) -> Result<bool, host::Error> {
        self.filter.is_disturbed(net)
    }

    pub fn write(&mut self, net: &dyn Net) -> Result<(), host::Error> {
        let open = Isolation::default();
        let bridged = self.bridge.write(net, self.cluster.local.values().any(|isolation| *isolation != open));
        let outcome = self.filter.write(net, self.cluster.ruleset())?;
        if outcome == Outcome::Restored {
            tracing::warn!("restoring the network policy rules, which another process removed from nftables");
        }
        self.unjudged |= self.cluster.take_tightened() || outcome == Outcome::Restored;
        // After the rules: what is forgotten before them would be learned again from the old ones.
        if self.unjudged {
            judge::cut(net, &self.cluster)?;
            self.unjudged = false;
        }
        bridged
    }
}
