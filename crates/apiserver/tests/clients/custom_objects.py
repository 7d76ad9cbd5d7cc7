"""The Python client as operators use it: custom_objects.py URL CA_FILE."""

import json
import sys
import time

from kubernetes import client, watch

configuration = client.Configuration(host=sys.argv[1])
configuration.ssl_ca_cert = sys.argv[2]
api = client.ApiClient(configuration)
definitions, objects = client.ApiextensionsV1Api(api), client.CustomObjectsApi(api)
place = ("example.com", "v1", "default", "pools")

spec = {"type": "object", "properties": {"size": {"type": "integer", "default": 1}},
        "x-kubernetes-validations": [{"rule": "self.size <= 3", "message": "too large"}]}
version = {"name": "v1", "served": True, "storage": True,
           "subresources": {"scale": {"specReplicasPath": ".spec.size", "statusReplicasPath": ".status.size"}},
           "schema": {"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}}}
api.call_api("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", "POST", header_params={"Content-Type": "application/json"}, body={
    "metadata": {"name": "pools.example.com"},
    "spec": {"group": "example.com", "scope": "Namespaced", "names": {"plural": "pools", "kind": "Pool"}, "versions": [version]}})
for _ in range(200):
    try:
        made = objects.create_namespaced_custom_object(*place, {"apiVersion": "example.com/v1", "kind": "Pool", "metadata": {"name": "a"}, "spec": {}})
        break
    except client.ApiException as error:
        assert error.status == 404, error
        time.sleep(0.05)
print(definitions.read_custom_resource_definition("pools.example.com").spec.names.list_kind, made["spec"])

for size in (2, 4):
    try:
        print(objects.patch_namespaced_custom_object_scale(*place, "a", {"spec": {"replicas": size}})["spec"])
    except client.ApiException as error:
        print(error.status, json.loads(error.body)["details"]["causes"][0]["message"])

objects.delete_namespaced_custom_object(*place, "a")
changes = watch.Watch()
for event in changes.stream(objects.list_namespaced_custom_object, *place, resource_version=made["metadata"]["resourceVersion"]):
    print(event["type"], event["object"]["spec"])
    if event["type"] == "DELETED":
        changes.stop()
