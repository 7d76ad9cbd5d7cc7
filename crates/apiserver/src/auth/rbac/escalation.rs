//! Nobody hands out permissions that they do not have: an admission check on roles and bindings, on whatever flags say
//! (pkg/registry/rbac/{clusterrole,clusterrolebinding,role,rolebinding}/policybased).

use std::sync::Arc;

use api::StatusError;
use api::rbac::v1::{ClusterRole, ClusterRoleBinding, PolicyRule, Role, RoleBinding, RoleRef};
use base::Boxed;
use kinds::Object;

use super::policy::{GROUP, on, urls};
use super::rules::{compact, show, uncovered};
use super::{Attributes, Authorizer, Rbac};
use crate::admission::{AdmissionRequest, Operation, Plugin};
use crate::auth::identity::MASTERS;

pub struct Escalation {
    rbac: Arc<Rbac>,
    authorizer: Arc<dyn Authorizer>,
}

impl Escalation {
    pub fn new(rbac: Arc<Rbac>, authorizer: Arc<dyn Authorizer>) -> Self {
        Self { rbac, authorizer }
    }

    async fn may(&self, request: &AdmissionRequest<'_>, verb: &str, resource: &str, name: &str) -> bool {
        let asked = Attributes {
            user: request.user,
            verb,
            is_resource: true,
            group: GROUP,
            version: "v1",
            resource,
            subresource: "",
            namespace: request.namespace,
            name,
            path: "",
            field_selector: "",
            label_selector: "",
        };
        self.authorizer.authorize(&asked).await.is_allowed()
    }

    fn confirm(&self, request: &AdmissionRequest<'_>, wanted: &[PolicyRule]) -> Result<(), StatusError> {
        let (held, errors) = self.rbac.index().rules_for(request.user, request.namespace);
        let missing = uncovered(&held, wanted);
        if missing.is_empty() {
            return Ok(());
        }
        let mut lines: Vec<String> = compact(missing).iter().map(show).collect();
        lines.sort();
        lines.dedup();
        let user = request.user;
        let groups = user.groups.iter().map(|g| format!("{g:?}")).collect::<Vec<_>>().join(" ");
        let mut cause = format!(
            "user {:?} (groups=[{groups}]) is attempting to grant RBAC permissions not currently held:\n{}",
            user.name,
            lines.join("\n")
        );
        if !errors.is_empty() {
            cause.push_str(&format!("; resolution errors: [{}]", errors.join(", ")));
        }
        Err(forbid(request, &cause))
    }

    async fn role(&self, request: &AdmissionRequest<'_>, rules: &[PolicyRule], aggregates: bool) -> Result<(), StatusError> {
        if self.may(request, "escalate", request.info.resource, request.name).await {
            return Ok(());
        }
        if aggregates && self.confirm(request, &[on("*", "*", "*").to_rule(), urls("*", "*").to_rule()]).is_err() {
            return Err(forbid(request, "must have cluster-admin privileges to use the aggregationRule"));
        }
        self.confirm(request, rules)
    }

    async fn binding(&self, request: &AdmissionRequest<'_>, role: &RoleRef) -> Result<(), StatusError> {
        let resource = if role.kind == "ClusterRole" { "clusterroles" } else { "roles" };
        if self.may(request, "bind", resource, &role.name).await {
            return Ok(());
        }
        match self.rbac.index().rules_of(role, request.namespace) {
            Ok(rules) => self.confirm(request, &rules),
            Err(_) => Err(StatusError::not_found(GROUP, resource, &role.name)),
        }
    }
}

/// All but what the garbage collector changes. Labels count: by one of them a role becomes a part of another.
fn essence(object: &dyn Object) -> Vec<u8> {
    let mut object = object.clone_object();
    let meta = object.meta_mut();
    (meta.owner_references, meta.finalizers, meta.managed_fields, meta.resource_version) = (None, None, None, None);
    object.to_json()
}

fn forbid(request: &AdmissionRequest<'_>, cause: &str) -> StatusError {
    StatusError::forbidden(request.info.group, request.info.resource, request.name, cause)
}

impl Plugin for Escalation {
    fn name(&self) -> &'static str {
        "RBACEscalation"
    }

    fn group(&self) -> Option<&'static str> {
        Some(GROUP)
    }

    fn validate<'a>(&'a self, request: &'a mut AdmissionRequest<'_>) -> Boxed<'a, Result<(), StatusError>> {
        Box::pin(async move {
            let writes = matches!(request.operation, Operation::Create | Operation::Update);
            if !writes || request.info.group != GROUP || request.user.is_in(MASTERS) {
                return Ok(());
            }
            if request.old_object().zip(request.new_object()).is_some_and(|(old, new)| essence(old) == essence(new)) {
                return Ok(());
            }
            if let Some(new) = request.get::<ClusterRole>() {
                let aggregates = [Some(new), request.old()].into_iter().flatten().any(|role| role.aggregation_rule.is_some());
                return self.role(request, new.rules.as_deref().unwrap_or_default(), aggregates).await;
            }
            if let Some(new) = request.get::<Role>() {
                return self.role(request, new.rules.as_deref().unwrap_or_default(), false).await;
            }
            if let Some(new) = request.get::<ClusterRoleBinding>() {
                return self.binding(request, &new.role_ref).await;
            }
            if let Some(new) = request.get::<RoleBinding>() {
                return self.binding(request, &new.role_ref).await;
            }
            Ok(())
        })
    }
}
