//! The table of lifecycle cases.

use node_state::config::Sources;
use node_state::identity::Joined;

use super::*;

const URL: &str = "https://192.0.2.1:6443";

struct Case {
    intent: Intent,
    config: &'static str,
    identity: Option<Identity>,
    host: Host,
}

fn fresh() -> Case {
    let host = Host {
        layout: Layout::under("/srv".as_ref()),
        hostname: "host".into(),
        standalone: Contents::Empty,
        member: Contents::Empty,
        has_ca: false,
        pki_in_use: false,
        has_credentials: false,
        has_bootstrap_token: false,
        credentials_expired: false,
        standing: Standing::Member,
        peer_address: PeerAddress::Unchanged,
        restore_interrupted: false,
        removal_interrupted: false,
        neighbor: None,
        collision: None,
        has_workloads: false,
        has_private_credentials: false,
        binary_changed: false,
        serves_snapshots: false,
        process: None,
    };
    Case { intent: Intent::Up, config: "", identity: None, host }
}

fn installed(role: Role, datastore: Datastore) -> Case {
    let joined = (role == Role::Worker).then(|| Joined { endpoint: URL.into(), ..Joined::default() });
    let identity = Identity { initialized: true, cluster_id: Some("id".into()), joined, ..Identity::new(role, datastore, "one".into()) };
    Case { identity: Some(identity), host: Host { has_ca: true, pki_in_use: true, has_credentials: true, ..fresh().host }, ..fresh() }
}

fn standalone() -> Case {
    installed(Role::ControlPlane, Datastore::Standalone).host(|host| host.standalone = Contents::Datastore)
}

fn member() -> Case {
    installed(Role::ControlPlane, Datastore::Member).host(|host| host.member = Contents::Datastore)
}

fn worker() -> Case {
    installed(Role::Worker, Datastore::None)
}

impl Case {
    fn host(mut self, change: impl FnOnce(&mut Host)) -> Self {
        change(&mut self.host);
        self
    }

    fn running(self, other_binary: bool, outdated: &[&str]) -> Self {
        self.host(|host| host.process = Some(Process { other_binary, outdated: outdated.iter().map(|name| (*name).into()).collect() }))
    }

    fn config(self, config: &'static str) -> Self {
        Self { config, ..self }
    }

    fn join(self, url: &str) -> Self {
        Self { intent: Intent::Join(url.into()), ..self }
    }

    fn plan(&self) -> Result<Plan, Refusal> {
        let config = |text: &str| Sources { text: text.into(), ..Sources::default() }.config().unwrap();
        plan(&self.intent, &config(self.config), self.identity.as_ref().zip(Some(&config(""))), &self.host)
    }
}

#[test]
fn steps() {
    use Step::*;
    let stop = |change: &str| Stop(vec![change.into()]);
    let converting = || installed(Role::ControlPlane, Datastore::Converting).host(|host| host.standalone = Contents::Datastore);
    let cases = [
        ("first start", fresh(), vec![CreateCluster, Save, Start]),
        ("first start with a provided CA", fresh().host(|host| host.has_ca = true), vec![CreateCluster, Save, Start]),
        ("a datastore alone", fresh().host(|host| host.standalone = Contents::Datastore), vec![Save, Start]),
        ("restart", standalone(), vec![Save, Start]),
        ("nothing changed", standalone().running(false, &[]).config("wait: 5"), vec![]),
        ("reconfiguration", standalone().running(false, &[]).config("ingress: true"), vec![stop("ingress"), Save, Start]),
        ("larger pod CIDR", standalone().config("pod-network-cidr: 10.244.0.0/15"), vec![Save, Start]),
        ("new address", standalone().running(false, &["node address"]), vec![stop("node address"), Save, Start]),
        (
            "online backup",
            member().running(true, &[]).host(|host| host.serves_snapshots = true),
            vec![BackUp, KeepPreviousBinary, stop("binary"), Save, Start],
        ),
        ("upgrade from format 1", standalone().running(true, &[]), vec![KeepPreviousBinary, stop("binary"), BackUp, Save, Start]),
        ("upgrade by reboot", standalone().host(|host| host.binary_changed = true), vec![BackUp, Save, Start]),
        ("upgrade", worker().running(true, &[]), vec![KeepPreviousBinary, stop("binary"), Save, Start]),
        ("join", fresh().join(URL), vec![JoinWorker(URL.into()), Save, Start]),
        ("control-plane join", fresh().join(URL).config("control-plane: true"), vec![JoinControlPlane(URL.into()), Save, Start]),
        ("repeated join", worker().join(URL).running(false, &[]), vec![]),
        ("interrupted join", worker().join(URL).host(|host| host.has_credentials = false), vec![JoinWorker(URL.into()), Save, Start]),
        ("moved cluster", worker().join("https://b"), vec![Relocate("https://b".into()), Save, Start]),
        ("expired", worker().join(URL).host(|host| host.credentials_expired = true), vec![RenewCredentials(URL.into()), Save, Start]),
        ("interrupted conversion", converting(), vec![Save, Start]),
        ("finished conversion", converting().host(|host| host.member = Contents::Datastore), vec![Save, RemoveConvertedDatastore, Start]),
    ];
    for (name, case, expected) in cases {
        assert_eq!(case.plan().map(|plan| plan.steps), Ok(expected), "{name}");
    }
}

