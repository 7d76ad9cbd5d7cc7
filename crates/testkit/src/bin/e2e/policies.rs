//! Rules in CEL as kubectl meets them: upstream's documented admission policies, and a definition whose objects keep a rule.

use std::time::Duration;

use anyhow::{Result, ensure};
use testkit::{Cluster, wait};

use crate::Test;

pub const TESTS: &[Test] = &[("policies::upstreams_examples", run), ("policies::rules_of_definitions", rules)];

/// Of upstream's page on ValidatingAdmissionPolicy, and one that labels what it admits.
const POLICIES: &str = r#"
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: demo-policy.example.com}
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
    - {apiGroups: [apps], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [deployments]}
  validations:
  - expression: "object.spec.replicas <= 5"
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: demo-binding-test.example.com}
spec:
  policyName: demo-policy.example.com
  validationActions: [Deny]
  matchResources:
    namespaceSelector: {matchLabels: {environment: test}}
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicy
metadata: {name: e2e-labels}
spec:
  matchConstraints:
    resourceRules:
    - {apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [configmaps]}
  matchConditions:
  - {name: ours, expression: "object.metadata.name.startsWith('e2e-policies')"}
  reinvocationPolicy: Never
  mutations:
  - patchType: ApplyConfiguration
    applyConfiguration: {expression: "Object{metadata: Object.metadata{labels: {'seen': request.operation}}}"}
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicyBinding
metadata: {name: e2e-labels}
spec: {policyName: e2e-labels}
"#;

fn run(cluster: &Cluster) -> Result<()> {
    cluster.apply(POLICIES)?;
    let done = examples(cluster);
    cluster.kubectl_with(&["delete", "-f", "-"], POLICIES)?;
    cluster.kubectl(&["delete", "namespace", "e2e-policies", "--ignore-not-found", "--timeout=60s"])?;
    done
}

fn examples(cluster: &Cluster) -> Result<()> {
    cluster.apply("apiVersion: v1\nkind: Namespace\nmetadata: {name: e2e-policies, labels: {environment: test}}\n")?;
    let create = ["create", "deployment", "big", "--image=none", "--replicas=6", "--dry-run=server", "-n", "e2e-policies"];
    // The server's cache learns of a policy a moment later.
    wait::until(Duration::from_secs(10), "the policy refuses", || {
        let refused = cluster.kubectl_fails(&create, "")?;
        let expected = "ValidatingAdmissionPolicy 'demo-policy.example.com' with binding 'demo-binding-test.example.com' denied request: \
                        failed expression: object.spec.replicas <= 5";
        ensure!(refused.contains(expected), "{refused}");
        Ok(())
    })?;
    cluster.kubectl(&["create", "configmap", "e2e-policies", "-n", "e2e-policies"])?;
    let label = cluster.jsonpath(&["configmap", "e2e-policies", "-n", "e2e-policies"], "{.metadata.labels.seen}")?;
    ensure!(label == "CREATE", "{label}");
    wait::until(Duration::from_secs(10), "the policy's types are checked", || {
        let seen = cluster.jsonpath(&["validatingadmissionpolicy", "demo-policy.example.com"], "{.status.observedGeneration}")?;
        ensure!(seen == "1", "{seen}");
        Ok(())
    })
}

const DEFINITION: &str = r#"
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: scales.rules.example.com}
spec:
  group: rules.example.com
  scope: Namespaced
  names: {plural: scales, singular: scale, kind: Scales}
  versions:
  - name: v1
    served: true
    storage: true
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec:
            type: object
            x-kubernetes-validations:
            - {rule: "self.minReplicas <= self.replicas", messageExpression: "'at least ' + string(self.minReplicas)"}
            - {rule: "self.mode == oldSelf.mode", message: mode is immutable}
            required: [minReplicas, replicas, mode]
            properties:
              minReplicas: {type: integer}
              replicas: {type: integer}
              mode: {type: string, maxLength: 10}
"#;

fn rules(cluster: &Cluster) -> Result<()> {
    cluster.apply(DEFINITION)?;
    cluster.kubectl(&["wait", "--for=condition=established", "crd/scales.rules.example.com", "--timeout=20s"])?;
    let object = |min: i32, mode: &str| {
        format!(
            "apiVersion: rules.example.com/v1\nkind: Scales\nmetadata: {{name: a}}\nspec: {{minReplicas: {min}, replicas: 2, mode: {mode}}}\n"
        )
    };
    let refused = cluster.kubectl_fails(&["apply", "-f", "-"], &object(3, "x"))?;
    ensure!(refused.contains("spec: Invalid value: at least 3"), "{refused}");
    cluster.apply(&object(1, "x"))?;
    let refused = cluster.kubectl_fails(&["apply", "-f", "-"], &object(1, "z"))?;
    ensure!(refused.contains("mode is immutable"), "{refused}");
    cluster.kubectl(&["delete", "crd", "scales.rules.example.com", "--timeout=30s"])?;
    Ok(())
}
