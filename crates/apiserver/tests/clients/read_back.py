"""Reads what the server wrote, with nothing of its code: read_back.py audit FILE | read_back.py open PLACE KEY_BASE64 STORED_HEX."""

import base64
import datetime
import json
import sys

from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from nacl.secret import SecretBox

if sys.argv[1] == "audit":
    for event in map(json.loads, open(sys.argv[2])):
        assert (event["apiVersion"], event["kind"]) == ("audit.k8s.io/v1", "Event")
        datetime.datetime.strptime(event["stageTimestamp"], "%Y-%m-%dT%H:%M:%S.%fZ")
        print(event["stage"], event["level"], event["user"]["username"], event["verb"], event["objectRef"]["resource"], "requestObject" in event)
else:
    place, key = sys.argv[2].encode(), base64.b64decode(sys.argv[3])
    _, _, provider, _, _, data = bytes.fromhex(sys.argv[4]).split(b":", 5)
    if provider == b"aescbc":
        padded = Cipher(algorithms.AES(key), modes.CBC(data[:16])).decryptor().update(data[16:])
        plain = padded[: -padded[-1]]
    elif provider == b"aesgcm":
        plain = AESGCM(key).decrypt(data[:12], data[12:], place)
    else:
        plain = SecretBox(key).decrypt(data)
    print(provider.decode(), json.loads(plain)["spec"])
