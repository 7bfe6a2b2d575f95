"""Client of the distributed key-value store Annulus.

```python
from annulus import Client

store = Client("127.0.0.1:7070", "127.0.0.1:7071")
store.put("greeting", "hello", ttl=30)
print(store.get("greeting"))
```

`AsyncClient` has the same operations for asyncio.
"""

from ._async.client import AsyncClient
from ._async.lock import AsyncLock
from ._async.reads import AsyncMoment
from ._async.watch import AsyncFollower, AsyncWatch
from ._async.writes import AsyncBatch, AsyncTransaction
from ._errors import (
    AccessDenied,
    AnnulusError,
    Cancelled,
    ConditionFailed,
    Holder,
    InvalidRequest,
    LockHeld,
    LockLost,
    OutcomeUnknown,
    Unavailable,
)
from ._events import DeleteEvent, Event, LockEvent, LockHolder, ProgressEvent, PutEvent, ResetEvent
from ._sync.client import Client
from ._sync.lock import Lock
from ._sync.reads import Moment
from ._sync.watch import Follower, Watch
from ._sync.writes import Batch, Transaction
from ._transaction import FailedCondition, Outcome
from ._wire import Item, Listing

__all__ = [
    "AccessDenied",
    "AnnulusError",
    "AsyncBatch",
    "AsyncClient",
    "AsyncFollower",
    "AsyncLock",
    "AsyncMoment",
    "AsyncTransaction",
    "AsyncWatch",
    "Batch",
    "Cancelled",
    "Client",
    "ConditionFailed",
    "DeleteEvent",
    "Event",
    "FailedCondition",
    "Follower",
    "Holder",
    "InvalidRequest",
    "Item",
    "Listing",
    "Lock",
    "LockEvent",
    "LockHeld",
    "LockHolder",
    "LockLost",
    "Moment",
    "Outcome",
    "OutcomeUnknown",
    "ProgressEvent",
    "PutEvent",
    "ResetEvent",
    "Transaction",
    "Unavailable",
    "Watch",
]
