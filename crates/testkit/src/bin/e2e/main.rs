//! The end-to-end tests: real kubectl and containerd against the real binary. `e2e --binary target/release/oxikube [--retries N] [--isolate] [--containerd FOLDER] [--older PROGRAM] [--upstream FOLDER] [FILTER...]`.
//! With upstream's programs only those run that mix them with ours. With another version only the long tests run that move clusters from one to another; with the folder of another containerd only those that depend on the container
//! runtime. Three lanes run beside one another, since tests wait more than they work: those that share a cluster, those that make hosts of their own, and those of a
//! cluster that is left alone, then more that share one. A lane that is done helps with the host tests.

mod addon_files;
mod applyset;
mod at_rest;
mod autoscaling;
mod backups;
mod basics;
mod bootstrap;
mod ca_rotation;
mod charts;
mod cloud;
mod cluster_upgrade;
mod configuration;
mod crds;
mod daemon;
mod dashboard;
mod disk;
mod disposable;
mod drivers;
mod etcd_proxies;
mod examples;
mod exposure;
mod external_runtime;
mod failover;
mod failures;
mod file_limit;
mod graceful;
mod guides;
mod hardening;
mod hollow;
mod image_store;
mod images;
mod ingress;
mod ingress_workers;
mod inputs;
mod jobs;
mod kubeadm;
mod kubeadm_planes;
mod kubectl_output;
mod lifecycle;
mod load;
mod machines;
mod manifests;
mod minimal_root;
mod mixed;
mod monitoring;
mod network;
mod network_policies;
mod node;
mod node_access;
mod older;
mod operator;
mod ownership;
mod packages;
mod permissions;
mod planes;
mod plugin;
mod pod_certificates;
mod policies;
mod programs;
mod recovery;
mod registries;
mod resize;
mod rollouts;
mod runner;
mod safety;
mod scheduling;
mod secrets_encryption;
mod separate;
mod standard_paths;
mod statefulsets;
mod stores;
mod streams;
mod supervision;
mod tenants;
mod termination;
mod third_party_cni;
mod topology;
mod upgrades;
mod virtual_ips;
mod volumes;
mod why;
mod witness;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, Result, anyhow, bail};
use parking_lot::Mutex;
use testkit::Cluster;

