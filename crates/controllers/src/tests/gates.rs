//! Feature gates and releases decide what the controllers read and write.

use super::*;

/// Some request contains `text` with the gate on, and none with it off. `flags` starts with the controllers.
async fn check(gate: &str, flags: &str, text: &str, prepare: impl Fn(&Fake)) {
    for is_on in [false, true] {
        let fake = Fake::start(&format!("--controllers={flags} --feature-gates={gate}={is_on}"));
        prepare(&fake);
        let requests = fake.run(1).await;
        assert_eq!(requests.contains(text), is_on, "{gate}: {text} in {requests}");
    }
}

#[tokio::test(start_paused = true)]
async fn gated_controllers_watch_only_with_their_gate() {
    for (gate, flags, path) in [
        ("DynamicResourceAllocation", "* --emulated-version=1.34", "resource.k8s.io"),
        ("DRADeviceTaints", "* --emulated-version=1.34", "resourceslices"),
        ("VolumeAttributesClass", "* --emulated-version=1.34", "volumeattributesclasses"),
        ("SELinuxChangePolicy", "selinux-warning-controller --emulated-version=1.34", "csidrivers"),
        ("GenericWorkload", "*", "v1alpha2/podgroups"),
        ("GenericWorkload", "* --emulated-version=1.37", "v1beta1/podgroups"),
        ("DRADeviceTaintRules", "* --emulated-version=1.37", "v1/devicetaintrules"),
        ("PodCertificateRequest", "* --emulated-version=1.37", "v1/podcertificaterequests"),
        ("StorageVersionMigrator", "* --emulated-version=1.37", "v1/storageversionmigrations"),
    ] {
        check(gate, flags, path, |_| {}).await;
    }
    assert!(!Fake::start("--emulated-version=1.35 --feature-gates=AllAlpha=true").run(1).await.contains("podgroups"));
}

#[tokio::test(start_paused = true)]
async fn terminating_replicas() {
    for controller in ["replicaset", "deployment"] {
        let prepare = |fake: &Fake| fake.put(&format!("{controller}s"), workload("w"));
        check("DeploymentReplicaSetTerminatingReplicas", controller, "terminatingReplicas", prepare).await;
    }
}

#[tokio::test(start_paused = true)]
async fn deletion_cost() {
    check("PodDeletionCost", "replicaset", "pods/b?", |fake| {
        fake.put("replicasets", workload("w"));
        for (name, cost) in [("a", "2"), ("b", "1")] {
            let mut metadata = owned_by("ReplicaSet", "w");
            metadata["annotations"] = json!({"controller.kubernetes.io/pod-deletion-cost": cost});
            fake.put("pods", object(name, json!({"metadata": metadata})));
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_suspended_job_loses_its_start_time() {
    for (release, keeps) in [("1.35", true), ("1.36", false)] {
        let (fake, mut job) = (Fake::start(&format!("--controllers=job --emulated-version={release}")), workload("w"));
        job["spec"]["suspend"] = true.into();
        job["spec"]["activeDeadlineSeconds"] = 60.into();
        job["status"]["startTime"] = PAST.into();
        fake.put("jobs", job.clone());
        let requests = fake.run(1).await;
        assert_eq!((requests.contains("JobSuspended"), requests.contains(PAST)), (true, keeps));
        job["spec"]["suspend"] = false.into();
        job["status"]["conditions"] = json!([{"type": "Suspended", "status": "True"}]);
        fake.put("jobs", job);
        assert!(fake.run(1).await.contains("JobResumed"), "the suspension does not count against the deadline");
    }
}

#[tokio::test(start_paused = true)]
async fn autoscaler_status() {
    for (gate, text) in [("HPAGeneration", r#""observedGeneration":4"#), ("HPAScaleToZero", "NotScaledToZero")] {
        check(gate, "horizontalpodautoscaling --emulated-version=1.37", text, |fake| {
            fake.reads.lock().insert("scale", json!({"spec": {"replicas": 3}}));
            let spec = json!({"maxReplicas": 2, "scaleTargetRef": {"kind": "ReplicationController", "name": "w"}});
            fake.put("horizontalpodautoscalers", object("h", json!({"metadata": {"generation": 4}, "spec": spec})));
        })
        .await;
    }
}

#[tokio::test(start_paused = true)]
async fn unused_claims() {
    let claim =
        |phase: &str| object("c", json!({"metadata": {"finalizers": ["kubernetes.io/pvc-protection"]}, "status": {"phase": phase}}));
    check("PersistentVolumeClaimUnusedSinceTime", "pvc-protection", "NoPodsUsingPVC", |fake| {
        fake.put("persistentvolumeclaims", claim("Pending"))
    })
    .await;

    let fake = Fake::start("--controllers=pvc-protection --emulated-version=1.37");
    fake.put("persistentvolumeclaims", claim("Pending"));
    assert!(!fake.run(1).await.contains("PUT"));
    let mut unused = claim("Bound");
    unused["status"]["conditions"] = json!([{"type": "Unused", "status": "True"}]);
    fake.put("persistentvolumeclaims", unused);
    for (phase, is_used) in [("Succeeded", false), ("Pending", true)] {
        let spec = json!({"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "c"}}]});
        fake.put("pods", object(phase, json!({"spec": spec, "status": {"phase": phase}})));
        let requests = fake.run(1).await;
        assert_eq!([requests.contains("PUT"), requests.contains("PodUsingPVC")], [is_used; 2]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_group_gets_claims_from_its_templates() {
    check(
        "DRAWorkloadResourceClaims",
        "resourceclaim-controller --feature-gates=GenericWorkload=true",
        r#""generateName":"g-gpu-""#,
        |fake| {
            fake.put("resourceclaimtemplates", object("t", json!({})));
            fake.put("podgroups", object("g", json!({"spec": {"resourceClaims": [{"name": "gpu", "resourceClaimTemplateName": "t"}]}})));
        },
    )
    .await;
}

#[tokio::test(start_paused = true)]
async fn controllers_wait_until_their_caches_have_their_writes() {
    for controller in ["replicaset", "statefulset", "daemonset", "job", "horizontalpodautoscaling"] {
        let (fake, resource) = (Fake::start(&format!("--controllers={controller}")), controller.replace("ing", "er") + "s");
        *fake.lead.lock() = 100;
        for is_first in [true, false] {
            fake.put(&resource, workload("w"));
            assert_eq!(fake.run(20).await.matches("/w/status").count(), usize::from(is_first), "{controller}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn traffic_distribution_sets_hints() {
    let fake = Fake::start("--controllers=endpointslice");
    fake.put("nodes", json!({"metadata": {"name": "a", "labels": {"topology.kubernetes.io/zone": "z"}}}));
    let status = json!({"podIP": "10.1.2.3", "conditions": [{"type": "Ready", "status": "True"}]});
    fake.put("pods", object("p", json!({"spec": {"nodeName": "a"}, "status": status})));
    for (distribution, has_node) in [("PreferClose", false), ("PreferSameZone", false), ("PreferSameNode", true)] {
        fake.put("services", object("s", json!({"spec": {"selector": labels("p"), "trafficDistribution": distribution}})));
        let requests = fake.run(1).await;
        assert_eq!((requests.contains("forZones"), requests.contains("forNodes")), (true, has_node));
    }
}
