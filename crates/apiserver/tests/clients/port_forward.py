"""The Python client forwards port 8080 of the pod `p`, and lists pods: port_forward.py URL CA_FILE."""

import sys

from kubernetes import client, watch
from kubernetes.stream import portforward

configuration = client.Configuration(host=sys.argv[1])
configuration.ssl_ca_cert = sys.argv[2]
api = client.CoreV1Api(client.ApiClient(configuration))

forward = portforward(api.connect_get_namespaced_pod_portforward, "p", "default", ports="8080")
connection = forward.socket(8080)
connection.setblocking(True)
connection.sendall(b"hello")
print(connection.recv(5).decode(), forward.error(8080))

for event in watch.Watch().stream(api.list_namespaced_pod, "default", timeout_seconds=1):
    print(event["type"], event["object"].metadata.name)
