//! Tests of the order of a rotation and of the files that it leaves.

use std::time::Duration;

use node_state::Installation;

use super::authorities::Successors;
use super::plan::{Next, Participant, next};
use super::service_account::{Generation, KeyChange};
use super::*;
use crate::credentials;

fn control_plane() -> (tempfile::TempDir, Installation) {
    let directory = tempfile::tempdir().unwrap();
    let node = Installation::example(directory.path(), "");
    credentials::ensure(&node).unwrap();
    credentials::ensure_shared(&node).unwrap();
    (directory, node)
}

fn read(node: &Installation, name: &str) -> String {
    pki::files::read_required(&node.layout.pki().join(name)).unwrap()
}

#[test]
fn adjacent_phases_trust_each_other_and_old_clients_verify_the_server() {
    let ((_directory, node), now) = (control_plane(), base::clock::now());
    let pairs =
        [("apiserver-kubelet-client.crt", "ca.crt"), ("front-proxy-client.crt", "front-proxy-ca.crt"), ("etcd/peer.crt", "etcd/ca.crt")];
    let snapshot = || pairs.map(|(leaf, ca)| (read(&node, leaf), read(&node, ca)));
    let accepts = |bundle: &str, leaf: &str| pki::verify::check_chain(leaf, bundle, false, now).is_ok();
    let tokens = || (pki::jws::SigningKey::from_pem(&read(&node, "sa.key")).unwrap().sign(b"{}").unwrap(), read(&node, "sa.pub"));
    let verifies = |keys: &str, token: &str| pki::jws::verify(token, &pki::jws::VerifyingKey::all_from_pem(keys).unwrap()).is_some();
    let (first, first_token, encrypted) = (snapshot(), tokens().0, service_account::encrypt(&node.layout, "test", b"x").unwrap());
    for (generation, key_change, retired_keys) in [(0, KeyChange::Rotate, 1), (1, KeyChange::Rotate, 2), (2, KeyChange::Revoke, 0)] {
        let successors = Successors::generate(&node.layout, now + Duration::from_secs(generation)).unwrap();
        let Successors { authorities, keys } = Successors::decrypt(&successors.encrypt(&node.layout).unwrap(), &node.layout).unwrap();
        for phase in [Phase::Trust, Phase::Reissue, Phase::Retire] {
            let (before, (token, trusted)) = (snapshot(), tokens());
            files::stage(&node.layout, &Rotation { phase, turn: Turn::Nobody, authorities: authorities.clone(), key_change }, &keys)
                .unwrap();
            // As after a crash between a certificate and its key.
            std::fs::write(node.layout.pki().join("ca.crt"), authorities[CLUSTER_CA].bundle(phase)).unwrap();
            credentials::ensure(&node).unwrap();
            assert!(before.iter().zip(snapshot()).all(|(old, new)| accepts(&old.1, &new.0) && accepts(&new.1, &old.0)), "{phase:?}");
            assert!(verifies(&trusted, &tokens().0) && verifies(&tokens().1, &token), "{phase:?}");
            pki::verify::check_chain(&read(&node, "apiserver.crt"), &first[0].1, true, now).unwrap();
        }
        assert!(!verifies(&tokens().1, &first_token));
        assert_eq!(pki::service_account::RetiredKey::all_in(&tokens().1).len(), retired_keys);
        assert_eq!(service_account::decrypt(&node.layout, "test", &encrypted).unwrap(), Some((b"x".into(), Generation::Previous)));
        assert!(first.iter().zip(snapshot()).all(|(old, new)| !accepts(&new.1, &old.0)));
    }
}

#[test]
fn foreign_and_external_cas_are_refused() {
    let ((_one, node), (_two, other), now) = (control_plane(), control_plane(), base::clock::now());
    let [own, foreign] = [&node, &other].map(|node| Successors::generate(&node.layout, now).unwrap().authorities[CLUSTER_CA].clone());
    for edited in [
        Succession { old: own.old.clone(), ..foreign.clone() },
        Succession { new: format!("{}{}", own.new, foreign.new), ..own.clone() },
        foreign,
    ] {
        assert!(edited.verified_bundle(Phase::Trust, &own.old).is_err());
    }
    std::fs::remove_file(node.layout.pki().join("ca.key")).unwrap();
    assert!(Successors::generate(&node.layout, now).is_err_and(|error| error.to_string().contains("private key is not on this node")));
}

#[test]
fn control_planes_go_one_at_a_time_and_before_workers() {
    let plan = |turn: Turn, done: &str, down: &str| {
        let node = |name: &str| Participant {
            name: name.into(),
            is_control_plane: name != "w",
            rotates_key: true,
            is_reachable: name != down,
            bundle: done.contains(name).then(|| "new".into()),
        };
        next(Phase::Trust, &turn, "new", &["a", "b", "w"].map(node))
    };
    let (of, wait) = (|name: &str| Turn::ControlPlane(name.into()), |name: &str| Next::WaitFor(vec![name.into()]));
    assert_eq!(plan(of("b"), "", ""), wait("b"));
    assert_eq!(plan(of("a"), "a", "a"), wait("a"));
    assert_eq!(plan(of("deleted"), "a", ""), Next::Advance(Phase::Trust, of("b")));
    assert_eq!(plan(of("b"), "ab", ""), Next::Advance(Phase::Trust, Turn::Workers));
    assert_eq!(plan(Turn::Workers, "ab", "w"), wait("w"));
    assert_eq!(plan(Turn::Workers, "abw", ""), Next::Advance(Phase::Reissue, Turn::Nobody));
}
