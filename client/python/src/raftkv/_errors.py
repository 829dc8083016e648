"""The exceptions, and their mapping from the node's error codes."""

import json
import re


class Error(Exception):
    """The base of all errors. `code` is the node's code, if a node reported the error."""

    code = "error"
    call: int | None = None
    """In a transaction, the position of the call that failed, from 0."""

    def __init__(self, message: str, code: str | None = None) -> None:
        super().__init__(message)
        self.code = code or self.code


class InvalidArgument(Error, ValueError):
    """The client or the node refused an argument."""

    code = "invalid_argument"


class Unauthenticated(Error):
    """The token or the client certificate is missing or invalid."""


class PermissionDenied(Error):
    """The user lacks a role."""


class NotFound(Error):
    """The keyspace does not exist. A missing key is not an error."""


class VersionMismatch(Error):
    """The condition of a put or delete does not hold, or an update has used up its attempts."""


class ConditionFailed(Error):
    """The condition at `index` of an atomic batch does not hold; its key has `version`."""

    code = "condition_failed"
    index: int
    version: int


class PluginError(Error):
    """The plugin refused the request with `plugin_code`, or failed."""

    plugin_code: int | None = None


class ObjectError(PluginError):
    """An object's method refused the call. `name` is for programs, and `status` is HTTP's."""

    name: str
    status: int
    message: str


class Compacted(Error):
    """The events after a watch's token are no longer kept: list and watch again."""


class LockHeld(Error):
    """Another owner still held the lock at the wait limit."""

    code = "lock_held"


class MessageLost(Error):
    """A queue's message was delivered again or removed."""

    code = "message_lost"


class Unavailable(Error):
    """No node served the request in time. It had no effect."""

    code = "unavailable"


class ResourceExhausted(Error):
    """A limit or quota did not admit the request. It had no effect."""

    code = "resource_exhausted"


class OutcomeUnknown(Error):
    """The write may have taken effect, or may still."""

    code = "outcome_unknown"


class AnswerNotKept(Error):
    """The write took effect, but its answer was lost and was too long to be kept for a retry."""


class TlsError(Error):
    """No endpoint completed a TLS handshake."""

    code = "tls_failed"


class Closed(Error):
    """The client or the watch was closed."""

    code = "closed"


_BY_CODE: dict[str, type[Error]] = {
    "invalid_argument": InvalidArgument,
    "uri_too_long": InvalidArgument,
    "headers_too_large": InvalidArgument,
    "unauthenticated": Unauthenticated,
    "permission_denied": PermissionDenied,
    "not_found": NotFound,
    "unknown_keyspace": NotFound,
    "version_mismatch": VersionMismatch,
    "plugin_error": PluginError,
    "object_error": ObjectError,
    "compacted": Compacted,
    "answer_not_kept": AnswerNotKept,
    "resource_exhausted": ResourceExhausted,
    "quota_exceeded": ResourceExhausted,
    "request_timeout": Unavailable,
    "not_leader": Unavailable,
    "stale_routing": Unavailable,
    "shard_unavailable": Unavailable,
    "not_ready": Unavailable,
    # The transport turns these two into OutcomeUnknown if the request is a write.
    "internal": Unavailable,
    "outcome_unknown": Unavailable,
}

TRANSIENT = (Unavailable, ResourceExhausted, OutcomeUnknown)
# Decoding an answer of another shape raises one of these.
MALFORMED = (ValueError, LookupError, TypeError, AttributeError)


def _check_code(code: str, status: int) -> None:
    """Gateways have errors of the same shape, with codes such as `BadGateway`."""
    is_of_gateway = status in (408, 429, 500, 502, 503, 504) and code not in _BY_CODE
    if is_of_gateway or not re.fullmatch("[a-z_]+", code):
        raise ValueError("not a node's code")


def parse_error(body: bytes | str, status: int) -> Error:
    """Decodes a node's error. A foreign body is not quoted, because it could echo the token."""
    try:
        fields = json.loads(body)["error"]
        _check_code(fields["code"], status)
        error = _BY_CODE.get(fields["code"], Error)(fields["message"], fields["code"])
        if isinstance(error, ObjectError):
            error.name, error.status, error.message = fields["name"], status, fields["message"]
    except MALFORMED:
        kind = Unavailable if status >= 500 or status in (408, 429) else Error
        return kind(f"the answer (HTTP {status}) is not from a RaftKV node", "bad_response")
    if "call" in fields:
        error.call = fields["call"]
        error.add_note(f"in call {error.call} of the transaction")
    if isinstance(error, PluginError):
        error.plugin_code = fields.get("plugin_code")
    return error
