# Every known difference between our API server's responses and upstream's.
# A pattern is searched in the line `CASE | FIELD | OURS | UPSTREAM`; `*` matches any text.
# An entry with `since` applies only to an upstream older than that minor version.

# Version differences
- reason: new resources, storage versions, columns and warnings
  since: 36
  patterns:
  - discovery *.mutatingadmissionpolic* | absent
  - discovery /apis/resource.k8s.io/v1 *.storageVersionHash
  - discovery *.volumeattributesclasses.storageVersionHash
  - verbs v1/ServiceAccount table
  - rules Service *.warnings | *is deprecated* | []
  - CSIDriver *.warnings | *serviceAccountTokenInSecrets is unset
- reason: fields and updates whose feature gates are now on by default
  since: 36
  patterns:
  - Pod *fileKeyRef
  - Pod spec.*ontainers.0.restartPolicy
  - Pod spec.hostnameOverride
  - Pod spec.volumes.0.image
  - 'Pod spec.volumes.1: {name: a, image'
  - Pod resize spec.resources
  - Pod status *status.nominatedNodeName
  - 'Job update spec.suspend: true'
  - status - => status.terminatingReplicas
  - HorizontalPodAutoscaler *tolerance
  - CSIDriver spec.nodeAllocatableUpdatePeriodSeconds
  - CSIDriver spec.serviceAccountTokenInSecrets
  - CSINode update - => spec.drivers.0.allocatable
  - rules Service metadata.name
  - Ingress spec.defaultBackend.service.name
  - DeviceClass spec.extendedResourceName
  - ResourceClaim spec.devices.
  - ResourceSlice spec.devices
  - ResourceSlice spec.sharedCounters
  - ResourceSlice spec.perDeviceNodeSelection
