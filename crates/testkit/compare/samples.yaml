# Input for the section `generated`.

# By type name, format or JSON type: every field gets `all`, and three of `some`, chosen by the seed. `a*N` is N letters.
values:
  string:
    all: ["", Bad/../value, a*64]
    some: [A, a.b, 1a, a-, a_b, /a, a/b, example.com/a, "*", " a", " ", .., ..a, "a:b", a%, "1", 10.0.0.9, a*254, a*1025, "é", "a\nb", None]
  ip: {all: [010.0.0.1, "::ffff:10.0.0.1", "2001:db8::1", "2001:DB8:0::1", 127.0.0.1, 0.0.0.0, 224.0.0.1]}
  cidr: {all: [010.0.0.0/24, 10.0.0.1/24, "::ffff:10.0.0.0/120", "2001:db8::/112", "2001:DB8:0::/112", 10.0.0.0/33, " 10.0.0.0/24"]}
  key: {all: [Bad key], some: ["", A, example.com/a, kubernetes.io/a, a/b/c, a*64, .., beta.kubernetes.io/os]}
  resource: {all: [Bad key, memory, example.com/a, hugepages-2Mi], some: [storage, pods, a, requests.cpu, kubernetes.io/a, ephemeral-storage, count/pods]}
  integer: {all: [-1, 0, 2147483647], some: [2, 31, 101, 256, 512, 3601, 65536, 100001]}
  number: {all: [-1, 0, 0.5]}
  boolean: {all: [true, false]}
  byte: {all: ["", YQ==, e30=]}
  object: {all: [{}]}
  RawExtension: {all: [{}, 1, [a]]}
  JSON: {all: [{}, 1, a]}
  Quantity: {all: ["-1", "0", "0.0001", 2048Mi], some: ["1e3", "1.5", 1Ei, x]}
  IntOrString: {all: [-1, 0, 65536, "", a, "1", 0%, 50%, 101%, -1%]}
  Time: {all: ["1980-01-01T00:00:00Z", "1999-01-01T01:00:00+01:00", x]}
  MicroTime: {all: ["1980-01-01T00:00:00.000000Z", x]}

