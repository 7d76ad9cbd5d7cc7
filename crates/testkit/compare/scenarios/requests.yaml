# Malformed and unusual requests, and patches. The format is `Step` in src/bin/compare/scenarios.rs.
- {request: POST /api/v1/namespaces/default/configmaps, body: {metadata: {name: c}, data: {a: b}}}
- {request: POST /api/v1/namespaces/default/configmaps, body: {metadata: {name: c}}, only: /raw}
- {request: POST /api/v1/namespaces/default/configmaps, body: {metadata: {name: "<&>"}}, only: /raw}
- {request: "GET /apis/apps/v1/namespaces/default/deployments/none$ITEM", each: ["", "?pretty=true"], only: /raw}
- {request: GET /api/v1/namespaces/default/configmaps/none, headers: {accept: $ITEM}, each: [application/yaml, application/vnd.kubernetes.protobuf, text/html], only: /type}
- {request: GET /api/v1/nodes, headers: {authorization: $ITEM}, each: [Bearer wrong, ""], only: /raw}
- {request: GET $ITEM, headers: {impersonate-user: jo}, each: [/metrics, /apis/apps/v1/namespaces/a/deployments/b/scale], only: /raw}
- request: $ITEM
  each:
  - HEAD /healthz
  - HEAD /api/v1/namespaces/default
  - GET /apis/apps
  - GET /apis/none
  - GET /apis/apps/v9
  - GET /api/v1/none
  - GET /api/v1/configmaps/c
  - GET /api/v1/namespaces/default/nodes
  - POST /api/v1/namespaces/default/configmaps/c
  - DELETE /api/v1/namespaces/default
  - DELETE /api/v1/namespaces/default/configmaps/c?propagationPolicy=None
  - DELETE /api/v1/namespaces/default/configmaps/c?dryRun=Some
  - DELETE /api/v1/namespaces/default/configmaps/c?dryRun=All&propagationPolicy=Foreground
  - DELETE /api/v1/namespaces/default/configmaps?dryRun=All
- request: GET /api/v1/namespaces/default/configmaps?$ITEM
  each: [limit=1, limit=x, "labelSelector=a%20in", "labelSelector=a%3E1", labelSelector=-a, fieldSelector=a, resourceVersion=x, resourceVersionMatch=Exact,
    resourceVersionMatch=Exact&resourceVersion=0, sendInitialEvents=true, watch=1&sendInitialEvents=true]
- request: POST /api/v1/namespaces/default/configmaps?dryRun=All
  body: $ITEM
  each:
  - {}
  - {metadata: {name: d, namespace: other}}
  - {metadata: {name: d}, unknown: 1, Data: {}}
  - {metadata: {name: d}, data: {a: 1}}
  - {metadata: {name: d}, data: {a: null}}
  - {metadata: {name: d}, kind: Secret, apiVersion: v1}
  - '{"metadata": {"name": "d", "name": "e"}}'
- {request: "POST /api/v1/namespaces/default/configmaps?dryRun=All&fieldValidation=$ITEM", body: {metadata: {name: d}, a: 1}, each: [Strict, Ignore, Some]}
- {request: POST /api/v1/namespaces/none/configmaps, body: {metadata: {name: d}}}
- {request: $ITEM, headers: {content-type: text/plain}, body: a, each: [PUT /api/v1/namespaces/default/configmaps/c, PATCH /api/v1/namespaces/default/configmaps/c]}
- request: PUT /api/v1/namespaces/default/configmaps/c?dryRun=All
  body: {metadata: $ITEM}
  each: [{name: d}, {name: c, resourceVersion: "1"}, {name: c, managedFields: [{}]}, {name: c, deletionGracePeriodSeconds: 1}]
- {request: DELETE /api/v1/namespaces/default/configmaps/c, body: {preconditions: {uid: other}}}
- {request: DELETE /api/v1/namespaces/default/configmaps/c, only: /raw}
- request: POST /api/v1/namespaces/default/podtemplates
  body:
    metadata: {name: p, finalizers: [a.io/a, a.io/b]}
    template: {spec: {containers: [{name: a, image: a, env: [{name: A}, {name: B}]}, {name: b, image: b}], volumes: [{name: v}]}}
- request: PATCH /api/v1/namespaces/default/podtemplates/p?dryRun=All
  headers: {content-type: application/strategic-merge-patch+json}
  body: $ITEM
  each:
  - {template: {spec: {containers: [{name: c, image: c}, {name: a, env: [{name: C}]}]}}}
  - {template: {spec: {containers: [{name: a, $patch: delete}]}}}
  - {template: {spec: {containers: [{name: c, image: c}, {$patch: replace}]}}}
  - {template: {spec: {containers: [{image: c}]}}}
  - {template: {spec: {$setElementOrder/containers: [{name: b}, {name: a}]}}}
  - {template: {spec: {volumes: [{name: v, $retainKeys: [name, secret], secret: {secretName: s}}]}}}
  - {metadata: {$deleteFromPrimitiveList/finalizers: [a.io/a], finalizers: [a.io/c]}}
  - {metadata: {name: q}}
  - {unknown: 1}
- request: PATCH /api/v1/namespaces/default/podtemplates/p?dryRun=All
  headers: {content-type: application/json-patch+json}
  body: [$ITEM]
  each:
  - {op: move, from: /template/spec/containers/0, path: /template/spec/containers/-}
  - {op: copy, from: /metadata/name, path: /template/spec/hostname}
  - {op: remove, path: /metadata/finalizers/-1}
  - {op: replace, path: /template/spec/hostname, value: h}
  - {op: remove, path: /none}
  - {op: test, path: /metadata/name, value: q}
- request: PATCH /api/v1/namespaces/default/podtemplates/p?fieldManager=a
  headers: {content-type: application/apply-patch+yaml}
  body: {apiVersion: v1, kind: PodTemplate, metadata: {name: p}, template: {spec: $ITEM}}
  each:
  - {containers: [{name: c, image: c, ports: [{containerPort: 1}]}, {name: a}]}
  - {containers: [{name: a, image: x}, {name: b, image: x}]}
  - {containers: [{name: c}, {name: c}]}
  - {unknown: 1}
  - {}