/// A test gets the running cluster, makes what it needs in a namespace or under names of its own, and removes it.
type Test = (&'static str, fn(&Cluster) -> Result<()>);

/// A test that makes hosts and clusters of its own.
type HostTest = (&'static str, fn(&Path) -> Result<()>);

const HOST_TESTS: &[HostTest] = &[
    ("failures::up_names_the_cause", failures::run),
    ("disposable::as_kind", disposable::kind::run),
    ("disposable::rootless_nodes", disposable::rootless::run),
    ("disposable::real_nodes", disposable::real::run),
    ("disposable::simulated_without_root", disposable::simulated::run),
    ("disposable::a_copy_is_isolated", disposable::copy::run),
    ("etcd_proxies::as_notify_services", etcd_proxies::run),
    ("disk::a_full_disk", disk::run),
    ("disk::a_disk_of_the_images_own", disk::images),
    ("file_limit::idle_connections_starve_nothing", file_limit::run),
    ("why::finds_and_repairs_breakages", why::run),
    ("backups::save_and_restore", backups::run),
    ("backups::a_drill_leaves_production_alone", backups::drill::run),
    ("backups::volumes_on_their_own_disk", backups::disks::separate),
    ("backups::the_trash_yields_before_pods", backups::disks::trash),
    ("backups::drills_and_clones", backups::copies::run),
    ("backups::rotation_and_clocks", backups::rotation::run),
    ("backups::lost_quorum", backups::quorum::run),
    ("images::repair_after_a_power_cut", image_store::repair),
    ("images::shared_with_all_nodes", image_store::sharing),
    ("images::registries_and_runtimes", registries::run),
    ("inputs::k3s_files_defaults_and_secrets", inputs::run),
    ("guides::commands", guides::run),
    ("daemon::notifies_and_rotates_its_log", daemon::run),
    ("dashboard::in_a_browser", dashboard::run),
    ("examples::any_busybox_or_none", examples::run),
    ("cloud::controller_credentials_and_external_ip", cloud::run),
    ("graceful::down_up_and_file_modes", graceful::run),
    ("external_runtime::on_a_runtime_of_others", external_runtime::run),
    ("third_party_cni::a_network_of_others", third_party_cni::run),
    ("standard_paths::volumes_cni_and_socket", standard_paths::run),
    ("upgrades::standard_paths", standard_paths::upgrade),
    ("kubeadm::init_join_reset", kubeadm::run),
    ("ca_rotation::workers_are_confined_and_follow", ca_rotation::run),
    ("machines::join_and_leave", machines::run),
    ("mixed::their_node_here", mixed::their_node),
    ("mixed::migration", backups::migration::run),
    ("mixed::our_node_there", mixed::our_node),
    ("monitoring::prometheus_scrapes_everything", monitoring::run),
    ("older::goes_over_to_this_one", older::run),
    ("minimal_root::pods_run", minimal_root::run),
    ("disposable::replaces_kwok_and_envtest", disposable::fidelity::run),
    ("disposable::sudo_keeps_the_kubeconfig", disposable::action::sudo),
    ("disposable::github_action", disposable::action::run),
    ("ownership::commands_touch_only_their_own", ownership::commands),
    ("ownership::unapplied_edits", ownership::edits),
    ("packages::build_and_install", packages::run),
    ("planes::one_of_three_is_killed", planes::run),
    ("topology::nat_vxlan_and_new_addresses", topology::run),
    ("upgrades::kubeadm", kubeadm::changes),
    ("configuration::one_node_through_its_life", configuration::run),
    ("ingress::on_a_worker", ingress_workers::run),
    ("virtual_ips::api_services_and_gateways", virtual_ips::run),
    ("cluster_upgrade::versions_and_binaries", cluster_upgrade::run),
    ("witness::two_control_planes_and_a_witness", witness::run),
    ("failover::a_control_plane_loses_its_link", failover::run),
    ("pod_certificates::conformance_of_1_37", pod_certificates::run),
    ("safety::ha_cluster_survives", safety::run),
    ("upgrades::kubeadm_planes", kubeadm_planes::run),
    ("upgrades::planes", upgrades::run),
    ("upgrades::secrets_encryption", secrets_encryption::ha::run),
    ("secrets_encryption::managed_keys_then_kms", secrets_encryption::run),
    ("separate::one_process_per_component", separate::embedded),
    ("separate::on_our_etcd_over_tls", separate::on_our_etcd),
    ("separate::on_debians_etcd", separate::on_debians_etcd),
];

/// Host tests that share an address slot, a cgroup or a system path with one another. Only one lane runs them.
const SERIAL: &[&str] = &[
    "separate::",
    "guides::",
    "external_runtime::",
    "third_party_cni::",
    "kubeadm::",
    "mixed::",
    "older::",
    "upgrades::",
    // SeaweedFS has sockets at fixed paths in /tmp.
    "backups::save_and_restore",
    "backups::a_drill",
];

/// What another version of the container runtime can break.
const ON_OTHER_RUNTIMES: &[&str] = &[
    "basics::hello",
    "streams::",
    "images::load",
    "images::registries",
    "lifecycle::",
    "recovery::kill_9",
    "external_runtime::",
    "node::its_containerd",
    "node::it_stays_ready",
];

fn tests() -> Vec<Test> {
    [
        basics::TESTS,
        network::TESTS,
        network_policies::TESTS,
        ingress::TESTS,
        streams::TESTS,
        rollouts::TESTS,
        statefulsets::TESTS,
        lifecycle::TESTS,
        autoscaling::TESTS,
        images::TESTS,
        scheduling::TESTS,
        hollow::TESTS,
        recovery::TESTS,
        node::TESTS,
        bootstrap::TESTS,
        basics::LAST,
    ]
    .concat()
}

/// Those that need nothing of the others. They have a cluster of their own, in the lane that is free first.
fn apart() -> Vec<Test> {
    [
        jobs::TESTS,
        crds::TESTS,
        addon_files::TESTS,
        kubectl_output::TESTS,
        applyset::TESTS,
        policies::TESTS,
        operator::TESTS,
        tenants::TESTS,
        volumes::TESTS,
        drivers::TESTS,
        resize::TESTS,
        termination::TESTS,
        hardening::TESTS,
        charts::TESTS,
    ]
    .concat()
}

fn main() -> ExitCode {
    match std::env::args().nth(1).as_deref() {
        Some(operator::COMMAND) => return operator::serve(),
        Some(secrets_encryption::kms::COMMAND) => return secrets_encryption::kms::serve(),
        Some(plugin::COMMAND) => return plugin::serve(),
        _ => {}
    }
    match run() {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("Error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run() -> Result<bool> {
    let mut binary = PathBuf::from("target/release/oxikube");
    let mut filters = Vec::new();
    let mut retries = 0;
    let mut isolate = false;
    let mut other_runtime = false;
    let mut arguments = std::env::args().skip(1);
    while let Some(argument) = arguments.next() {
        match argument.as_str() {
            "--retries" => retries = arguments.next().and_then(|count| count.parse().ok()).context("--retries takes a number")?,
            "--isolate" => isolate = true,
            "--containerd" => {
                let folder = PathBuf::from(arguments.next().context("--containerd takes the folder of its programs")?);
                testkit::host::prefer_programs(&folder.canonicalize().with_context(|| folder.display().to_string())?)?;
                other_runtime = true;
            }
            "--older" => {
                let program = PathBuf::from(arguments.next().context("--older takes the program of another version")?);
                older::PROGRAM.set(program).map_err(|_| anyhow!("--older: once"))?;
            }
            "--upstream" => {
                let folder =
                    PathBuf::from(arguments.next().context("--upstream takes the folder of upstream's programs")?).canonicalize()?;
                mixed::PROGRAMS.set(folder).map_err(|_| anyhow!("--upstream: once"))?;
            }
            "--binary" => binary = arguments.next().context("--binary takes a path")?.into(),
            other if other.starts_with('-') => bail!("unknown flag {other}"),
            other => filters.push(other.to_owned()),
        }
    }
    let binary = binary.canonicalize().with_context(|| format!("{}: build it first", binary.display()))?;
    let is_long = |name: &str| name.starts_with("older::") || name.starts_with("upgrades::");
    let is_of_this_run =
        |name: &str| is_long(name) == older::PROGRAM.get().is_some() && name.starts_with("mixed::") == mixed::PROGRAMS.get().is_some();
    let wanted = |name: &str| {
        (filters.is_empty() || filters.iter().any(|filter| name.contains(filter)))
            && is_of_this_run(name)
            && (!other_runtime || ON_OTHER_RUNTIMES.iter().any(|part| name.starts_with(part)))
    };
    let chosen = |tests: Vec<Test>| tests.into_iter().filter(|(name, _)| wanted(name)).collect::<Vec<Test>>();
    let (shared, quiet, apart) = (chosen(tests()), chosen(node::QUIET.to_vec()), chosen(apart()));
    let hosts: Vec<&HostTest> = HOST_TESTS.iter().filter(|(name, _)| wanted(name)).collect();
    if shared.is_empty() && quiet.is_empty() && apart.is_empty() && hosts.is_empty() {
        bail!("no test has one of {filters:?} in its name");
    }
    let runner = runner::Runner::new(retries, isolate);
    let (serial, parallel): (Vec<&HostTest>, _) = hosts.into_iter().partition(|(name, _)| SERIAL.iter().any(|part| name.starts_with(part)));
    let queue = Mutex::new(parallel.into_iter());
    let drain_queue = || {
        for (name, test) in std::iter::from_fn(|| queue.lock().next()) {
            runner.run(name, || test(&binary));
        }
    };
    std::thread::scope(|scope| {
        let lanes = [
            scope.spawn(|| runner.on_cluster(&shared, || shared_cluster(&binary)).map(|()| drain_queue())),
            scope.spawn(|| {
                runner.on_cluster(&quiet, || Cluster::up(&binary, "quiet", QUIET_SLOT, &[]))?;
                runner.on_cluster(&apart, || Cluster::up(&binary, "apart", QUIET_SLOT, &[])).map(|()| drain_queue())
            }),
        ];
        for (name, test) in serial {
            runner.run(name, || test(&binary));
        }
        drain_queue();
        lanes.into_iter().try_for_each(|lane| lane.join().map_err(|_| anyhow!("a lane of tests panicked"))?)
    })?;
    Ok(runner.report())
}

/// The last one: tests that make hosts of their own count from 0.
const QUIET_SLOT: u8 = 63;

fn shared_cluster(binary: &Path) -> Result<Cluster> {
    let cluster = Cluster::up(binary, "e2e", 0, &["--ingress"])?;
    network::deploy_fixtures(&cluster)?;
    Ok(cluster)
}
