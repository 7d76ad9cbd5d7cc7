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
  - "[2, 1].sort() == [1, 2]"
  - "[2, 1].sortBy(x, x) == [1, 2]"
  - "lists.range(2).size() == 2"
  - "[1].includes(1)"
# Cost estimates: each rule may cost 100.
- request: POST /apis/apiextensions.k8s.io/v1/customresourcedefinitions?dryRun=All
  only: /code
  body:
    metadata: {name: costs.compare.test}
    spec:
      group: compare.test
      scope: Cluster
      names: {kind: Cost, plural: costs}
      versions:
      - name: v1
        served: true
        storage: true
        schema:
          openAPIV3Schema:
            type: object
            properties:
              spec: {type: array, maxItems: 100000, items: {type: string, maxLength: 200, x-kubernetes-validations: [{rule: $ITEM}]}}
  each:
  - "matches(url(self).getEscapedPath(), '^/files/')"
  - "url(self).getEscapedPath().matches('^/files/')"
  - "matches(self, self)"
  - "self.matches('a')"
  - "self.matches('abcde')"
  - "self.find('a') == 'a'"
  - "self.findAll('a').size() > 0"
  - "self.contains('a')"
  - "self.contains(self)"
  - "self.startsWith(self)"
  - "self.charAt(0) == 'a'"
  - "self.indexOf('a') > 0"
  - "self.lowerAscii() == 'a'"
  - "self.trim() == self"
  - "self.substring(1) == 'a'"
  - "self.replace('a', 'b') == 'a'"
  - "'aa'.replace('A'.lowerAscii(), 'bbbbbbbbbb').contains(self)"
  - "self.split('a', 2).size() > 0"
  - "[self].size() == 1"
  - "'%s'.format([self]) == 'a'"
  - "strings.quote(self) == 'a'"
  - "bytes(self) == b'a'"
  - "string(self) == 'a'"
  - "self + 'a' < 'b'"
  - "self in ['a', 'b']"
  - "isURL(self) && isURL(self)"
  - "url(self).getHost() == 'a'"
  - "url(self).getQuery().size() > 0"
  - "url(self) == url('/a')"
  - "isIP(self)"
  - "ip.isCanonical(self)"
  - "ip(self) == ip('::1')"
  - "cidr('::/0').containsIP(self)"
  - "cidr('::/0').containsCIDR(self)"
  - "quantity(self).sign() > 0"
  - "semver(self).major() > 0"
  - "format.uuid().validate(self).hasValue()"
  - "format.named(self).hasValue()"
  - "sets.contains(['a'], [self])"
  - "duration(self) > duration('1s')"
  - "int(self) > 0"
  - "optional.of(self).orValue('') == 'a'"
  - "[1, 2].map(x, x).sum() > 0"
  - "{'a': 1}.exists(k, self.startsWith(k))"
