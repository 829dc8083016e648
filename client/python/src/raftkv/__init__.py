"""Blocking and asyncio clients for RaftKV."""

from ._batch import Batch
from ._blocking import Client, Lock, Watch
from ._client import AsyncClient
from ._config import Tls
from ._errors import (
    AnswerNotKept,
    Closed,
    Compacted,
    ConditionFailed,
    Error,
    InvalidArgument,
    LockHeld,
    NotFound,
    OutcomeUnknown,
    PermissionDenied,
    PluginError,
    ResourceExhausted,
    TlsError,
    Unauthenticated,
    Unavailable,
    VersionMismatch,
)
from ._lock import AsyncLock
from ._values import Entry, Event, Waited
from ._watch import AsyncWatch

__all__ = [
    "AnswerNotKept",
    "AsyncClient",
    "AsyncLock",
    "AsyncWatch",
    "Batch",
    "Client",
    "Closed",
    "Compacted",
    "ConditionFailed",
    "Entry",
    "Error",
    "Event",
    "InvalidArgument",
    "Lock",
    "LockHeld",
    "NotFound",
    "OutcomeUnknown",
    "PermissionDenied",
    "PluginError",
    "ResourceExhausted",
    "Tls",
    "TlsError",
    "Unauthenticated",
    "Unavailable",
    "VersionMismatch",
    "Waited",
    "Watch",
]
