"""The driver's two kinds of error."""


class UsageError(Exception):
    """The options or the machine do not allow the run. The exit code is 2."""


class RunError(Exception):
    """A server did not come up, or a measurement failed. The exit code is 3."""


class PeerMissing(RunError):
    """Another system cannot run here. The message continues the words "not measured, because"."""
