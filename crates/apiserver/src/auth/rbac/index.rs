//! Roles and bindings arranged for questions: who is bound to which rules, where. Pure.

use std::sync::Arc;

use api::rbac::v1::{ClusterRole, ClusterRoleBinding, PolicyRule, Role, RoleBinding, RoleRef, Subject};
use api::selector::Selector;
use hashbrown::{HashMap, HashSet};

use super::rules::allows;
use crate::auth::identity::service_account_user;
use crate::auth::{Attributes, UserInfo};

type Rules = Arc<[PolicyRule]>;

/// A binding as one of its subjects sees it.
struct Bound {
    /// The error says that the role does not exist.
    rules: Result<Rules, Arc<str>>,
    /// What is said when it allows something.
    reason: Arc<str>,
}

/// Bindings of one scope by subject.
#[derive(Default)]
struct Scope {
    users: HashMap<String, Vec<Bound>>,
    groups: HashMap<String, Vec<Bound>>,
}

/// Of the roles and of the bindings of a namespace: the newest revision and how many there are. Any change of them changes it.
pub type Mark = [(i64, usize); 2];

/// What one namespace has.
struct Local {
    mark: Mark,
    roles: HashMap<String, Rules>,
    scope: Scope,
}

/// A clone shares its parts.
#[derive(Clone, Default)]
pub struct Index {
    cluster_roles: Arc<HashMap<String, Rules>>,
    cluster: Arc<Scope>,
    namespaces: HashMap<String, Arc<Local>>,
}

impl Scope {
    /// `binding`: its kind and name, with its namespace behind a slash.
    fn add(&mut self, subjects: &[Subject], namespace: &str, binding: &str, role: &RoleRef, rules: &Result<Rules, Arc<str>>) {
        for subject in subjects {
            let place = subject.namespace.as_deref().filter(|n| !n.is_empty()).unwrap_or(namespace);
            let (map, key) = match subject.kind.as_str() {
                "User" => (&mut self.users, subject.name.clone()),
                "Group" => (&mut self.groups, subject.name.clone()),
                "ServiceAccount" => (&mut self.users, service_account_user(place, &subject.name)),
                _ => continue,
            };
            let whom = if subject.kind == "ServiceAccount" { format!("{}/{place}", subject.name) } else { subject.name.clone() };
            let reason = format!("RBAC: allowed by {binding} of {} {:?} to {} {whom:?}", role.kind, role.name, subject.kind);
            map.entry(key).or_default().push(Bound { rules: rules.clone(), reason: reason.into() });
        }
    }

    fn of<'a>(&'a self, user: &'a UserInfo) -> impl Iterator<Item = &'a Bound> {
        let named = self.users.get(&user.name).into_iter().flatten();
        named.chain(user.groups.iter().filter_map(|group| self.groups.get(group)).flatten())
    }
}

impl Index {
    /// Without any bindings yet.
    pub fn new(cluster_roles: &[Arc<ClusterRole>]) -> Self {
        let named =
            cluster_roles.iter().map(|role| (role.metadata.name.clone().unwrap_or_default(), aggregated(role, cluster_roles).into()));
        Self { cluster_roles: Arc::new(named.collect()), ..Self::default() }
    }

    pub fn set_cluster_bindings(&mut self, bindings: &[Arc<ClusterRoleBinding>]) {
        let mut cluster = Scope::default();
        for binding in bindings {
            let name = format!("ClusterRoleBinding {:?}", binding.metadata.name.as_deref().unwrap_or_default());
            let rules = self.find(&binding.role_ref, None);
            cluster.add(binding.subjects.as_deref().unwrap_or_default(), "", &name, &binding.role_ref, &rules);
        }
        self.cluster = Arc::new(cluster);
    }

    pub fn set_namespace(&mut self, namespace: &str, mark: Mark, roles: Vec<Role>, bindings: &[RoleBinding]) {
        let roles = roles.into_iter().map(|role| (role.metadata.name.unwrap_or_default(), role.rules.unwrap_or_default().into())).collect();
        let mut scope = Scope::default();
        for binding in bindings {
            let rules = self.find(&binding.role_ref, Some(&roles));
            let name = format!("RoleBinding {:?}", format!("{}/{namespace}", binding.metadata.name.as_deref().unwrap_or_default()));
            scope.add(binding.subjects.as_deref().unwrap_or_default(), namespace, &name, &binding.role_ref, &rules);
        }
        self.namespaces.insert(namespace.to_owned(), Arc::new(Local { mark, roles, scope }));
    }