# The objects to start from, as changes to the kind's fixture. Other kinds start from the fixture itself.
kinds:
  v1/Pod:
  - {spec: &pod {containers: [{name: a, image: "a:1"}]}}
  - spec: {containers: [{name: a, image: a, volumeMounts: [{name: a, mountPath: /a, readOnly: true}]}], volumes: [{name: a}], hostNetwork: true}
  - spec: {containers: [{name: a, image: a, volumeDevices: [{name: a, devicePath: /b}]}], volumes: [{name: a, persistentVolumeClaim: {claimName: a}}], schedulingGates: [{name: a}]}
  - spec: {containers: [{name: a, image: a, securityContext: {runAsNonRoot: true}}], securityContext: {runAsNonRoot: true}, os: {name: windows}}
  - spec:
      containers: [{name: a, image: a, resources: {limits: {cpu: "1", memory: 1Gi}, claims: [{name: a}]}}]
      resourceClaims: [{name: a, resourceClaimName: a}]
      restartPolicy: Never
      nodeName: a
      hostUsers: false
    status: {containerStatuses: [{name: a, state: {terminated: {exitCode: 1}}}]}
  - spec: {containers: [{name: a, image: a, resources: {limits: {cpu: "2", memory: 1Gi}}}]}
  v1/PodTemplate: [{template.spec: *pod}]
  v1/ReplicationController: &workload [{spec.template.spec: *pod}]
  apps/v1/DaemonSet: *workload
  apps/v1/Deployment: *workload
  apps/v1/ReplicaSet: *workload
  apps/v1/StatefulSet: *workload
  batch/v1/CronJob: [{spec.jobTemplate.spec.template.spec: &once {containers: [{name: a, image: "a:1"}], restartPolicy: Never}}]
  batch/v1/Job:
  - {spec.template.spec: *once, spec.completionMode: Indexed, spec.completions: 3, spec.backoffLimitPerIndex: 1, spec.successPolicy: {rules: [{succeededIndexes: 0-1}]}}
  - {spec.template.spec: {containers: [{name: b, image: b}], restartPolicy: OnFailure}, spec.suspend: true}
  - {spec.template: {metadata: {labels: {a: a}}, spec: *once}, spec.manualSelector: true, spec.selector: {matchLabels: {a: a}}}
  v1/Service:
  - {spec.type: LoadBalancer, spec.externalTrafficPolicy: Local, spec.sessionAffinity: ClientIP}
  - {}
  - {spec.type: NodePort, spec.ports: [{name: a, port: 1}, {name: b, port: 2}]}
  - {spec.clusterIP: None}
  - {spec: {type: ExternalName, externalName: example.com}}
  v1/PersistentVolume: [{spec.hostPath: null}, {}]
  v1/PersistentVolumeClaim: [{}, {spec.volumeName: a, spec.volumeAttributesClassName: b, status: {phase: Bound, capacity: {storage: 1Gi}}}]
  v1/ConfigMap: [{}, {immutable: true}]
  v1/Secret:
  - {immutable: true}
  - {type: kubernetes.io/dockerconfigjson, stringData: {.dockerconfigjson: "{}"}}
  - {type: kubernetes.io/ssh-auth, stringData: {ssh-privatekey: a}}
  v1/Event: [{}, {eventTime: "1990-01-01T00:00:00.000000Z", reportingComponent: a, reportingInstance: a, action: a}]
  v1/LimitRange: [{}, {spec.limits: [{type: Pod, min: {cpu: "1"}}]}, {spec.limits: [{type: PersistentVolumeClaim, min: {storage: "1"}}]}]
  discovery.k8s.io/v1/EndpointSlice: [{}, {addressType: IPv6, endpoints: [{addresses: ["2001:db8::2"]}]}, {addressType: FQDN, endpoints: [{addresses: [a.b]}]}]
  networking.k8s.io/v1/ServiceCIDR: [{spec.cidrs: [10.96.0.0/24]}]
  storage.k8s.io/v1/VolumeAttachment: [{spec.source: {inlineVolumeSpec: {accessModes: [ReadWriteOnce], csi: {driver: a, volumeHandle: a}}}}, {}]
  resource.k8s.io/v1/ResourceClaim:
  - status: {allocation: {devices: {results: [{request: gpu, driver: a, pool: a, device: a}]}}}
  - spec.devices.requests: [{name: gpu, firstAvailable: [{name: b, deviceClassName: a}]}]
  admissionregistration.k8s.io/v1/ValidatingWebhookConfiguration: [{}, {webhooks.0.clientConfig: {url: "https://example.com"}}]

