"""A client of the Holdfast key-value store.

Client blocks, and AsyncClient offers the same calls for asyncio. Both fail over between nodes, apply each write at
most once, and tell a write that was not applied (NotApplied) from one that may have been (OutcomeUnknown).

    with holdfast.Client(["127.0.0.1:7070"]) as store:
        store.put("greeting", "hello")
"""

from . import check, op
from ._async.client import AsyncClient
from ._async.lock import AsyncLock
from ._async.watch import AsyncMirror, AsyncWatch
from ._errors import HoldfastError, LockLost, NotApplied, OutcomeUnknown, PreconditionFailed, Rejected, Unavailable
from ._events import DeleteEvent, Event, RenewalEvent, StatusEvent, ValueEvent
from ._lock_state import LockOwner
from ._operations import BatchError, Check, Operation, Result, TransactionResult
from ._sync.client import Client
from ._sync.lock import Lock
from ._sync.watch import Mirror, Watch
from ._values import Entry, Item

__all__ = [
    "AsyncClient",
    "AsyncLock",
    "AsyncMirror",
    "AsyncWatch",
    "BatchError",
    "Check",
    "Client",
    "DeleteEvent",
    "Entry",
    "Event",
    "HoldfastError",
    "Item",
    "Lock",
    "LockLost",
    "LockOwner",
    "Mirror",
    "NotApplied",
    "Operation",
    "OutcomeUnknown",
    "PreconditionFailed",
    "Rejected",
    "RenewalEvent",
    "Result",
    "StatusEvent",
    "TransactionResult",
    "Unavailable",
    "ValueEvent",
    "Watch",
    "check",
    "op",
]