    pub fn mark(&self, namespace: &str) -> Option<Mark> {
        self.namespaces.get(namespace).map(|local| local.mark)
    }

    pub fn remove_namespace(&mut self, namespace: &str) {
        self.namespaces.remove(namespace);
    }

    pub fn retain_namespaces(&mut self, is_kept: impl Fn(&str) -> bool) {
        self.namespaces.retain(|name, _| is_kept(name));
    }

    /// The rules of a role that a binding in `namespace` names; the error says that there is none.
    pub fn rules_of(&self, role: &RoleRef, namespace: &str) -> Result<Rules, Arc<str>> {
        self.find(role, self.namespaces.get(namespace).map(|local| &local.roles))
    }

    fn find(&self, role: &RoleRef, roles: Option<&HashMap<String, Rules>>) -> Result<Rules, Arc<str>> {
        let (found, resource) = match role.kind.as_str() {
            "ClusterRole" => (self.cluster_roles.get(&role.name), "clusterrole"),
            _ => (roles.and_then(|roles| roles.get(&role.name)), "role"),
        };
        found.cloned().ok_or_else(|| format!("{resource}.rbac.authorization.k8s.io {:?} not found", role.name).into())
    }

    fn bound<'a>(&'a self, user: &'a UserInfo, namespace: &str) -> impl Iterator<Item = &'a Bound> {
        let local = (!namespace.is_empty()).then(|| self.namespaces.get(namespace)).flatten();
        self.cluster.of(user).chain(local.into_iter().flat_map(|local| local.scope.of(user)))
    }

    /// What allows it; otherwise why nothing does, which is mostly empty.
    pub fn authorize(&self, asked: &Attributes<'_>) -> Result<Arc<str>, String> {
        let mut missing: Vec<&str> = Vec::new();
        for bound in self.bound(asked.user, asked.namespace) {
            match &bound.rules {
                Ok(rules) if rules.iter().any(|rule| allows(rule, asked)) => return Ok(bound.reason.clone()),
                Ok(_) => {}
                Err(role) if missing.contains(&&**role) => {}
                Err(role) => missing.push(role),
            }
        }
        Err(match missing.as_slice() {
            [] => String::new(),
            [one] => format!("RBAC: {one}"),
            many => format!("RBAC: [{}]", many.join(", ")),
        })
    }

    /// Every rule that the user has in a namespace (empty: cluster-wide), and what could not be resolved.
    pub fn rules_for(&self, user: &UserInfo, namespace: &str) -> (Vec<PolicyRule>, Vec<String>) {
        let (mut rules, mut errors) = (Vec::new(), Vec::new());
        for bound in self.bound(user, namespace) {
            match &bound.rules {
                Ok(list) => rules.extend(list.iter().cloned()),
                Err(error) => errors.push(error.to_string()),
            }
        }
        (rules, errors)
    }
}

/// The rules of a role; for an aggregating one those of all roles that its selectors choose, however deep.
/// Upstream's clusterrole-aggregation-controller writes them into the role; here they hold from the moment the parts are there.
pub fn aggregated(role: &ClusterRole, all: &[Arc<ClusterRole>]) -> Vec<PolicyRule> {
    if role.aggregation_rule.is_none() {
        return role.rules.clone().unwrap_or_default();
    }
    let mut rules: Vec<PolicyRule> = Vec::new();
    let mut seen: HashSet<&str> = HashSet::new();
    let mut open: Vec<&ClusterRole> = vec![role];
    while let Some(role) = open.pop() {
        if !seen.insert(role.metadata.name.as_deref().unwrap_or_default()) {
            continue;
        }
        let Some(aggregation) = &role.aggregation_rule else {
            for rule in role.rules.iter().flatten() {
                if !rules.contains(rule) {
                    rules.push(rule.clone());
                }
            }
            continue;
        };
        // A selector that cannot be read chooses nothing; validation does not let one in.
        let selectors: Vec<Selector> =
            aggregation.cluster_role_selectors.iter().flatten().filter_map(|s| Selector::from_label_selector(s).ok()).collect();
        let mut chosen: Vec<&ClusterRole> = all
            .iter()
            .filter(|other| selectors.iter().any(|selector| selector.matches_opt(other.metadata.labels.as_ref())))
            .map(AsRef::as_ref)
            .collect();
        chosen.sort_by(|a, b| b.metadata.name.cmp(&a.metadata.name));
        open.extend(chosen);
    }
    rules
}
