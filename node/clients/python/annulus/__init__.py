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
from ._lock import Lock
from ._transaction import Outcome, Transaction
from ._wire import Item

__all__ = [
    "AccessDenied",
    "AnnulusError",
    "Client",
    "ConditionFailed",
    "Holder",
    "InvalidRequest",
    "Item",
    "Lock",
    "LockHeld",
    "LockLost",
    "Outcome",
    "OutcomeUnknown",
    "Transaction",
    "Unavailable",
]
