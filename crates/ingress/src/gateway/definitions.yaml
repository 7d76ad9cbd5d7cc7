# The kinds of gateway.networking.k8s.io, standard channel, in the notation that definitions.rs reads:
#   name: T            a field; "name!" is required; "T = value" has a default
#   [T, {max: 16}]     a list; "by" names its key, "set" says that its items are unique
#   $: {...}           more keywords of the object around it; "rules" are expressions by their message
version: v1.4.0
leaves:
  String: {type: string}
  Integer: {type: integer, format: int32}
  Size: {type: integer, format: int32, minimum: 0}
  Percent: {type: integer, format: int32, minimum: 0, maximum: 100}
  Weight: {type: integer, format: int32, minimum: 0, maximum: 1000000}
  Port: {type: integer, format: int32, minimum: 1, maximum: 65535}
  Code: {type: integer, enum: [301, 302]}
  Time: {type: string, format: date-time}
  Generation: {type: integer, format: int64, minimum: 0}
  Name: {type: string, minLength: 1, maxLength: 253}
  Short: {type: string, maxLength: 64}
  Text: {type: string, maxLength: 1024}
  Value: {type: string, minLength: 1, maxLength: 4096}
  Address: {type: string, maxLength: 253}
  Group: {type: string, maxLength: 253, pattern: '^$|^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$'}
  Kind: {type: string, minLength: 1, maxLength: 63, pattern: '^[a-zA-Z]([-a-zA-Z0-9]*[a-zA-Z0-9])?$'}
  Namespace: {type: string, minLength: 1, maxLength: 63, pattern: '^[a-z0-9]([-a-z0-9]*[a-z0-9])?$'}
  Section: {type: string, minLength: 1, maxLength: 253, pattern: '^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$'}
  Hostname: {type: string, minLength: 1, maxLength: 253, pattern: '^(\*\.)?[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$'}
  Header: {type: string, minLength: 1, maxLength: 256, pattern: "^[A-Za-z0-9!#$%&'*+\\-.^_`|~]+$"}
  Duration: {type: string, pattern: '^([0-9]{1,5}(h|m|s|ms)){1,4}$'}
  Controller: {type: string, minLength: 1, maxLength: 253, pattern: "^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*/[A-Za-z0-9/\\-._~%!$&'()*+,;=:]+$"}
  Protocol: {type: string, minLength: 1, maxLength: 255, pattern: '^[a-zA-Z0-9]([-a-zA-Z0-9]*[a-zA-Z0-9])?$|[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*/[A-Za-z0-9]+$'}
  Mode: {type: string, enum: [Terminate, Passthrough]}
  From: {type: string, enum: [All, Selector, Same]}
  Scheme: {type: string, enum: [http, https]}
  Comparison: {type: string, enum: [Exact, RegularExpression]}
  PathComparison: {type: string, enum: [Exact, PathPrefix, RegularExpression]}
  PathChange: {type: string, enum: [ReplaceFullPath, ReplacePrefixMatch]}
  Method: {type: string, enum: [GET, HEAD, POST, PUT, DELETE, CONNECT, OPTIONS, TRACE, PATCH]}
  HttpFilter: {type: string, enum: [RequestHeaderModifier, ResponseHeaderModifier, RequestMirror, RequestRedirect, URLRewrite, ExtensionRef]}
  GrpcFilter: {type: string, enum: [RequestHeaderModifier, ResponseHeaderModifier, RequestMirror, ExtensionRef]}
  NameKind: {type: string, enum: [Hostname, URI]}
  WellKnown: {type: string, enum: [System]}
  Map: {type: object, additionalProperties: {type: string, maxLength: 4096}, maxProperties: 16}
  Labels: {type: object, additionalProperties: {type: string}}
