# Behind a Service and an Ingress, on every node.
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - {name: web, image: "oxikube.io/busybox:1", command: [sh, -c, "echo ok >index.html; exec httpd -f -p 80"]}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {type: LoadBalancer, selector: {app: web}, ports: [{port: 8080, targetPort: 80, nodePort: 30080}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web}
spec:
  rules:
  - http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 8080}}}}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: stateless}
spec:
  selector: {matchLabels: {app: stateless}}
  template:
    metadata: {labels: {app: stateless, moves: "true"}}
    spec:
      terminationGracePeriodSeconds: 1
      affinity:
        nodeAffinity:
          preferredDuringSchedulingIgnoredDuringExecution: [{weight: 100, preference: {matchExpressions: [{key: victim, operator: Exists}]}}]
      containers:
      - {name: main, image: "oxikube.io/busybox:1", command: [sleep, infinity]}
---
# Test hosts share a file system, so the hostPath stands for storage that a partitioned node can still reach.
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: writer}
spec:
  selector: {matchLabels: {app: writer}}
  template:
    metadata: {labels: {app: writer, moves: "true"}}
    spec:
      terminationGracePeriodSeconds: 1
      affinity:
        nodeAffinity:
          preferredDuringSchedulingIgnoredDuringExecution: [{weight: 100, preference: {matchExpressions: [{key: victim, operator: Exists}]}}]
      volumes: [{name: shared, hostPath: {path: SHARED}}]
      containers:
      - name: main
        image: "oxikube.io/busybox:1"
        command: [sh, -c, "while :; do echo $POD >>/shared/log; sleep 0.2; done"]
        env: [{name: POD, valueFrom: {fieldRef: {fieldPath: metadata.uid}}}]
        volumeMounts: [{name: shared, mountPath: /shared}]
