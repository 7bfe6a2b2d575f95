"""Puts, watches and locks with etcd3gw. The arguments are a URL, a prefix for keys, and with https the folder of the credentials."""

import sys
from itertools import islice
from urllib.parse import urlsplit

import etcd3gw  # type: ignore[import-not-found]

KEYS = 1000

endpoint, prefix = urlsplit(sys.argv[1]), sys.argv[2]
files = {
    "ca_cert": "ca.crt",
    "cert_cert": "user-programs.crt",
    "cert_key": "user-programs.key",
}
access = {option: f"{folder}/{file}" for folder in sys.argv[3:] for option, file in files.items()}
client = etcd3gw.client(host=endpoint.hostname, port=endpoint.port, protocol=endpoint.scheme, **access)
for number in range(KEYS):
    client.put(f"{prefix}/keys/{number}", "old")
events, cancel = client.watch_prefix(f"{prefix}/keys/")
# The library parses each HTTP chunk as one response, and this revision needs several writes.
client.delete_prefix(f"{prefix}/keys/")
client.put(f"{prefix}/keys/last", "one")
print(f"get={client.get(f'{prefix}/keys/last')[0].decode()}")
print(f"watch={next(islice(events, KEYS, None))['kv']['value'].decode()}")
cancel()

first, second = client.lock(id=prefix), client.lock(id=prefix)
first.acquire()
print(f"excluded={str(not second.acquire()).lower()}")
first.release()
print(f"acquired={str(second.acquire()).lower()}")