types:
  Condition:
    type!: {$leaf: {type: string, minLength: 1, maxLength: 316}}
    status!: {$leaf: {type: string, enum: ['True', 'False', Unknown]}}
    reason!: {$leaf: {type: string, minLength: 1, maxLength: 1024}}
    message!: {$leaf: {type: string, maxLength: 32768}}
    lastTransitionTime!: Time
    observedGeneration: Generation
  Conditions: [Condition, {max: 8, by: type}]
  Selector:
    matchLabels: Labels
    matchExpressions: [{key!: String, operator!: String, values: [String, {}]}, {}]
  Parameters: {group!: Group, kind!: Kind, name!: Name}
  Local: {group!: Group, kind!: Kind, name!: Name}
  SecretRef: {group: Group = '', kind: Kind = Secret, name!: Name, namespace: Namespace}
  RouteKind: {group: Group = gateway.networking.k8s.io, kind!: Kind}
  Parent:
    group: Group = gateway.networking.k8s.io
    kind: Kind = Gateway
    namespace: Namespace
    name!: Name
    sectionName: Section
    port: Port
  Parents:
    - Parent
    - max: 32
      rules:
        several references to one parent must name different sections: >-
          self.all(a, self.exists_one(b, a.kind == b.kind && a.name == b.name && a.?group == b.?group && a.?__namespace__ == b.?__namespace__ &&
          a.?sectionName == b.?sectionName && a.?port == b.?port))
  Backend:
    group: Group = ''
    kind: Kind = Service
    name!: Name
    namespace: Namespace
    port: Port
    $: {rules: {a reference to a Service must have a port: "self.group != '' || self.kind != 'Service' || has(self.port)"}}
  HeaderPair: {name!: Header, value!: Value}
  Headers:
    set: [HeaderPair, {max: 16, by: name}]
    add: [HeaderPair, {max: 16, by: name}]
    remove: [String, {max: 16, set: true}]
  Mirror:
    backendRef!: Backend
    percent: Percent
    fraction: {numerator!: Size, denominator: {$leaf: {type: integer, format: int32, minimum: 1, default: 100}}, $: {rules: {numerator must not be above denominator: self.numerator <= self.denominator}}}
    $: {rules: {only one of percent and fraction may be given: '!(has(self.percent) && has(self.fraction))'}}
  NewPath:
    type!: PathChange
    replaceFullPath: Text
    replacePrefixMatch: Text
    $:
      rules:
        replaceFullPath belongs to the type ReplaceFullPath: "has(self.replaceFullPath) == (self.type == 'ReplaceFullPath')"
        replacePrefixMatch belongs to the type ReplacePrefixMatch: "has(self.replacePrefixMatch) == (self.type == 'ReplacePrefixMatch')"
  HttpFilters:
    - type!: HttpFilter
      requestHeaderModifier: Headers
      responseHeaderModifier: Headers
      requestMirror: Mirror
      requestRedirect: {scheme: Scheme, hostname: Section, path: NewPath, port: Port, statusCode: Code = 302}
      urlRewrite: {hostname: Section, path: NewPath}
      extensionRef: Local
      $:
        rules:
          requestHeaderModifier belongs to the type RequestHeaderModifier: "has(self.requestHeaderModifier) == (self.type == 'RequestHeaderModifier')"
          responseHeaderModifier belongs to the type ResponseHeaderModifier: "has(self.responseHeaderModifier) == (self.type == 'ResponseHeaderModifier')"
          requestMirror belongs to the type RequestMirror: "has(self.requestMirror) == (self.type == 'RequestMirror')"
          requestRedirect belongs to the type RequestRedirect: "has(self.requestRedirect) == (self.type == 'RequestRedirect')"
          urlRewrite belongs to the type URLRewrite: "has(self.urlRewrite) == (self.type == 'URLRewrite')"
          extensionRef belongs to the type ExtensionRef: "has(self.extensionRef) == (self.type == 'ExtensionRef')"
    - max: 16
      rules:
        RequestRedirect and URLRewrite exclude each other: "!(self.exists(f, f.type == 'RequestRedirect') && self.exists(f, f.type == 'URLRewrite'))"
        a filter of this type cannot be repeated: "self.all(f, f.type in ['RequestMirror', 'ExtensionRef'] || self.exists_one(g, g.type == f.type))"
  GrpcFilters:
    - type!: GrpcFilter
      requestHeaderModifier: Headers
      responseHeaderModifier: Headers
      requestMirror: Mirror
      extensionRef: Local
      $:
        rules:
          requestHeaderModifier belongs to the type RequestHeaderModifier: "has(self.requestHeaderModifier) == (self.type == 'RequestHeaderModifier')"
          responseHeaderModifier belongs to the type ResponseHeaderModifier: "has(self.responseHeaderModifier) == (self.type == 'ResponseHeaderModifier')"
          requestMirror belongs to the type RequestMirror: "has(self.requestMirror) == (self.type == 'RequestMirror')"
          extensionRef belongs to the type ExtensionRef: "has(self.extensionRef) == (self.type == 'ExtensionRef')"
    - max: 16
      rules:
        a filter of this type cannot be repeated: "self.all(f, f.type in ['RequestMirror', 'ExtensionRef'] || self.exists_one(g, g.type == f.type))"
  HeaderMatch: {type: Comparison = Exact, name!: Header, value!: Value}
  HttpMatch:
    path:
      type: PathComparison = PathPrefix
      value: Text = /
      $:
        default: {type: PathPrefix, value: /}
        rules:
          "value must begin with '/'": "self.type == 'RegularExpression' || self.value.startsWith('/')"
          "value must have no empty, '.' or '..' element, no '%2f' and no '#'": >-
            self.type == 'RegularExpression' || !self.value.matches('//|/[.][.]?(/|$)|%2[fF]|#')
    headers: [HeaderMatch, {max: 16, by: name}]
    queryParams: [HeaderMatch, {max: 16, by: name}]
    method: Method
  GrpcMatch:
    method:
      type: Comparison = Exact
      service: Text
      method: Text
      $: {rules: {one of service and method must be given: has(self.service) || has(self.method)}}
    headers: [HeaderMatch, {max: 16, by: name}]
  RouteStatus:
    parents!:
      - parentRef!: Parent
        controllerName!: Controller
        conditions: Conditions
      - {max: 32}
