"""The JSON bodies, named as in the OpenAPI document, which describes each key.

They are plain dictionaries, so they keep the keys and states of newer masters.
"""

from collections.abc import Mapping
from typing import Any, NotRequired, Required, TypedDict

# In the JSON form of Mesos.
Resource = dict[str, Any]


class Absence(TypedDict):
    """The reason why an agent is not serving. `kind` is planned, brief or lost."""

    agent_id: str
    hostname: str
    kind: str
    cause: str
    connected: bool
    since: float
    lost_in: NotRequired[float | None]


class Agent(TypedDict):
    id: str
    checkpoint_id: str
    principal: str | None
    hostname: str
    address: str
    version: str
    status: str
    connected: bool
    presence: str
    unreachable_in: float | None
    absent_since: float | None
    activation: str
    drain: Any
    tasks: int
    resource_version: int
    confirmed_seq: int
    last_seq: int
    pending: int
    unavailable: list[Any]
    total: list[Resource]
    discrepancy: dict[str, Any] | None
    attributes: NotRequired[dict[str, str]]
    absence: NotRequired[Absence]
    release: NotRequired[str]


class _Placed(TypedDict):
    reservation_id: str
    agent_id: str
    hostname: str
    agent_state: str
    role: str
    framework_id: str | None
    labels: list[dict[str, Any]]
    confirmed: bool


class Reservation(_Placed):
    type: str
    principal: str | None
    expires_in: float | None
    quantities: dict[str, float]
    volumes: list[str]
    resources: list[Resource]


class Volume(_Placed):
    """`size` is in MiB."""

    volume: str
    id: str
    creator: str | None
    size: float
    used_mb: float | None
    used_inodes: int | None
    used_percent: int | None
    available_mb: float | None
    available_inodes: int | None
    enforcement: str | None
    usage_partial: bool | None
    shared: bool
    container_path: str | None
    disk_type: str
    unavailable: bool
    protected: bool
    restorable_for: float | None
    resource: Resource
    incoming: NotRequired[bool]
    superseded: NotRequired[bool]
    move_id: NotRequired[int | None]
    absence: NotRequired[Absence]
    uid: NotRequired[str]


class VolumeUser(TypedDict, total=False):
    instance: str
    framework_id: str


class VolumeCopy(TypedDict):
    """`state` is current, filling, superseded, trashed, in_doubt or lost."""

    agent_id: str
    hostname: str
    state: str
    unavailable: bool
    awaits_import: bool
    replaced_at: float | None


class VolumeLoss(TypedDict):
    """`cause` is agent_gone, destroyed, forgotten or unreported."""

    agent_id: str
    time: float
    cause: str


class VolumeRecord(TypedDict):
    """`copies` has those with the newest data first."""

    uid: NotRequired[str]
    role: str
    id: str
    user: VolumeUser | None
    copies: list[VolumeCopy]
    loss: VolumeLoss | None
    saved_at: float | None


# A label without a value has None. A list lets a key repeat.
DesiredLabels = Mapping[str, str | None] | list[Mapping[str, str | None]]


class DesiredSpread(TypedDict):
    """`by` is agent, or the name of an attribute."""

    group: str
    by: str


class DesiredParent(TypedDict, total=False):
    role: Required[str]
    principal: str
    labels: DesiredLabels
    static: bool


class _Desired(TypedDict, total=False):
    role: str
    agent: str
    attributes: Mapping[str, str]
    disk: str
    spread: DesiredSpread
    labels: DesiredLabels
    principal: str
    absent: bool


class DesiredVolume(_Desired, total=False):
    id: Required[str]
    size: str | float
    path: str
    protected: bool
    shared: bool
    await_import: bool


class DesiredReservation(_Desired, total=False):
    name: str
    resources: Mapping[str, str | float]
    volumes: list[DesiredVolume]
    parents: list[DesiredParent]
    static: bool


class DesiredState(TypedDict, total=False):
    volumes: list[DesiredVolume]
    reservations: list[DesiredReservation]


class AppliedItem(TypedDict):
    """`change` is created, changed, removed or unchanged."""

    name: str
    role: str
    change: str
    agent_id: str | None
    differences: list[str]
    warning: str | None
    drifted: NotRequired[bool]


class ApplyResult(TypedDict):
    dry_run: bool
    transaction_id: str | None
    transaction_ids: NotRequired[list[str]]
    volumes: list[AppliedItem]
    reservations: list[AppliedItem]


class _Submitted(TypedDict):
    state: str
    principal: str | None
    submitted_at: float
    settled_at: float | None


class OperationStatus(_Submitted):
    operation_id: str
    agent_id: str | None
    seq: int | None
    type: str
    message: str | None
    transaction_id: str | None
    framework_id: str | None
    framework_operation_id: str | None
    resources: list[Resource]


class TransactionStatus(_Submitted):
    transaction_id: str
    pending: int
    failed: list[Any]
    operation_ids: list[str]
    operations: list[OperationStatus]


class Event(TypedDict, total=False):
    """Keys that do not apply to the `type` are absent, and so are empty lists."""

    type: Required[str]
    cursor: Required[str]
    time: float
    agent_id: str
    framework_id: str
    task_id: str
    operation_id: str
    reservation_id: str
    role: str
    operation: str
    state: str
    message: str
    expires_in: float
    volumes: list[str]
    uid: str
    uids: dict[str, str]
    awaits_import: bool
    cause: str
    removed: list[Resource]
    added: list[Resource]
