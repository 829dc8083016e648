"""Blocking and asyncio clients for RaftKV."""

from ._batch import Batch
from ._blocking import Client, Lock, Object, Objects, ObjectWatch, Stub, Watch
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
    ObjectError,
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
from ._objects import AsyncObject, AsyncObjects, AsyncObjectWatch, AsyncStub, ObjectEvent
from ._values import Entry, Event, Waited
from ._watch import AsyncWatch

__all__ = [
    "AnswerNotKept",
    "AsyncClient",
    "AsyncLock",
    "AsyncObject",
    "AsyncObjectWatch",
    "AsyncObjects",
    "AsyncStub",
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
    "Object",
    "ObjectError",
    "ObjectEvent",
    "ObjectWatch",
    "Objects",
    "OutcomeUnknown",
    "PermissionDenied",
    "PluginError",
    "ResourceExhausted",
    "Stub",
    "Tls",
    "TlsError",
    "Unauthenticated",
    "Unavailable",
    "VersionMismatch",
    "Waited",
    "Watch",
]