# Valid values, by type or `Type.field`, for what the starting object lacks. Without an entry, a struct gets its required fields.
# A field whose first value is an IPv4 address or CIDR is also given those of `ip` or `cidr`.
types:
  Quantity: ["1"]
  IntOrString: [1]
  Time: [&time "1990-01-01T00:00:00Z"]
  MicroTime: ["1990-01-01T00:00:00.000000Z"]
  Condition: [{type: a, status: "True", reason: a, message: a, lastTransitionTime: *time}]
  LabelSelectorRequirement: &requirement [{key: a, operator: In, values: [a]}]
  FieldSelectorRequirement: *requirement
  NodeSelectorRequirement: *requirement
  NodeSelectorTerm.matchFields: [{key: metadata.name, operator: In, values: [a]}]
  LocalObjectReference: &named [{name: a}]
  SecretReference: [{name: a, namespace: a}]
  ConfigMapEnvSource: *named
  SecretEnvSource: *named
  ConfigMapProjection: *named
  SecretProjection: *named
  ConfigMapVolumeSource: *named
  PodDNSConfigOption: *named
  ConfigMapKeySelector: &keyed [{name: a, key: a}]
  SecretKeySelector: *keyed
  Container: [{name: b, image: b}, {name: b, image: b, restartPolicy: Always}]
  Container.image: [a, "a:latest", "a:1@sha256:1", "example.com:1/a", A/a]
  Container.restartPolicy: [Always, Never]
  ContainerRestartRule: [{action: Restart, exitCodes: {operator: In, values: [1]}}]
  EphemeralContainer: [{name: c, image: c}]
  ContainerResizePolicy: [{resourceName: cpu, restartPolicy: RestartContainer}]
  ResourceRequirements: [{limits: {cpu: "2"}, requests: {cpu: "1"}}]
  ObjectFieldSelector.fieldPath: [metadata.name, "metadata.labels['a']", "metadata.name['a']", metadata.labels, spec.host, status.phase]
  ResourceFieldSelector: [{containerName: a, resource: limits.cpu}]
  ExecAction: [{command: [a]}]
  Container.livenessProbe: [{}, {tcpSocket: {port: 1}}]
  Probe: [{tcpSocket: {port: 1}}]
  SeccompProfile: &profile [{type: Localhost, localhostProfile: a}]
  AppArmorProfile: *profile
  PodSecurityContext.seLinuxChangePolicy: [Recursive, MountOption]
  VolumeMount.recursiveReadOnly: [Enabled, Disabled]
  PodOS.name: [linux, windows]
  PodResourceClaim: [{name: b, resourceClaimTemplateName: a}]
  PodAffinityTerm: [{topologyKey: a, labelSelector: {matchLabels: {a: a}}}]
  TopologySpreadConstraint: [{maxSkew: 1, topologyKey: a, whenUnsatisfiable: DoNotSchedule, labelSelector: {matchLabels: {a: a}}}]
  Toleration: [{key: a, value: a}]
  SecretVolumeSource: [{secretName: a}]
  NFSVolumeSource.path: [/a]
  ISCSIVolumeSource.iqn: &iqn ["iqn.2001-04.com.example:a", eui.1]
  ISCSIPersistentVolumeSource.iqn: *iqn
  FCVolumeSource: [{targetWWNs: [a], lun: 1}]
  FlockerVolumeSource: [{datasetName: a}]
  QuobyteVolumeSource.registry: ["a:1"]
  AzureDiskVolumeSource.diskURI: ["https://a"]
  StorageOSVolumeSource: [{volumeName: a}]
  StorageOSPersistentVolumeSource: [{volumeName: a}]
  ScaleIOVolumeSource: &scaleio [{gateway: a, system: a, volumeName: a, secretRef: {name: a}}]
  ScaleIOPersistentVolumeSource: *scaleio
  ImageVolumeSource: [{reference: a}]
  DownwardAPIVolumeFile: [{path: a, fieldRef: {fieldPath: metadata.name}}]
  ClusterTrustBundleProjection: [{path: a, name: a}, {path: a, signerName: example.com/a}]
  PodCertificateProjection: [{signerName: example.com/a, keyType: ED25519, keyPath: a}]
  PersistentVolumeClaimSpec: [{accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}]
  TypedLocalObjectReference: &source [{kind: PersistentVolumeClaim, name: a}]
  TypedObjectReference: *source
  ScopedResourceSelectorRequirement: [{scopeName: PriorityClass, operator: In, values: [a]}]
  HostAlias.ip: &ip [10.0.0.2]
  HostIP.ip: *ip
  PodIP.ip: *ip
  PodStatus.podIP: *ip
  PodDNSConfig.nameservers: *ip
  EndpointAddress.ip: *ip
  Endpoint.addresses: *ip
  ServiceSpec.externalIPs: *ip
  ServiceSpec.loadBalancerIP: *ip
  ServiceSpec.clusterIP: &cluster [10.96.0.9, None]
  ServiceSpec.clusterIPs: *cluster
  LoadBalancerIngress.ip: *ip
  IngressLoadBalancerIngress.ip: *ip
  NodeSpec.podCIDR: &cidr [10.0.0.0/16]
  NodeSpec.podCIDRs: *cidr
  ServiceSpec.loadBalancerSourceRanges: *cidr
  ServiceCIDRSpec.cidrs: *cidr
  NetworkDeviceData.ips: *cidr
  IPBlock.cidr: *cidr
  IPBlock.except: [10.0.1.0/24]
  ServiceSpec.trafficDistribution: [PreferClose, PreferSameNode]
  NetworkPolicyPeer: [{ipBlock: {cidr: 10.0.0.0/8}}]
  IngressBackend: [{resource: {kind: b, name: b}}]
  IngressClassParametersReference: [{kind: a, name: a, scope: Namespace, namespace: a}]
  EventSeries: [{count: 2, lastObservedTime: "1990-01-01T00:00:00.000000Z"}]
  DeploymentStatus: &counts [{replicas: 2, readyReplicas: 1, collisionCount: 1}]
  StatefulSetStatus: *counts
  CronJobSpec.schedule: ["@daily", "TZ=UTC 1 1 * * *", "61 * * * *", "@every 1h"]
  CronJobSpec.timeZone: [UTC, Local]
  JobSpec.managedBy: [example.com/a]
  JobCondition.type: [Suspended, Complete, Failed, FailureTarget, SuccessCriteriaMet]
  JobCondition.status: &holds ["True"]
  JobStatus:
  - {startTime: *time, active: 1, failed: 1, succeeded: 1}
  - {startTime: *time, completionTime: *time, conditions: [{type: SuccessCriteriaMet, status: "True"}, {type: Complete, status: "True"}]}
  PodFailurePolicyRule: [{action: Count, onExitCodes: {operator: In, values: [2]}}, {action: Ignore, onPodConditions: [{type: b}]}]
  MetricSpec:
  - {type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 1}}}
  - {type: ContainerResource, containerResource: {name: cpu, container: a, target: &average {type: AverageValue, averageValue: "1"}}}
  - {type: Pods, pods: {metric: {name: a}, target: *average}}
  - {type: External, external: {metric: {name: a}, target: *average}}
  - {type: Object, object: {metric: {name: a}, describedObject: {kind: a, name: a}, target: *average}}
  HPAScalingPolicy.type: [Pods]
  CertificateSigningRequestCondition.type: [Approved, Failed, Denied]
  CertificateSigningRequestCondition.status: *holds
  APIServiceCondition.status: *holds
  ServiceReference: [{name: a, namespace: a}]
  MatchCondition.expression: &expression ["true", "1"]
  Variable.expression: *expression
  CELDeviceSelector.expression: ["true", "1", "device.driver == 'a'", "device.none"]
  AuditAnnotation.valueExpression: ["'a'"]
  ParamKind: [{apiVersion: v1, kind: ConfigMap}]
  ParamRef: [{name: a, parameterNotFoundAction: Deny}]
  NamedRuleWithOperations: [{operations: [CREATE], apiGroups: [a], apiVersions: [a], resources: [a]}]
  NonResourcePolicyRule: [{verbs: [get], nonResourceURLs: [/a]}]
  DeviceAttribute: [{string: a}]
  DeviceConstraint: [{matchAttribute: a/a}]
  DeviceAllocationConfiguration.source: [FromClaim]
  DeviceTaint.effect: [NoSchedule, None]
  CustomResourceConversion: [{strategy: Webhook, webhook: {conversionReviewVersions: [v1], clientConfig: {service: {name: a, namespace: a}}}}]
  CustomResourceColumnDefinition: [{name: a, type: string, jsonPath: .a}]
  CustomResourceSubresourceScale: [{specReplicasPath: .spec.a, statusReplicasPath: .status.a}]
  JSONSchemaProps.properties: [{type: string}, {type: array, items: {type: string}}]
  JSONSchemaProps.type: [object, string, integer, array, "null"]
  JSONSchemaProps.x-kubernetes-list-type: [atomic, set, map]
  ValidationRule.rule: *expression