kinds:
  - kind: GatewayClass
    plural: gatewayclasses
    short: [gc]
    scope: Cluster
    versions: [v1, v1beta1]
    columns:
      Controller: .spec.controllerName
      Accepted: .status.conditions[?(@.type=="Accepted")].status
      Age: .metadata.creationTimestamp
    spec:
      controllerName!: Controller
      description: Short
      parametersRef: {group!: Group, kind!: Kind, name!: Name, namespace: Namespace}
      $: {rules: {controllerName cannot be changed: self.controllerName == oldSelf.controllerName}}
    status:
      conditions: Conditions
      supportedFeatures: [{name!: String}, {max: 64, by: name}]
  - kind: Gateway
    plural: gateways
    short: [gtw]
    scope: Namespaced
    versions: [v1, v1beta1]
    columns:
      Class: .spec.gatewayClassName
      Address: .status.addresses[*].value
      Programmed: .status.conditions[?(@.type=="Programmed")].status
      Age: .metadata.creationTimestamp
    spec:
      gatewayClassName!: Name
      addresses: [{type: String = IPAddress, value: Address}, {max: 16}]
      infrastructure: {labels: Map, annotations: Map, parametersRef: Parameters}
      # Pruning this would serve a listener without the client certificates that it asks for.
      tls: {$leaf: {type: object, x-kubernetes-preserve-unknown-fields: true}}
      listeners!:
        - name!: Section
          hostname: Hostname
          port!: Port
          protocol!: Protocol
          tls:
            mode: Mode = Terminate
            certificateRefs: [SecretRef, {max: 64}]
            options: Map
            $: {rules: {certificateRefs or options must be given where mode is Terminate: "self.mode != 'Terminate' || (has(self.certificateRefs) && size(self.certificateRefs) > 0) || (has(self.options) && size(self.options) > 0)"}}
          allowedRoutes:
            namespaces: {from: From = Same, selector: Selector, $: {default: {from: Same}}}
            kinds: [RouteKind, {max: 8}]
            $: {default: {namespaces: {from: Same}}}
        - max: 64
          min: 1
          by: name
          rules:
            "tls must not be specified for protocols ['HTTP', 'TCP', 'UDP']": "self.all(l, !(l.protocol in ['HTTP', 'TCP', 'UDP']) || !has(l.tls))"
            tls mode must be Terminate for protocol HTTPS: "self.all(l, l.protocol != 'HTTPS' || !has(l.tls) || l.tls.mode == 'Terminate')"
            "hostname must not be specified for protocols ['TCP', 'UDP']": "self.all(l, !(l.protocol in ['TCP', 'UDP']) || !has(l.hostname))"
            Combination of port, protocol and hostname must be unique for each listener: "self.all(a, self.exists_one(b, a.port == b.port && a.protocol == b.protocol && a.?hostname == b.?hostname))"
    status:
      addresses: [{type: String = IPAddress, value!: Address}, {max: 16}]
      conditions: Conditions
      listeners:
        - name!: Section
          supportedKinds: [RouteKind, {max: 8}]
          attachedRoutes!: Size
          conditions!: Conditions
        - {max: 64, by: name}
  - kind: HTTPRoute
    plural: httproutes
    short: []
    scope: Namespaced
    versions: [v1, v1beta1]
    columns: {Hostnames: .spec.hostnames, Age: .metadata.creationTimestamp}
    spec:
      parentRefs: Parents
      hostnames: [Hostname, {max: 16}]
      rules:
        - name: Section
          matches: [HttpMatch, {max: 64, default: [{path: {type: PathPrefix, value: /}}]}]
          filters: HttpFilters
          backendRefs:
            - {group: Group = '', kind: Kind = Service, name!: Name, namespace: Namespace, port: Port, weight: Weight = 1, filters: HttpFilters}
            - {max: 16}
          timeouts: {request: Duration, backendRequest: Duration}
          $:
            rules:
              RequestRedirect cannot be used together with backendRefs: "!has(self.backendRefs) || size(self.backendRefs) == 0 || !has(self.filters) || !self.filters.exists(f, f.type == 'RequestRedirect')"
        - {max: 16, default: [{matches: [{path: {type: PathPrefix, value: /}}]}]}
    status: RouteStatus
  - kind: GRPCRoute
    plural: grpcroutes
    short: []
    scope: Namespaced
    versions: [v1]
    columns: {Hostnames: .spec.hostnames, Age: .metadata.creationTimestamp}
    spec:
      parentRefs: Parents
      hostnames: [Hostname, {max: 16}]
      rules:
        - name: Section
          matches: [GrpcMatch, {max: 64}]
          filters: GrpcFilters
          backendRefs:
            - {group: Group = '', kind: Kind = Service, name!: Name, namespace: Namespace, port: Port, weight: Weight = 1, filters: GrpcFilters}
            - {max: 16}
        - {max: 16}
    status: RouteStatus
  - kind: TLSRoute
    plural: tlsroutes
    short: []
    scope: Namespaced
    versions: [v1]
    columns: {Hostnames: .spec.hostnames, Age: .metadata.creationTimestamp}
    spec:
      parentRefs: Parents
      hostnames!: [Hostname, {max: 16, min: 1}]
      rules!:
        - name: Section
          backendRefs!:
            - {group: Group = '', kind: Kind = Service, name!: Name, namespace: Namespace, port: Port, weight: Weight = 1}
            - {max: 16, min: 1}
        - {max: 1, min: 1}
    status: RouteStatus
  - kind: TCPRoute
    plural: tcproutes
    short: []
    scope: Namespaced
    # Guides show the old version.
    versions: [v1, v1alpha2]
    columns: {Age: .metadata.creationTimestamp}
    spec:
      parentRefs: Parents
      rules!:
        - name: Section
          backendRefs!:
            - {group: Group = '', kind: Kind = Service, name!: Name, namespace: Namespace, port: Port, weight: Weight = 1}
            - {max: 16, min: 1}
        - {max: 1, min: 1}
    status: RouteStatus
  - kind: UDPRoute
    plural: udproutes
    short: []
    scope: Namespaced
    # Guides show the old version.
    versions: [v1, v1alpha2]
    columns: {Age: .metadata.creationTimestamp}
    spec:
      parentRefs: Parents
      rules!:
        - name: Section
          backendRefs!:
            - {group: Group = '', kind: Kind = Service, name!: Name, namespace: Namespace, port: Port, weight: Weight = 1}
            - {max: 16, min: 1}
        - {max: 1, min: 1}
    status: RouteStatus
  - kind: BackendTLSPolicy
    plural: backendtlspolicies
    short: [btlspolicy]
    scope: Namespaced
    versions: [v1]
    columns: {Age: .metadata.creationTimestamp}
    spec:
      targetRefs!: [{group!: Group, kind!: Kind, name!: Name, sectionName: Section}, {max: 16, min: 1}]
      validation!:
        caCertificateRefs: [Local, {max: 8}]
        hostname!: Section
        subjectAltNames: [{type!: NameKind, hostname: Hostname, uri: Address}, {max: 5}]
        wellKnownCACertificates: WellKnown
        $: {rules: {just one of caCertificateRefs and wellKnownCACertificates must be given: (has(self.caCertificateRefs) && size(self.caCertificateRefs) > 0) != has(self.wellKnownCACertificates)}}
      options: Map
    status:
      ancestors!:
        - ancestorRef!: Parent
          controllerName!: Controller
          conditions!: Conditions
        - {max: 16}
  - kind: ReferenceGrant
    plural: referencegrants
    short: [refgrant]
    scope: Namespaced
    # Other tools ask for it under its old version, which is the one that is stored.
    versions: [v1beta1, v1]
    columns: {Age: .metadata.creationTimestamp}
    spec:
      from!: [{group!: Group, kind!: Kind, namespace!: Namespace}, {max: 16, min: 1}]
      to!: [{group!: Group, kind!: Kind, name: Name}, {max: 16, min: 1}]