#[test]
fn refusals() {
    let snapshot = || Contents::Unrecognized("member".into());
    let cases = [
        (member().host(|host| host.member = Contents::Empty), "refusing to start a second cluster"),
        (member().host(|host| (host.member, host.standalone) = (Contents::Empty, Contents::Datastore)), "a second cluster"),
        (standalone().host(|host| host.standalone = Contents::Empty), "/srv/data/store is missing"),
        (standalone().host(|host| host.standalone = snapshot()), "is not a datastore"),
        (fresh().host(|host| host.standalone = snapshot()), "is not a datastore"),
        (fresh().host(|host| host.pki_in_use = true), "belong to an existing cluster"),
        (fresh().running(false, &[]), "another data directory"),
        (standalone().host(|host| host.member = Contents::Datastore), "both store/ and etcd/"),
        (standalone().host(|host| host.has_ca = false), "CA is missing"),
        (standalone().join(URL), "a cluster of its own"),
        (standalone().config("service-cidr: 10.43.0.0/16"), "cannot change service-cidr"),
        (standalone().running(false, &[]).config("network: none"), "cannot change network"),
        (member().config("etcd-peer-port: 1"), "cannot change etcd-peer-port"),
        (member().host(|host| host.peer_address = PeerAddress::Doubtful), "address has changed"),
        (member().host(|host| host.peer_address = PeerAddress::OtherSource([192, 0, 2, 7].into())), "--node-ip 192.0.2.7"),
        (worker().config("node-name: two"), "cannot change node-name"),
        (standalone().host(|host| host.has_workloads = true).config("node-name: two"), "cannot change node-name"),
        (standalone().host(|host| host.neighbor = Some("/real".into())), "--data-dir /real"),
        (standalone().host(|host| host.removal_interrupted = true), "was interrupted"),
        (fresh().host(|host| host.collision = Some("/srv/notes".into())), "would overwrite /srv/notes"),
        (worker().config("disable: coredns"), "cluster-wide"),
        (worker().join(URL).config("control-plane: true"), "is a worker"),
        (Case { intent: Intent::Rejoin, ..fresh() }, "has not joined"),
    ];
    for (case, expected) in cases {
        let refusal = case.plan().expect_err(expected).to_string();
        assert!(refusal.contains(expected), "{expected}: {refusal}");
    }
}

#[test]
fn a_new_hostname_does_not_rename_the_node() {
    assert_eq!([fresh(), standalone()].map(|case| case.plan().unwrap().identity.node_name), ["host", "one"]);
}

#[test]
fn an_interrupted_restore_is_never_taken_for_a_new_host() {
    let host = Host { restore_interrupted: true, ..fresh().host };
    assert_eq!(plan(&Intent::Up, &Sources::default().config().unwrap(), None, &host), Err(Refusal::RestoreInterrupted));
}

#[test]
fn the_cluster_keeps_its_endpoint_when_its_first_member_moves() {
    let moved =
        |case: Case, last| case.host(|host| host.peer_address = PeerAddress::Moved([192, 0, 2, last].into())).plan().unwrap().identity;
    let identity = Some(moved(member(), 1));
    assert_eq!(moved(Case { identity, ..member() }, 2).endpoint.as_deref(), Some(URL));
}

#[test]
fn a_witness_stays_one() {
    let Plan { mut identity, steps } = fresh().join(URL).config("control-plane: true\nwitness: true").plan().unwrap();
    assert_eq!(steps[0], Step::JoinWitness(URL.into()));
    identity.joined = Some(Joined::default());
    let witness = || Case { identity: Some(identity.clone()), ..member() };
    assert!(witness().plan().unwrap().identity.witness);
    assert_eq!(witness().join(URL).config("control-plane: true").plan(), Err(Refusal::WitnessChange));
}
