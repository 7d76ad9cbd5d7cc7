//! A control plane whose node was deleted is gone for good: the store must not count it any more, or it would soon have no majority. The leader of the store looks after that.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::core::v1::Node;
use client::{Api, Client, ResourceExt};
use node_state::identity::WITNESS_SUFFIX;
use store::{Engine, Member, Role};
use tokio::time::Instant;

const LOOK_AGAIN: Duration = Duration::from_secs(5);
/// A new control plane is a member before it is a node: it has so long to become one.
const BEGINNING: Duration = Duration::from_secs(600);

/// What was seen of members' nodes.
#[derive(Default)]
struct MembershipReconciler {
    had_node: BTreeSet<u64>,
    without_since: BTreeMap<u64, Instant>,
}

impl MembershipReconciler {
    /// The other members that are gone for good. A witness never has a Node.
    fn gone(&mut self, others: &[Member], nodes: &BTreeSet<String>, now: Instant) -> Vec<u64> {
        let mut gone = Vec::new();
        for member in others.iter().filter(|member| member.is_learner || !member.name.ends_with(WITNESS_SUFFIX)) {
            if nodes.contains(&member.name) {
                self.had_node.insert(member.id);
                self.without_since.remove(&member.id);
                continue;
            }
            let since = *self.without_since.entry(member.id).or_insert(now);
            if self.had_node.contains(&member.id) || now.duration_since(since) > BEGINNING {
                gone.push(member.id);
            }
        }
        gone
    }
}

/// The names of members that are nodes.
async fn nodes_of(members: &[Member], nodes: &Api<Node>) -> Result<BTreeSet<String>, kube::Error> {
    // A learner that never started has no name.
    let lookups: Vec<_> = members.iter().filter(|member| !member.name.is_empty()).map(|member| nodes.get_opt(&member.name)).collect();
    let found = futures::future::try_join_all(lookups).await?;
    Ok(found.iter().flatten().map(ResourceExt::name_any).collect())
}

pub async fn keep(engine: Engine, client: Client) {
    let (all, mut roster) = (Api::<Node>::all(client), MembershipReconciler::default());
    loop {
        tokio::time::sleep(LOOK_AGAIN).await;
        let Some(status) = engine.raft_status() else { continue };
        let mut others = engine.members();
        others.retain(|member| member.id != status.member_id && (member.is_learner || !member.name.is_empty()));
        let nodes = match nodes_of(&others, &all).await {
            Ok(nodes) => nodes,
            Err(error) => {
                tracing::debug!(%error, "cannot list the Nodes of the etcd members");
                continue;
            }
        };
        // Each control plane looks: the leader may have gone with its node, and the next one must know who was there.
        let gone = roster.gone(&others, &nodes, base::clock::monotonic());
        for id in gone.into_iter().filter(|_| status.role == Role::Leader) {
            match engine.remove_member(id).await {
                Ok(_) => tracing::info!(member = format!("{id:x}"), "removed the etcd member of a deleted Node"),
                Err(error) => {
                    tracing::warn!(member = format!("{id:x}"), %error, "cannot remove the etcd member of a deleted Node")
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_lost_its_node_is_gone_and_who_has_none_yet_is_not() {
        let member = |id, name: &str| Member { id, name: name.into(), ..Member::default() };
        let others = [member(2, "b"), member(3, "c")];
        let start = base::clock::monotonic();
        let mut roster = MembershipReconciler::default();
        let mut look = |nodes: &[&str], after_s| {
            let nodes = nodes.iter().map(|name| (*name).to_owned()).collect();
            roster.gone(&others, &nodes, start + Duration::from_secs(after_s))
        };
        assert!(look(&["b"], 0).is_empty());
        assert_eq!(look(&[], 5), [2]);
        assert!(look(&["b"], 599).is_empty());
        assert_eq!(look(&["b"], 601), [3]);
    }

    #[test]
    fn a_witness_stays_unless_its_join_was_abandoned() {
        let witness =
            |id, is_learner| Member { id, name: format!("w{WITNESS_SUFFIX}"), peer_urls: Vec::new(), client_urls: Vec::new(), is_learner };
        let (members, mut reconciler, now) =
            ([witness(1, false), witness(2, true)], MembershipReconciler::default(), base::clock::monotonic());
        reconciler.gone(&members, &BTreeSet::new(), now);
        assert_eq!(reconciler.gone(&members, &BTreeSet::new(), now + 2 * BEGINNING), [2]);
    }
}
