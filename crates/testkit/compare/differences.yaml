# Every known difference between our API server's responses and upstream's.
# A pattern is searched in the line `CASE | FIELD | OURS | UPSTREAM`; `*` matches any text.

# Deliberate differences
- reason: we store CRDs as v1, upstream as v1beta1
  patterns: [customresourcedefinitions.storageVersionHash]
- reason: we serve metrics.k8s.io ourselves
  patterns: [discovery /apis*metrics.k8s.io, 'roles *system:aggregated-metrics-reader']
- reason: we accept input that upstream rejects, because earlier oxikube releases did; an empty string gets the field's default
  patterns:
  - 'sweep *: "" | .code | 201 | 422'
  - 'StorageClass reclaimPolicy: ""'
  - requests {"deletionGracePeriodSeconds"
  - 'StorageClass allowedTopologies.0: {} | .code'
  - CustomResourceDefinition spec.conversion*spec.conversion.strategy
  - CustomResourceDefinition spec.versions.0.deprecationWarning
  - CustomResourceDefinition *openAPIV3Schema.$schema
  - 'Pod spec.dnsConfig: {searches: [a_.b.'
  - rules Pod *.code | 20*must be between 0 and 2147483647
  - custom-resources {"count":2.0}
- reason: we reject a LimitRange without a name
  patterns: ['LimitRange *metadata* | .code | 422 *name or generateName is required*| 201']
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
- reason: the aggregated roles start with their rules; upstream leaves that to the controller manager, which does not run here
  patterns:
  - 'roles clusterroles | ./admin.rules.* | true | absent'
  - 'roles clusterroles | ./edit.rules.* | true | absent'
  - 'roles clusterroles | ./view.rules.* | true | absent'
- reason: the metric tells whether a feature acts (see the feature gate reference), and AllAlpha and AllBeta are no features
  patterns:
  - 'gates /metrics | .AllAlpha |'
  - 'gates /metrics | .AllBeta |'
  - 'gates /metrics | .CSIMigrationPortworx |'
  - 'gates /metrics | .WatchListClient |'
  - 'gates /metrics | .EventedPLEG |'
  - 'gates /metrics | .PodLogsQuerySplitStreams |'
- reason: as in earlier oxikube releases, an empty value gets the default
  patterns:
  - 'generated *spec.volumeMode: "" |'
  - 'generated *.selectPolicy: "" |'
  - 'generated *spec.completionMode: "" |'
  - 'generated *.podReplacementPolicy: "" |'
  - 'generated *.parameters.scope: "" |'
  - 'generated *.fsGroupPolicy: "" |'
  - 'generated *.conversion.strategy: "" |'
  - 'generated *NetworkPolicy *.protocol: "" |'
  - 'generated *EndpointSlice *.protocol: "" |'
  - 'generated *PriorityClass *preemptionPolicy: "" |'
  - 'generated *StorageClass *reclaimPolicy: "" |'
  - 'generated *StorageClass *volumeBindingMode: "" |'
  - 'generated *Autoscaler *.policies: [] |'
  - 'generated *spec.conversion: {} |'
  - 'generated *spec.conversion.strategy: null |'
  - 'generated *spec.healthCheckNodePort: -1 |'
- reason: as in earlier oxikube releases, an update ignores deletion fields, and these parts of a CRD are accepted
  patterns:
  - 'generated *update metadata.deletion* | .code | 200 | 422'
  - 'generated *.deprecationWarning: '
  - 'generated *.$schema: * | .code | 201'
  - 'generated *Of.0.x-kubernetes-validations'
  - 'generated *.not.x-kubernetes-validations'
  - 'generated *openAPIV3Schema.default: {} | .code | 201'
  - 'generated *update spec.conversion.webhook.clientConfig.caBundle* | .code | 200'
- reason: an empty list or map counts as absent; upstream refuses it in some fields that must not be set
  patterns:
  - 'generated *: [] | .code | 20* | 422 *Forbidden: * be set'
  - 'generated *.dependencies: {} | .code | 201'
  - 'generated *StorageClass *update parameters: {} | .code | 200'
  - 'generated v1/Pod *spec.overhead: {} | .code | 201'
- reason: without StrictIPCIDRValidation we still refuse CIDRs and cluster IPs that programs read in different ways
  patterns:
  - 'generated *must not have leading 0s in IP or prefix'
  - 'generated *must not have an IPv4-mapped'
  - 'generated *.except: ["::ffff:'
  - 'generated v1/Service *spec.clusterIP*010.0.0.1'
  - 'generated v1/Service *spec.clusterIP*::ffff:'
- reason: changed metadata is validated in full on every update; upstream skips generateName and finalizer names on some
  patterns:
  - 'generated * update metadata.generateName: * | .code | 422 {"metadata.generateName"* | 200'
  - 'generated * status metadata.generateName: * | .code | 422 {"metadata.generateName"* | 200'
  - 'generated * finalize metadata.generateName: * | .code | 422 {"metadata.generateName"* | 200'
  - 'generated * metadata.finalizers: *neither a standard finalizer name* | 200'
  - 'generated * metadata.finalizers: *neither a standard finalizer name* | absent'
- reason: upstream's dry run skips the node port allocator, and keeps selfLink
  patterns:
  - 'generated v1/Service *odePort: * | *not in the valid range'
  - 'generated v1/Service *.nodePort: *causes.spec.healthCheckNodePort | absent'
  - 'generated *.body.metadata.selfLink | absent'
- reason: upstream's faults are a 500 or no response to invalid input, a second volume source accepted, swapped paths, one empty term as a duplicate, no resize with claims
  patterns:
  - 'generated * | .code | 422 * | 500 '
  - 'generated v1/PersistentVolume #1* spec.flexVolume'
  - 'generated *allowedTopologies: [{},{}] *causes.allowedTopologies[0]'
  - 'generated *lientConfig.service.name*causes.*lientConfig.service.name'
  - 'generated *StorageClass *allowedTopologies* | .code | 20* | 422 *Duplicate value'
  - 'generated *StorageClass *update allowedTopologies.0.* | .code | * | null'
  - 'generated v1/Pod #4* resize *only cpu and memory resources are mutable'
  - 'generated v1/Pod * resize *resources.claims*causes.spec |'
- reason: a RuntimeClass's overhead is rounded like the pod's, with which it is compared
  patterns:
  - 'generated *.overhead.podFixed.cpu | "1m"'
- reason: an update that stores nothing new keeps the generation; upstream counts dropped and empty fields in some kinds
  patterns:
  - 'generated *update *: [] | .body.metadata.generation | 1 | 2'
  - 'generated *update *: {} | .body.metadata.generation | 1 | 2'
  - 'generated *update *caBundle: "" | .body.metadata.generation | 1 | 2'
  - 'generated *EndpointSlice *deprecatedTopology* | .body.metadata.generation | 1 | 2'
  - 'generated *ResourceSlice *update spec.* | .body.metadata.generation | 1 | 2'
- reason: we drop a claim's tolerations without DRADeviceTaints, as upstream does from 1.35 on
  patterns:
  - 'ResourceClaim*spec.devices.requests.0.*.tolerations'
- reason: we refuse a device's capacity that is negative or absent
  patterns:
  - 'generated *ResourceSlice *.code | 422 {"spec.devices[0].capacity[a].value"'
- reason: workloads that oxikube 0.3.0 stored still get pods, and its kubelets can still report their status
  patterns:
  - 'rules Pod *MountOption, metadata.ownerReferences'
  - 'rules Pod status *requests.cpu: 0 => status.qosClass'
- reason: sign is also a method of a quantity, as upstream documents it
  patterns:
  - 'cel "quantity(self).sign()'
- reason: we drop distinctAttribute without DRAConsumableCapacity; 1.34 clears it only in a copy
  patterns:
  - 'ResourceClaim *spec.devices.constraints.0.distinctAttribute: '
- reason: an APIService's condition arrives some time after its creation
  patterns:
  - 'generated *APIService *.body.status.conditions | *ServiceNotFound'

# Gaps
- reason: without its gate, adding a namespace to a claim's dataSourceRef is ignored, not refused
  patterns:
  - 'generated v1/PersistentVolumeClaim *update spec.dataSourceRef.namespace* | .code | 200'
- reason: replacing a projection's absent sources with an empty list raises the generation
  patterns:
  - 'Pod *projected.sources: [] | .body.metadata.generation | 2 | 1'
- reason: generateName is checked or reset differently in a few kinds
  patterns:
  - 'generated *APIService *metadata.generateName: * | .code | 20'
  - 'generated *IPAddress *metadata.generateName: * | .code | 20'
  - 'generated *CustomResourceDefinition *metadata.generateName: * | .code | 20'
  - 'generated *metadata.generateName: ".." | .code | 422'
  - 'generated flowcontrol* status *.body.metadata.generateName'
- reason: the field of a policy's type checking warning is not parsed
  patterns:
  - 'generated *invalid JSONPath'
- reason: a claim's allocationTimestamp is kept without DRADeviceBindingConditions
  patterns:
  - 'generated *status status.allocation.allocationTimestamp'
- reason: 1.34 adds a format error to an empty driver or handler, and shows a value's type when its CEL rule fails
  patterns:
  - 'causes.* | "[Required] Required value; " | *RFC 1123 subdomain*Required value'
  - 'RuntimeClass *causes.handler | "[Required]'
  - 'custom-resources {"ruled"*causes.spec.ruled'
  - 'custom-resources {"word":"abc"}*causes.spec.word'
- reason: managed fields differ for a null list, and for the default of a dropped image volume
  patterns:
  - '.f:requestMappings | absent'
  - 'ResourceClaim status *.f:conditions | absent'
  - 'Pod spec.volumes.*.f:image.'
  - 'Deployment spec.template.spec.volumes.*.f:image.'
  - 'PersistentVolumeClaim *.f:dataSourceRef.f:apiGroup | absent'
- reason: our types cannot tell an absent required struct or time from an empty one
  patterns:
  - 'generated *scaleIO.secretRef | {} | absent'
  - 'generated apps/v1/* spec: {"selector":{}*causes.spec.template.metadata.labels'
  - 'generated *lastTransitionTime | "0001-01-01T00:00:00Z" | absent'
  - 'generated apps/v1/* spec.selector*causes.spec.template.metadata.labels'
  - 'generated apps/v1/DaemonSet *causes.spec.selector | "Required value" | absent'
- reason: the downward API lacks spec.host, an old alias of spec.nodeName
  patterns:
  - 'generated *fieldPath: "spec.host"'
- reason: the JSON in the current-metrics annotation of autoscaling/v1 has another key order and no zero average
  patterns:
  - 'generated autoscaling/v1/*/current-metrics |'
- reason: both refuse a generated case for the same field, and one names a further field
  patterns:
  - 'generated *Job *create metadata.name*causes.metadata.labels | * | absent'
  - 'generated *Service *update spec.clusterIP*causes.spec.clusterIPs[0] | absent'
  - 'generated *VolumeAttachment *update *causes.spec.attacher | * | absent'
  - 'generated *VolumeAttachment *update *causes.spec.source.persistentVolumeName | * | absent'
  - 'generated *EndpointSlice *update addressType*causes.endpoints[0].addresses* | absent'
  - 'generated *causes.*.definitions[a].* | absent'
  - 'generated *causes.*.adminAccess | absent'
  - 'generated *Service *update spec.clusterIPs: *"None"]*causes.spec.clusterIPs[1] | * | absent'
  - 'generated *Job *update spec.manualSelector*causes.spec.template.metadata.labels[batch.'
  - 'generated *status metadata.finalizers*causes.metadata.finalizers[0] | * | absent'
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
  - CustomResourceDefinition delete | .body.metadata.
  - CustomResourceDefinition *.f:status.f:conditions.. |
  - verbs * status | .body.metadata.managedFields.compareUpdatestatus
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
  - DaemonSet *causes.spec.selector |
  - 'sweep apps/v1/* spec.selector: {} | .body.details.causes.'
  - 'rules * spec.selector: {} | .body.details.causes.'
  - Endpoints *causes.*must be a valid IP address;
  - IPAddress *causes.spec.parentRef
  - Namespace *causes.spec.finalizers
  - NetworkPolicy *causes.*.endPort
  - PersistentVolume *causes.spec.capacity[
  - PersistentVolume *causes.spec.iscsi.
  - PersistentVolumeClaim *causes.spec.dataSource* | absent
  - PersistentVolumeClaim *causes.*must match dataSourceRef
  - Pod *causes.spec.dnsConfig.searches
  - Pod *causes.spec.topologySpreadConstraints[0].matchLabelKeys[0]
  - PriorityClass *causes.preemptionPolicy
  - ResourceClaim status *causes.*must be an allocated device
  - Service *causes.*is not in the valid range
  - WebhookConfiguration *causes.*service.path
  - custom-resources {"count":1.5} | .body.details.causes.
  - custom-resources {"count":"a"} | .body.details.causes.
  - custom-resources {"ratio":2000000.5} | .body.details.causes.
  - custom-resources {"word":"A"} | .body.details.causes.
  - custom-resources {"choice":1} | .body.details.causes.
  - custom-resources {"set":["a","a","a"]} | .body.details.causes.

- reason: /version describes this build, and the first patch release of the version that it serves
  patterns: [openapi /version | .body.git, openapi /version | .body.go, openapi /version | .body.buildDate, openapi /version | .body.compiler]
- reason: OpenAPI describes the built-in resource metrics API
  patterns: [openapi *io.k8s.metrics.*| true | false, openapi *metrics.k8s.io]
- reason: OpenAPI omits the deprecated /watch/ paths, and discovery and other endpoints that are not resources. They are served
  patterns:
  - openapi * path */watch/*|  | false | true
  - openapi * path */ |  | false | true
  - openapi v3 document without resources
  - openapi v2 schema io.k8s.apimachinery.*|  | false | true
- reason: OpenAPI v3 does not list Go's zero values as defaults
  patterns: ['openapi v3*.default | absent | {}', 'openapi v3*.default | absent | ""', openapi v3*.default | absent | 0, openapi v3*.default | absent | false]
- reason: An OpenAPI document names the kinds of its own group versions only, and always has the common meta types
  patterns:
  - openapi *.DeleteOptions | .x-kubernetes-group-version-kind
  - openapi *.WatchEvent | .x-kubernetes-group-version-kind
  - openapi v3/apis/apps/v1 *.PersistentVolumeClaim | .x-kubernetes-group-version-kind
  - openapi v3/apis/auth* schema io.k8s.apimachinery.*|  | true | false
- reason: OpenAPI omits union markers, list types on fields that are not lists, and media types that a log never has
  patterns:
  - openapi *.x-kubernetes-unions | absent
  - openapi *.request.x-kubernetes-list-type | absent
  - openapi *.certificate.x-kubernetes-list-type | absent
  - openapi *.details.x-kubernetes-list-type | absent
  - openapi */log | .get.*application/* | absent
