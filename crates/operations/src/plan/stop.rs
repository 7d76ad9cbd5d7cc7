//! Decides what `down` and `leave` do.

use std::fmt;
use std::path::PathBuf;

use node_state::ownership::Inventory;

use super::Refusal;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Intent {
    Down,
    Leave,
}

/// What happens to local volumes and automatic backups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UserData {
    Keep,
    Delete,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Membership {
    /// The data directory has no node.
    #[default]
    Absent,
    /// There are files or processes, but they do not speak for a node of a cluster: a failed start, a copy, a superseded member.
    Detached,
    Standalone,
    Worker,
    /// With the other voting members, and whether each responds. Unknown while the daemon is stopped; etcd then checks the removal.
    Member(Option<Vec<(String, bool)>>),
}

#[derive(Clone, Debug, Default)]
pub struct Host {
    pub data: PathBuf,
    pub membership: Membership,
    /// The data directory of another node that runs in this run directory.
    pub neighbor: Option<PathBuf>,
    pub is_kubeadm: bool,
    pub is_witness: bool,
    /// The kubelet is running, and pods are to be stopped gracefully.
    pub can_drain: bool,
    pub owns_config: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Drain,
    RemoveMember,
    StopNode,
    DeleteNode,
    Erase(Selection),
}

/// The files to delete besides the node's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Selection {
    user_data: UserData,
    config: bool,
}

impl Selection {
    pub fn of(self, own: Inventory) -> Vec<PathBuf> {
        let parts = [(self.user_data == UserData::Delete, own.user_data), (self.config, own.config), (true, own.state)];
        parts.into_iter().filter(|(is_selected, _)| *is_selected).flat_map(|(_, paths)| paths).collect()
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Drain => "cordon the node and evict its pods",
            Self::RemoveMember => "remove this node's etcd member",
            Self::StopNode => "stop the pods, the daemon and containerd, and remove their interfaces, rules and mounts",
            Self::DeleteNode => "delete the Node",
            Self::Erase(_) => "delete these files:",
        })
    }
}

pub fn plan(intent: Intent, user_data: UserData, host: &Host) -> Result<Vec<Step>, Refusal> {
    if let Some(data) = &host.neighbor {
        return Err(Refusal::OtherNode(data.clone()));
    }
    if host.is_kubeadm {
        return Err(Refusal::Kubeadm);
    }
    let mut steps = match (intent, &host.membership) {
        (Intent::Down, Membership::Absent) => Vec::new(),
        (Intent::Down, _) | (Intent::Leave, Membership::Detached) => vec![Step::StopNode],
        (Intent::Leave, Membership::Absent) => return Err(Refusal::NoNode(host.data.clone())),
        (Intent::Leave, Membership::Standalone) => return Err(Refusal::LastControlPlane),
        // The pods stop first: deleting the Node lets a StatefulSet start them elsewhere.
        (Intent::Leave, Membership::Worker) => vec![Step::Drain, Step::StopNode, Step::DeleteNode],
        (Intent::Leave, Membership::Member(peers)) => {
            peers.as_deref().map_or(Ok(()), keeps_quorum)?;
            vec![Step::Drain, Step::RemoveMember, Step::StopNode, Step::DeleteNode]
        }
    };
    steps.retain(|step| *step != Step::Drain || host.can_drain);
    steps.retain(|step| !(host.is_witness && matches!(step, Step::Drain | Step::DeleteNode)));
    if intent == Intent::Leave || user_data == UserData::Delete {
        steps.push(Step::Erase(Selection { user_data, config: host.owns_config }));
    }
    Ok(steps)
}

fn keeps_quorum(peers: &[(String, bool)]) -> Result<(), Refusal> {
    let down: Vec<&str> = peers.iter().filter(|(_, responds)| !responds).map(|(name, _)| name.as_str()).collect();
    match peers.len() {
        _ if peers.iter().all(|(name, _)| name.ends_with(node_state::identity::WITNESS_SUFFIX)) => Err(Refusal::LastControlPlane),
        count if 2 * down.len() >= count => Err(Refusal::WouldLoseQuorum(down.join(", "))),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(membership: Membership) -> Host {
        Host { membership, owns_config: true, ..Host::default() }
    }

    #[test]
    fn only_delete_data_selects_volumes() {
        let own = Inventory { user_data: vec!["volume".into()], config: vec!["key".into()], state: vec!["images".into()] };
        let deleted = |intent, user_data, owns_config| match plan(intent, user_data, &Host { owns_config, ..host(Membership::Worker) })
            .unwrap()
            .pop()
        {
            Some(Step::Erase(selection)) => selection.of(own.clone()).into_iter().collect(),
            _ => PathBuf::new(),
        };
        assert_eq!(deleted(Intent::Down, UserData::Keep, true), PathBuf::new());
        assert_eq!(deleted(Intent::Leave, UserData::Keep, true), PathBuf::from("key/images"));
        assert_eq!(deleted(Intent::Leave, UserData::Delete, true), PathBuf::from("volume/key/images"));
        assert_eq!(deleted(Intent::Down, UserData::Delete, false), PathBuf::from("volume/images"));
    }

    #[test]
    fn a_member_leaves_only_if_the_rest_has_quorum() {
        for (peers, may_leave) in
            [(&[][..], false), (&[true], true), (&[false], false), (&[true, false], false), (&[true, true, false], true)]
        {
            let member = host(Membership::Member(Some(peers.iter().map(|responds| ("peer".into(), *responds)).collect())));
            assert_eq!(plan(Intent::Leave, UserData::Keep, &member).is_ok(), may_leave, "{peers:?}");
        }
    }

    #[test]
    fn another_directory_does_not_touch_the_node_or_its_cluster() {
        assert_eq!(plan(Intent::Down, UserData::Keep, &host(Membership::Absent)), Ok(Vec::new()));
        assert!(plan(Intent::Down, UserData::Keep, &Host { neighbor: Some("/real".into()), ..host(Membership::Worker) }).is_err());
        assert!(matches!(plan(Intent::Leave, UserData::Keep, &host(Membership::Detached)).unwrap()[..], [Step::StopNode, Step::Erase(_)]));
    }

    #[test]
    fn a_witness_has_no_node_and_is_no_control_plane() {
        let leave = |is_witness, peer: &str| {
            let membership = Membership::Member(Some(vec![(peer.into(), true)]));
            plan(Intent::Leave, UserData::Keep, &Host { membership, is_witness, can_drain: true, ..Host::default() })
        };
        assert!(matches!(leave(true, "one").unwrap()[..], [Step::RemoveMember, Step::StopNode, Step::Erase(_)]));
        assert_eq!(leave(false, "small@witness"), Err(Refusal::LastControlPlane));
    }
}