- reason: reworded validation errors
  since: 36
  patterns:
  - HorizontalPodAutoscaler *causes.spec.maxReplicas
  - RuntimeClass *causes.scheduling.tolerations
  - RuntimeClass *causes.handler
  - causes.* | "[Required] Required value; " | *RFC 1123 subdomain*Required value
  - when pod `restartPolicy` is
  - StorageClass update *are forbidden
  - startTime cannot be removed
  - a valid label key must*a qualified name must
  - custom-resources {"ruled"*causes.spec.ruled
  - custom-resources {"word":"abc"}*causes.spec.word

# Deliberate differences
- reason: we store CRDs as v1, upstream as v1beta1
  patterns: [customresourcedefinitions.storageVersionHash]
- reason: we also warn about a flocker PersistentVolume
  patterns: [PersistentVolume spec.flocker*.warnings]
- reason: we serve metrics.k8s.io ourselves
  patterns: [discovery /apis*metrics.k8s.io]
- reason: we keep and validate fields that upstream drops because their feature gate is off
  patterns:
  - Pod spec.containers.0.lifecycle*stopSignal
  - Pod spec.schedulingGroup
  - Pod spec.securityContext.seLinuxChangePolicy
  - Pod spec.volumes.*clusterTrustBundle
  - Pod spec.volumes.*podCertificate
  - Node spec.configSource
  - Lease spec.strategy
  - Lease spec.preferredHolder
  - PersistentVolumeClaim spec.dataSourceRef.namespace
  - StatefulSet spec.updateStrategy*maxUnavailable
  - CSIDriver spec.preventPodSchedulingIfMissing
  - CustomResourceDefinition *status*observedGeneration | * | absent
- reason: we accept input that upstream rejects, because earlier oxikube releases did; an empty string gets the field's default
  patterns:
  - 'sweep *: "" | .code | 201 | 422'
  - 'StorageClass reclaimPolicy: ""'
  - 'ConfigMap metadata.generation: -1'
  - requests {"deletionGracePeriodSeconds"
  - 'StorageClass allowedTopologies.0: {} | .code'
  - CustomResourceDefinition spec.conversion*spec.conversion.strategy
  - CustomResourceDefinition spec.versions.0.deprecationWarning
  - CustomResourceDefinition *openAPIV3Schema.$schema
  - 'Pod spec.dnsConfig: {searches: [a_.b.'
  - rules Pod *.code | 20*must be between 0 and 2147483647
  - custom-resources {"count":2.0}
- reason: we reject a negative maximumVolumeSize and a LimitRange without a name
  patterns: [CSIStorageCapacity maximumVolumeSize, 'LimitRange metadata: {}']
- reason: a client's mistake gets a 4xx status, where upstream responds with 500
  patterns: ['Binding *.code | 422 * | 500', 'runtimeClassName*.code | 403 * | 500', '.code | 400 *declared merge key* | 500']
- reason: upstream names an internal type, field or storage key, or none
  patterns:
  - discovery *.responseKind.* | ""
  - discovery /api/v1 | .body.apiVersion
  - AccessReview * | .body.details.kind
  - AccessReview * | .body.message | * | ".authorization.k8s.io
  - events.k8s.io/v1/Event * | .body.details.group
  - events.k8s.io/v1/Event * | .body.message | "Event.events
  - of type v1.ExtraValue
  - 'StorageError: invalid object'
  - unknown conversion
  - 'Pod spec.shareProcessNamespace: true*causes.'

# Gaps
- reason: Go encodes an unset list or pointer as null; we omit it or send an empty list
  patterns:
  - '| absent | null'
  - '| [] | null'
  - LimitRange *.managedFields | *"f:limits":{}* | absent
  - CSINode *.managedFields | *"f:drivers":{}* | absent
- reason: errors are always JSON, whatever the Accept header says
  patterns: ['requests "application/* | .only | "application/json"']
- reason: an indented error ends with a newline, a patch error has no empty details, and 1.0 in a schema's enum is kept as written
  patterns:
  - 'requests "?pretty=true" | .only | *404\n}\n" | '
  - 'requests *.body.details | absent | {}'
  - '.enum.0 | 1.0 | 1'
- reason: an error about an immutable spec has no diff
  patterns: ['causes.spec*\n@@ -']
- reason: no warning for a ratcheted CEL rule, or for an unknown format on a type other than string
  patterns: ['custom-resources *.warnings | [] | *failed rule', 'openAPIV3Schema.format*.warnings']
- reason: responses to reviews differ in metadata and in the order of rules, and do not mention an unparsable selector
  patterns: ['Review * | .body.metadata.', 'SelfSubjectRulesReview * | .body.s', 'AccessReview *.status.evaluationError | absent']
- reason: bookkeeping in metadata and status
  patterns:
  - DaemonSet *deprecated.daemonset.template.generation
  - DaemonSet *.f:metadata.f:annotations.. |
  - CSIDriver *.metadata.generation
  - CustomResourceDefinition delete | .body.metadata.
  - CustomResourceDefinition *.f:status.f:conditions.. |
  - verbs * status | .body.metadata.managedFields.compareUpdatestatus
  - ServiceCIDR status | .body.metadata.labels
  - FlowSchema *.managedFields.api-priority-and-fairness
  - FlowSchema *.managedFields.kube-apiserverUpdatestatus
  - Service *.f:spec.f:clusterIPs
  - ServiceAccount secrets.0* | .body.metadata.managedFields
  - ConfigMap metadata.resourceVersion* | .body.metadata.resourceVersion
- reason: a local APIService gets its Available condition after its creation, not with it
  patterns: [APIService *.managedFields.kube-apiserverUpdatestatus, APIService *Local APIServices are always available, APIService table | .body.rows.0.cells.2]
- reason: a CRD's verbs and subresources are listed in another order; upstream's IPAddress rows have a cell without a column
  patterns: [WAIT /apis/compare.test/v1 | .body.resources., IPAddress table | .body.rows.0.cells]
- reason: both reject the request, with another 4xx status or other wording
  patterns:
  - verbs * missing | .code | 405 * | 404
  - verbs v1/Endpoints s* | .warnings
  - boxes/b/none" | .body.
  - openAPIV3Schema.dependencies*.code | 400
  - requests "limit=x" | .body.message
  - requests "resourceVersion=x" | .body.message
  - requests *.body.message | "the body of the request was in an unknown format
  - requests *; /v1, Kind=PodTemplate
  - causes.*Syntax error*Syntax error
  - causes.*valid regular expression*valid regular expression
- reason: both reject the object with 422, but a cause is worded differently, names another field, or is listed by only one
  patterns:
  - 'sweep *: "" | .body.details.causes.'
  - 'sweep * metadata: {} | .body.details.causes.metadata.name'
  - 'rules *: "" | .body.details.causes.'
  - CertificateSigningRequest approval *causes.*mutually exclusive
  - APIService *causes.spec.version |
  - CertificateSigningRequest *causes.spec.request
  - CustomResourceDefinition *causes.spec.version |
  - CustomResourceDefinition *causes.spec.versions |
  - CustomResourceDefinition *causes.status.storedVersions
  - CustomResourceDefinition *causes.*expected [ or .
  - CustomResourceDefinition *causes.*.default |
  - CustomResourceDefinition update *causes.metadata.name
  - DaemonSet *causes.spec.selector |
  - 'sweep apps/v1/* spec.selector: {} | .body.details.causes.'
  - 'rules * spec.selector: {} | .body.details.causes.'
  - Endpoints *causes.*must be a valid IP address;
  - Event reportingController*causes.reporting
  - HorizontalPodAutoscaler *causes.*scaling to zero
  - IPAddress *causes.spec.parentRef
  - Job update | .body.details.causes.spec.template.metadata.labels
  - Namespace *causes.spec.finalizers
  - NetworkPolicy *causes.*.endPort
  - PersistentVolume *causes.spec.capacity[
  - PersistentVolume *causes.spec.iscsi.
  - PersistentVolumeClaim *causes.spec.dataSource* | absent
  - PersistentVolumeClaim *causes.*must match dataSourceRef
  - Pod *causes.spec.dnsConfig.searches
  - Pod *causes.spec.resources.claims[0]
  - Pod *causes.spec.resources.requests[ephemeral-storage]
  - Pod *causes.spec.topologySpreadConstraints[0].matchLabelKeys[0]
  - sweep v1/Pod *causes.spec.ephemeralContainers[0]
  - PriorityClass *causes.preemptionPolicy
  - ReplicationController *causes.spec.template
  - ResourceClaim status *causes.*must be an allocated device
  - Service *causes.*is not in the valid range
  - WebhookConfiguration *causes.*service.path
  - custom-resources {"count":1.5} | .body.details.causes.
  - custom-resources {"count":"a"} | .body.details.causes.
  - custom-resources {"ratio":2000000.5} | .body.details.causes.
  - custom-resources {"word":"A"} | .body.details.causes.
  - custom-resources {"choice":1} | .body.details.causes.
  - custom-resources {"set":["a","a","a"]} | .body.details.causes.
