"""The exceptions. Each class says whether the call may have changed anything."""

from dataclasses import dataclass
from typing import Any, cast

from .schema import ApplyResult, TransactionStatus


class Error(Exception):
    """The base of the exceptions below."""


class ConfigError(Error):
    """A setting, a file or the masters' certificate is unusable. Nothing was changed."""


class Unavailable(Error):
    """No leader took the call in time, or a read got no result. Nothing was changed."""


@dataclass(eq=False)
class Refused(Error):
    """A master refused the call. Only with AGENT_FAILED or a large file may a part be in effect."""

    status: int
    body: dict[str, Any]

    @property
    def reason(self) -> str:
        """A stable name, such as VOLUME_EXISTS. It is UNKNOWN if the response has none."""
        return str(self.body.get("reason", "UNKNOWN"))

    @property
    def refusals(self) -> list[dict[str, Any]]:
        """The `item`, `reason`, `message` and `hint` of each refusal in a desired state."""
        return list(self.body.get("refusals", []))

    @property
    def applied(self) -> ApplyResult | None:
        """The part of a large desired state that this attempt had already committed."""
        return cast(ApplyResult | None, self.body.get("applied"))

    def __str__(self) -> str:
        text = f"{self.status} {self.reason}: {self.body.get('message')}"
        return f"{text} ({hint})" if (hint := self.body.get("hint")) else text


@dataclass(eq=False)
class OutcomeUnknown(Error):
    """The call may have been executed. `key` is None if the route stores no keys."""

    cause: str
    key: str | None

    def __str__(self) -> str:
        advice = f"repeat it with key={self.key!r}" if self.key else "check before you repeat it"
        return f"{self.cause}; the call may have been executed, so {advice}"


@dataclass(eq=False)
class WaitTimeout(OutcomeUnknown):
    """The call is committed and stays pending. Only the result on its agents is unknown."""

    operation_id: str | None
    reason: str = "WAIT_TIMEOUT"

    def __str__(self) -> str:
        return f"{self.cause}; to go on waiting, repeat the call with key={self.key!r}"


@dataclass(eq=False)
class Failed(Error):
    """An agent failed an operation of a transaction. The other operations remain in effect."""

    transaction: TransactionStatus

    def __str__(self) -> str:
        status = self.transaction
        messages = "; ".join(it["message"] for it in status["operations"] if it["message"])
        return f"transaction {status['transaction_id']} is {status['state']}: {messages}"
