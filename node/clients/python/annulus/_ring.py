"""The members of a store, and the replicas and the leader of each partition."""

import contextlib
import hashlib
import json
from dataclasses import dataclass

from ._endpoint import Endpoint
from ._errors import InvalidRequest
from ._http import Response


@dataclass
class Ring:
    """The response to `GET /v1/ring`. `members` has the address for each id. It is empty if all requests must go through a sidecar."""

    cluster: str
    epoch: int
    members: dict[str, Endpoint]
    replicas: list[list[str]]
    leaders: list[str]
    has_batches: bool

    @classmethod
    def read(cls, response: Response) -> Ring:
        """Parses a response. Raises `ValueError`, `KeyError` or `TypeError` if it has another form."""
        fields = json.loads(response.body)
        cluster, assignments, count = str(fields["cluster"]), fields["assignments"], int(fields["partitions"])
        if count < 1 or count & (count - 1) or len(assignments) != count or not cluster.replace("-", "").isalnum():
            raise ValueError("the ring is invalid")
        members = {}
        for member in [] if "annulus-relay" in response.headers else fields["members"]:
            with contextlib.suppress(InvalidRequest):
                members[str(member["id"])] = Endpoint.parse(str(member["client_address"]))
        replicas = [[str(member) for member in assignment["replicas"]] for assignment in assignments]
        leaders = [str(assignment["leader"] or "") for assignment in assignments]
        return cls(cluster, int(fields["epoch"]), members, replicas, leaders, fields.get("batches") is True)

    def partition_of(self, key: bytes) -> int:
        """Returns the partition of a key or a lock: the top bits of its SHA-256."""
        return int.from_bytes(hashlib.sha256(key).digest()[:8], "big") * len(self.leaders) >> 64

    def holders(self, key: bytes) -> list[Endpoint]:
        """Returns the addresses of the key's leader and replicas, in this order."""
        partition = self.partition_of(key)
        return [self.members[member] for member in (self.leaders[partition], *self.replicas[partition]) if member in self.members]
