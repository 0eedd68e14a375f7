"""The exceptions. Each class says whether the call may have changed anything."""

from dataclasses import dataclass
from typing import Any

from .schema import TransactionStatus


class Error(Exception):
    """The base of the exceptions below."""


class ConfigError(Error):
    """A setting, a file or the masters' certificate is unusable. Nothing was changed."""


class Unavailable(Error):
    """No leader took the call in time, or a read got no result. Nothing was changed."""


@dataclass(eq=False)
class Refused(Error):
    """A master refused the call. Only with the reason AGENT_FAILED may a part be in effect."""

    status: int
    body: dict[str, Any]

    @property
    def reason(self) -> str:
        """A stable name, such as VOLUME_EXISTS. It is UNKNOWN if the response has none."""
        return str(self.body.get("reason", "UNKNOWN"))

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
class Failed(Error):
    """An agent failed an operation of a transaction. The other operations remain in effect."""

    transaction: TransactionStatus

    def __str__(self) -> str:
        status = self.transaction
        messages = "; ".join(it["message"] for it in status["operations"] if it["message"])
        return f"transaction {status['transaction_id']} is {status['state']}: {messages}"
