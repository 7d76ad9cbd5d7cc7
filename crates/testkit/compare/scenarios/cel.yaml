# A CRD is accepted only if its rule compiles, fits the cost budget and is true for the default.
- request: POST /apis/apiextensions.k8s.io/v1/customresourcedefinitions?dryRun=All
  only: /code
  body:
    metadata: {name: rules.compare.test}
    spec:
      group: compare.test
      scope: Cluster
      names: {kind: Rule, plural: rules}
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
                default: {flag: true, words: [a, b], counts: {a: 1}, port: 80}
                x-kubernetes-validations: [{rule: $ITEM}]
                properties:
                  flag: {type: boolean}
                  port: {x-kubernetes-int-or-string: true}
                  words: {type: array, maxItems: 4, items: {type: string, maxLength: 8}}
                  counts: {type: object, maxProperties: 4, additionalProperties: {type: integer}}
  each:
  - "(self.flag ? [true] : [])[0]"
  - "(!self.flag ? [] : [true])[0]"
  - "(self.flag ? {'a': true} : {}).a"
  - "(self.flag ? [[true]] : [[]])[0][0]"
  - "(self.flag ? optional.of(true) : optional.none()).value()"
  - "(self.flag ? self.words : []).all(w, w.matches('^[a-z]$'))"
  - "(self.flag ? [true] : [dyn(1)])[0]"
  - "(self.flag ? [1] : ['a']).size() == 1"
  - "([] + [true])[0]"
  - "([[]] + [[true]])[1][0]"
  - "[[], [true]][1][0]"
  - "{'a': [], 'b': [true]}.b[0]"
  - "[optional.none(), optional.of(true)][1].value()"
  - "optional.none().orValue(true)"
  - "optional.of([]).orValue([1]) == []"
  - "self.?words.orValue([]).all(w, w != '')"
  - "self.?counts.orValue({}).all(k, k != '')"
  - "[].all(x, x.a) && {}.all(k, k > 1)"
  - "[1, 'a'].size() == 2"
  - "self.words.transformMap(i, w, i == 0)[0]"
  - "self.counts.transformMapEntry(k, v, {v: k})[1] == 'a'"
  - "type(self.port) == int ? self.port > 0 : self.port != ''"
  - "self.port"
  - "self.missing == 1"
  - "1 < 1.5 && 2u > 1"
  - "1 == 1.0"
  - "sets.contains(self.words, []) && !sets.intersects([], self.words)"
  - "quantity('1Gi').isGreaterThan(quantity('1G')) && semver('1.2.3').minor() == 2"
  - "cidr('10.0.0.0/8').containsIP('10.1.1.1') && url('https://a/b').getHost() == 'a'"
  - "!format.dns1123Label().validate(self.words[0]).hasValue()"
