"""Describes a check. Commands are Bash, and run from the root of the repository."""

from dataclasses import dataclass
from enum import Enum, Flag, auto


class Mode(Enum):
    # Uses both cores, measures time or downloads as it goes. It has the machine's network.
    ALONE = auto()
    # Runs beside others, in a network namespace that has only loopback.
    OFFLINE = auto()
    # Runs beside others. It installs its packages, and then enters a network namespace by itself.
    BESIDE = auto()


class Reads(Flag):
    """The inputs of a check besides the code in the work tree."""

    NOTHING = 0
    # The optimized binary, which the command finds in `$holdfast`.
    BINARY = auto()
    # The manual, the README or the changelog.
    DOCS = auto()
    # The files of HEAD, which may differ from the work tree.
    HEAD = auto()


@dataclass(frozen=True)
class Need:
    """A check is skipped for `reason` on a machine where the command `test` fails."""

    test: str
    reason: str


@dataclass(frozen=True)
class Build:
    """Runs once and alone, before the checks that name it. Its time does not count as theirs."""

    name: str
    command: str


@dataclass(frozen=True)
class Check:
    # GROUP or GROUP/PART.
    name: str
    command: str
    mode: Mode
    reads: Reads = Reads.BINARY
    builds: tuple[Build, ...] = ()
    needs: tuple[Need, ...] = ()

    @property
    def group(self) -> str:
        return self.name.partition("/")[0]
