# Validation, defaults, pruning, versions, ratcheting and the published schema of custom resources.
- request: POST /apis/apiextensions.k8s.io/v1/customresourcedefinitions
  body:
    metadata: {name: boxes.compare.test}
    spec:
      group: compare.test
      scope: Cluster
      names: {kind: Box, plural: boxes}
      versions:
      - name: v1
        served: true
        storage: true
        subresources: {status: {}, scale: {specReplicasPath: .spec.count, statusReplicasPath: .status.count}}
        additionalPrinterColumns: [{name: Count, type: integer, jsonPath: .spec.count}, {name: Set, type: string, jsonPath: .spec.set}]
        schema:
          openAPIV3Schema:
            type: object
            properties:
              colour: {type: string, default: red}
              status: {type: object, properties: {count: {type: integer}}}
              spec:
                type: object
                properties:
                  count: {type: integer, minimum: 1, maximum: 10}
                  ratio: {type: number, multipleOf: 0.5, maximum: 2000000, exclusiveMaximum: true}
                  word: {type: string, minLength: 2, maxLength: 4, pattern: "^[a-z]*$"}
                  choice: {type: string, enum: [a, b]}
                  date: {type: string, format: date}
                  port: {x-kubernetes-int-or-string: true}
                  maybe: {type: object, required: [a], properties: {a: {type: string, nullable: true}}}
                  open: {type: array, items: {type: string}, x-kubernetes-preserve-unknown-fields: true}
                  set: {type: array, items: {type: string}, x-kubernetes-list-type: set, minItems: 1, maxItems: 3}
                  list: {type: array, items: {type: string}}
                  keyed:
                    type: array
                    x-kubernetes-list-type: map
                    x-kubernetes-list-map-keys: [k]
                    items: {type: object, required: [k], properties: {k: {type: string}, v: {type: string, default: long}}}
                  map: {type: object, additionalProperties: {type: integer}, minProperties: 1, maxProperties: 2}
                  one: {type: object, properties: {a: {type: string}, b: {type: string}}, oneOf: [{required: [a]}, {required: [b]}]}
                  any: {type: string, anyOf: [{minLength: 3}, {pattern: a}], not: {pattern: z}}
                  all: {type: string, allOf: [{minLength: 3}, {pattern: a}]}
                  inner: {type: object, x-kubernetes-embedded-resource: true, x-kubernetes-preserve-unknown-fields: true}
                  ruled: {type: integer, x-kubernetes-validations: [{rule: self > 0, messageExpression: "'is %d'.format([self])"}, {rule: self >= oldSelf}]}
      - name: v2
        served: true
        storage: false
        schema: {openAPIV3Schema: {type: object, properties: {colour: {type: string}, size: {type: integer}, shape: {type: string, default: round}}}}
- request: WAIT /apis/compare.test/v1/boxes
- request: WAIT /apis/compare.test/v1
- {request: WAIT /openapi/v3/apis/compare.test/v1, only: /body/components/schemas/test.compare.v1.Box}
- {request: GET /openapi/v3/apis/compare.test/v1, only: /body/components/schemas/test.compare.v1.BoxList}
- {request: PUT $ITEM, body: {apiVersion: compare.test/v1, kind: Box, metadata: {name: b}}, each: [/apis/compare.test/v1/boxes/b, /apis/compare.test/v1/boxes/b/status]}
- {request: POST /apis/compare.test/v2/boxes, body: {apiVersion: compare.test/v2, kind: Box, metadata: {name: b}, size: 3}}
- {request: GET $ITEM, each: [/apis/compare.test/v1/boxes/b, /apis/compare.test/v2/boxes, /apis/compare.test/v1/boxes/b/none]}
- {request: PUT $ITEM, body: {apiVersion: compare.test/v1, kind: Box, metadata: {name: b}}, each: [/apis/compare.test/v1/boxes/b, /apis/compare.test/v1/boxes/b/status]}
- request: POST /apis/compare.test/v1/boxes?dryRun=All
  body: {apiVersion: compare.test/v1, kind: Box, metadata: {name: c}, spec: $ITEM}
  each: [{count: 0}, {count: 11}, {count: 1.5}, {count: 2.0}, {count: a}, {count: null}, {ratio: 0.3}, {ratio: 2000000.5}, {word: A}, {word: abcde}, {word: AB},
    {choice: c}, {choice: 1}, {date: today}, {port: true}, {maybe: {a: null}}, {maybe: {}}, {set: []}, {set: [a, a, a]}, {set: [a, b, c, d]}, {list: [null]},
    {keyed: [{k: a}, {k: a}]}, {keyed: [{}]}, {map: {}}, {map: {a: b}}, {map: {a: 1, b: 1, c: 1}}, {one: {}}, {one: {a: a, b: b}}, {any: b}, {any: az},
    {all: a}, {all: b}, {inner: {}}, {inner: {apiVersion: v1, kind: A, metadata: {name: a, unknown: 1}, b: 1}}, {ruled: 0}, {unknown: 1}]
- request: POST /apis/compare.test/v1/boxes
  body: {apiVersion: compare.test/v1, kind: Box, metadata: {name: old}, spec: {count: 1, ruled: 5, word: long, set: [long], list: [long], keyed: [{k: a}, {k: b}]}}
- {request: GET /apis/compare.test/v1/boxes/old, headers: {accept: "application/json;g=meta.k8s.io;v=v1;as=Table"}}
- request: GET /apis/compare.test/v1/boxes/old/scale
- {request: PATCH /apis/compare.test/v1/boxes/old, headers: {content-type: application/strategic-merge-patch+json}, body: {}}
- {request: GET /openapi/v2, only: /body/definitions/test.compare.v1.Box}
# Tightens the schema. The added version shows when the change is in effect.
- request: PATCH /apis/apiextensions.k8s.io/v1/customresourcedefinitions/boxes.compare.test
  headers: {content-type: application/json-patch+json}
  only: /body/spec
  body:
  - {op: add, path: /spec/versions/0/schema/openAPIV3Schema/properties/spec/properties/word/x-kubernetes-validations, value: [{rule: size(self) < 3}]}
  - {op: add, path: /spec/versions/0/schema/openAPIV3Schema/properties/spec/properties/set/items/maxLength, value: 2}
  - {op: add, path: /spec/versions/0/schema/openAPIV3Schema/properties/spec/properties/list/items/maxLength, value: 2}
  - {op: add, path: /spec/versions/0/schema/openAPIV3Schema/properties/spec/properties/keyed/items/properties/v, value: {type: string, maxLength: 2}}
  - {op: add, path: /spec/versions/0/schema/openAPIV3Schema/properties/spec/properties/keyed/maxItems, value: 1}
  - {op: add, path: /spec/versions/0/schema/openAPIV3Schema/properties/size, value: {type: integer, default: 7}}
  - {op: add, path: /spec/versions/-, value: {name: v3, served: true, storage: false, schema: {openAPIV3Schema: {type: object}}}}
- {request: WAIT /apis/compare.test/v3/boxes, only: /code}
- request: GET /apis/compare.test/v2/boxes/b
- request: PATCH /apis/compare.test/v1/boxes/old?dryRun=All
  headers: {content-type: application/merge-patch+json}
  body: {spec: $ITEM}
  each: [{count: 2}, {ruled: 4}, {word: abc}, {set: [long, a]}, {list: [long, a]}, {keyed: [{k: a, v: long}]}, {keyed: [{k: c, v: long}]},
    {keyed: [{k: b, v: long}, {k: a, v: long}]}]
- request: DELETE /apis/compare.test/v1/boxes/old
