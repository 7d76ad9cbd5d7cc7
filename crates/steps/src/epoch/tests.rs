//! The table of epoch cases. Production has control planes 1, 2 and 3, and 9 is a spare host.

use super::peers::{Statement, sign, verify};
use super::rules::*;
use super::*;

const LOST: Origin = Origin::NewHost { is_original_running: false };
const RUNNING: Origin = Origin::NewHost { is_original_running: true };

fn server(host: u8) -> SocketAddr {
    ([192, 0, 2, host], 6443).into()
}

fn cluster(hosts: &[u8]) -> Epoch {
    Epoch { control_planes: hosts.iter().copied().map(server).collect(), ..Epoch::default() }
}

fn statement(epoch: &Epoch) -> Statement {
    Statement { epoch: epoch.clone(), server: epoch.control_planes[0], has_quorum: true, time: base::clock::now(), notice: None }
}

#[test]
fn only_a_replacement_fences_members_and_attracts_workers() {
    let (production, member) = (cluster(&[1, 2, 3]), server(2).ip());
    let drill = successor(&production, server(9), RUNNING, 5);
    for (case, saved, host, origin, state) in [
        ("recover-quorum", &production, 1, Origin::InPlace, State::Active),
        ("new host at a member's address", &production, 1, LOST, State::Active),
        ("drill", &production, 9, RUNNING, State::Copy),
        ("drill on a wiped member", &production, 1, RUNNING, State::Copy),
        ("drill behind a firewall", &production, 9, LOST, State::Pending),
        ("repeated drill", &drill, 9, Origin::InPlace, State::Copy),
        ("drill from a drill's backup", &drill, 9, LOST, State::Copy),
        ("drill on a wiped member, from a backup of other hosts", &cluster(&[7]), 1, LOST, State::Pending),
    ] {
        let epoch = successor(saved, server(host), origin, 0);
        assert!(epoch.state == state && epoch.number > saved.number, "{case}: {epoch:?}");
        let effects = [
            for_member(&production, member, true, &[statement(&epoch)]) != Verdict::Continue,
            notice_applies(&production, member, &epoch),
            for_worker(&production, &[(server(host).to_string(), statement(&epoch))]).is_some(),
            !may_move(&epoch, &production),
        ];
        assert_eq!(effects, [state == State::Active; 4], "{case}");
        assert_eq!(for_worker(&production, &[("api.example:6443".into(), statement(&epoch))]).is_some(), state != State::Copy, "{case}");
        assert_eq!(for_member(&epoch, server(host).ip(), false, &[statement(&production)]), Verdict::Continue, "{case}");
    }
}

#[test]
fn a_backup_from_before_the_cluster_grew_does_not_stop_serving_members() {
    let (mut production, member) = (cluster(&[3, 2, 1]), server(2).ip());
    let restored = successor(&cluster(&[1]), server(1), LOST, 5);
    let peers = [statement(&restored), statement(&production)];
    let responses = peers.clone().map(|peer| (peer.server.to_string(), peer));
    assert_eq!(for_member(&production, member, false, &peers[..1]), Verdict::SupersededBy(&restored), "it returns later");
    assert_eq!(for_member(&production, member, true, &peers[..1]), Verdict::Reject(5));
    assert_eq!(for_member(&production, member, false, &peers), Verdict::Reject(5));
    assert!(for_worker(&production, &responses).is_none());
    production.rejected = Some(5);
    assert_eq!(for_member(&production, member, false, &peers[..1]), Verdict::Continue, "after a power cut");
    assert!(for_worker(&production, &responses[..1]).is_none());
}

#[test]
fn only_an_api_server_of_the_cluster_signs_notices() {
    let directory = tempfile::tempdir().unwrap();
    let [node, stranger] = ["own", "other"].map(|name| Installation::example(&directory.path().join(name), ""));
    let [ca, _] = [&node, &stranger].map(|node| crate::credentials::ensure(node).unwrap().ca_pem);
    let epoch = cluster(&[1]);
    let check =
        |signer: &Installation, id| verify(&sign(&signer.layout, id, &epoch).unwrap(), "id", &ca).map_err(|error| error.to_string());
    assert_eq!(check(&node, "id"), Ok(epoch.clone()));
    assert!(check(&node, "other").is_err() && check(&stranger, "id").is_err());
    assert!(["", "..", "e30.e30.e30"].iter().all(|text| verify(text, "id", &ca).is_err()));
    for (extension, problem) in [("key", "its signature is invalid"), ("crt", "its signer is not an API server")] {
        let [from, to] = ["kubelet", "apiserver"].map(|stem| node.layout.pki().join(stem).with_extension(extension));
        std::fs::copy(from, to).unwrap();
        assert_eq!(check(&node, "id"), Err(problem.into()));
    }
}
