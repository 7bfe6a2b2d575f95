"""Client of the distributed key-value store Annulus.

```python
from annulus import Client

store = Client("127.0.0.1:7070", "127.0.0.1:7071")
store.put("greeting", "hello", ttl=30)
print(store.get("greeting"))
```
"""

from ._client import Client
from ._errors import (
    AccessDenied,
    AnnulusError,
    ConditionFailed,
    Holder,
    InvalidRequest,
    LockHeld,
    LockLost,
    OutcomeUnknown,
    Unavailable,
)
from ._events import DeleteEvent, Event, LockEvent, LockHolder, ProgressEvent, PutEvent, ResetEvent
from ._lock import Lock
from ._transaction import Outcome, Transaction
from ._watch import Watch
from ._wire import Item, Listing

__all__ = [
    "AccessDenied",
    "AnnulusError",
    "Client",
    "ConditionFailed",
    "DeleteEvent",
    "Event",
    "Holder",
    "InvalidRequest",
    "Item",
    "Listing",
    "Lock",
    "LockEvent",
    "LockHeld",
    "LockHolder",
    "LockLost",
    "Outcome",
    "OutcomeUnknown",
    "ProgressEvent",
    "PutEvent",
    "ResetEvent",
    "Transaction",
    "Unavailable",
    "Watch",
]
