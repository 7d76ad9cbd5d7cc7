//! Restart policies, and leader election against a real API server.

use std::future::{pending, ready};

use super::*;

async fn reaches(supervisor: &Supervisor, name: &str, state: State, restarts: u32) {
    let is_there = |report: &Report| report.components.iter().any(|it| (&*it.name, it.state, it.restarts) == (name, state, restarts));
    let reached = tokio::time::timeout(Duration::from_secs(60), supervisor.report().wait_for(is_there)).await.is_ok();
    assert!(reached, "{name} is not {state:?} after {restarts} restarts: {:?}", supervisor.report().borrow().components);
}

#[tokio::test(start_paused = true)]
async fn a_panic_restarts_only_its_component() {
    let supervisor = Supervisor::default();
    let api = supervisor.essential("api");
    supervisor.start("dns", |_| ready(Ok(()))).await.unwrap();
    supervisor.keep("proxy", pending);
    supervisor.inject_panic("dns").unwrap();
    reaches(&supervisor, "dns", State::Running, 1).await;
    reaches(&supervisor, "proxy", State::Running, 0).await;
    assert!(!api.is_stopping() && supervisor.0.exit.borrow().is_none());
    supervisor.inject_panic("api").unwrap();
    assert!(matches!(supervisor.exit_requested().await, Exit::Restart(reason) if reason.contains("injected fault")));
}

#[tokio::test(start_paused = true)]
async fn a_failed_first_start_is_returned() {
    let error = Supervisor::default().start("dns", |_| ready(Err(anyhow!("port in use")))).await.unwrap_err();
    assert_eq!(error.to_string(), "dns: port in use");
}

#[tokio::test(start_paused = true)]
async fn the_datastore_outlives_its_users() {
    let supervisor = Supervisor::default();
    let (datastore, api) = (supervisor.essential("datastore"), supervisor.essential("api"));
    supervisor.stop(Some("datastore")).await;
    assert!(api.is_stopping() && !datastore.is_stopping());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_fails_or_stops_hands_over_without_waiting_for_a_poll() {
    let tasks = Tasks::new();
    let store = Arc::new(store::Engine::in_memory(store::EngineOptions::default(), &tasks));
    let server = apiserver::ApiServer::for_tests(steps::components::parse("", &[], "").unwrap(), store).unwrap();
    server.start(&tasks).await.unwrap();
    let client = crate::access::in_process(&server, "test", "test", &[]);
    let candidate = async |identity: &str, state| {
        // Neither a poll nor an expiry happens within the test.
        let hour = Duration::from_secs(3600);
        let options =
            client::LeaderOptions { lease_duration: 2 * hour, retry_period: hour, ..client::LeaderOptions::new("default", "l", identity) };
        let (supervisor, election) =
            (Supervisor::default(), Election { client: client.clone(), observer: client.clone(), options, short: None });
        supervisor.start_elected("scheduler", Some(election), |_| ready(Ok(()))).await.unwrap();
        reaches(&supervisor, "scheduler", state, 0).await;
        supervisor
    };
    let (first, second) = (candidate("a", State::Running).await, candidate("b", State::Standby).await);
    first.inject_panic("scheduler").unwrap();
    reaches(&second, "scheduler", State::Running, 0).await;
    let third = candidate("c", State::Standby).await;
    second.stop(None).await;
    reaches(&third, "scheduler", State::Running, 0).await;
    tasks.stop();
}
