//! Who has used the APIs that a change of the Kubernetes version could remove. Each server keeps its own bounded list in memory.

use std::collections::BTreeMap;

use api::features::Features;
use api::meta::v1::Time;
use api::release::Release;
use http::header::USER_AGENT;
use http::request::Parts;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::auth::{UserInfo, node_name};
use crate::table::{Resource, Table};

/// Serves a [`Report`]. No default role but `cluster-admin` covers it.
pub const PATH: &str = "/oxikube/recent-clients";
/// A request with this header is not recorded.
pub const UNTRACKED: &str = "oxikube-untracked";

const MAX_USERS: usize = 256;
/// A limit for each user, so that one cannot displace the others by varying its user agent.
const MAX_PER_USER: usize = 32;
const MAX_TEXT: usize = 200;
/// These request whatever discovery lists, so no removal breaks them. Nor does one break a node, which follows the cluster's version.
const GENERIC_USERS: [&str; 4] = [
    "system:kube-controller-manager",
    "system:serviceaccount:kube-system:generic-garbage-collector",
    "system:serviceaccount:kube-system:namespace-controller",
    "system:serviceaccount:kube-system:resourcequota-controller",
];

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    /// When the server started.
    pub since: Time,
    /// Whether older entries were dropped for space.
    pub is_truncated: bool,
    pub clients: Vec<RecentClient>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RecentClient {
    pub group: String,
    pub version: String,
    pub resource: String,
    pub user: String,
    pub user_agent: String,
    pub last_seen: Time,
}

#[derive(Default)]
struct Log {
    /// By user, least recent first.
    users: BTreeMap<String, Vec<RecentClient>>,
    is_truncated: bool,
}

pub(crate) struct RecentClients {
    /// `Resource::id` of those that some release does not serve by default.
    tracked: Vec<u64>,
    since: Time,
    log: Mutex<Log>,
}

impl RecentClients {
    pub fn new(table: &Table, features: &Features) -> Self {
        let removed = Release::all().flat_map(|release| kinds::releases::removed(features, &Features::of(release)));
        let mut tracked: Vec<u64> = removed.filter_map(|info| Some(table.find(info.group, info.version, info.resource)?.id)).collect();
        tracked.sort_unstable();
        tracked.dedup();
        Self { tracked, since: Time(base::clock::now()), log: Mutex::default() }
    }

    /// Notes an authorized request.
    pub fn record(&self, resource: &Resource, user: &UserInfo, request: &Parts) {
        if !self.tracked.contains(&resource.id) || request.headers.contains_key(UNTRACKED) {
            return;
        }
        if request.extensions.get::<client::InProcessUser>().is_some() || node_name(user).is_some() || GENERIC_USERS.contains(&&*user.name)
        {
            return;
        }
        // The report is printed on an administrator's terminal.
        let printable = |text: &str| text.chars().filter(|character| !character.is_control()).take(MAX_TEXT).collect();
        let info = resource.info();
        self.log.lock().insert(RecentClient {
            group: info.group.into(),
            version: info.version.into(),
            resource: info.resource.into(),
            user: printable(&user.name),
            user_agent: printable(request.headers.get(USER_AGENT).and_then(|value| value.to_str().ok()).unwrap_or_default()),
            last_seen: Time(base::clock::now()),
        });
    }

    pub fn report(&self) -> Report {
        let log = self.log.lock();
        Report { since: self.since.clone(), is_truncated: log.is_truncated, clients: log.users.values().flatten().cloned().collect() }
    }
}

impl RecentClient {
    fn key(&self) -> [&str; 4] {
        [&self.group, &self.version, &self.resource, &self.user_agent]
    }
}

impl Log {
    fn insert(&mut self, client: RecentClient) {
        let entries = self.users.entry(client.user.clone()).or_default();
        entries.retain(|entry| entry.key() != client.key());
        entries.push(client);
        if entries.len() > MAX_PER_USER {
            entries.remove(0);
            self.is_truncated = true;
        }
        if self.users.len() > MAX_USERS
            && let Some(oldest) = self.users.values().filter_map(|entries| entries.last()).min_by_key(|entry| entry.last_seen.0)
        {
            self.users.remove(&oldest.user.clone());
            self.is_truncated = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_is_bounded_and_one_user_displaces_no_other() {
        let client = |user: &str, second: i64| {
            let ((group, version, resource), last_seen) = (Default::default(), Time(jiff::Timestamp::from_second(second).unwrap()));
            RecentClient { group, version, resource, user: user.into(), user_agent: second.to_string(), last_seen }
        };
        let mut log = Log::default();
        log.insert(client("quiet", 0));
        (1..1000).for_each(|second| log.insert(client("noisy", second)));
        assert_eq!((log.users["quiet"].len(), log.users["noisy"].len(), log.is_truncated), (1, MAX_PER_USER, true));
        (1..500).for_each(|second| log.insert(client(&second.to_string(), second)));
        assert_eq!((log.users.len(), log.users.contains_key("quiet"), log.users.contains_key("noisy")), (MAX_USERS, false, true));
    }
}
