"""Reserves, creates a volume and applies a service with a client from openapi-python-client."""

import os

from holdfast_client import Client, models
from holdfast_client.api.agents import list_agents
from holdfast_client.api.inventory import list_reservations, list_volumes
from holdfast_client.api.operations import apply_transaction
from holdfast_client.api.services import apply_service, delete_service, get_service

ROLE = "generated"
CLIENT = Client(
    os.environ["CLUSTER_URL"],
    headers={"Holdfast-Errors": "json"},
    httpx_args={"auth": ("ops", os.environ["CLUSTER_SECRET"])},
)


def commit(operation: models.AgentOperation) -> object:
    return apply_transaction.sync(
        client=CLIENT,
        body=models.TransactionRequest(operations=[operation]),
        wait=models.ApplyTransactionWait.CHECKPOINTED,
        timeout="60s",
    )


def create_volume(agent: str) -> None:
    owner = models.ReservationInfo(type_=models.ReservationType.DYNAMIC, role=ROLE, principal="ops")
    disk = models.Resource(
        name="disk", type_=models.ValueType.SCALAR, scalar=models.Scalar(16), reservations=[owner]
    )
    reserve = models.AgentOperation(
        agent_id=agent, type_=models.AgentOperationType.RESERVE, reserve=models.ResourceList([disk])
    )
    assert isinstance(result := commit(reserve), models.ApplyTransactionResult), result
    [reservation] = list_reservations.sync(client=CLIENT, role=ROLE)
    assert reservation.quantities["disk"] == 16, reservation

    disk.disk = models.DiskInfo(
        persistence=models.Persistence(id="orders", principal="ops"),
        volume=models.VolumeMount(container_path="data", mode=models.VolumeMode.RW),
    )
    create = models.AgentOperation(
        agent_id=agent, type_=models.AgentOperationType.CREATE, create=models.VolumeList([disk])
    )
    assert isinstance(result := commit(create), models.ApplyTransactionResult), result
    [volume] = list_volumes.sync(client=CLIENT, role=ROLE)
    assert (volume.id, volume.size, volume.confirmed) == ("orders", 16, True), volume
    assert isinstance(result := commit(create), models.ErrorBody), result
    assert result.reason == "VOLUME_EXISTS", result


def create_service(name: str) -> None:
    definition = models.ServiceDefinition(
        name=name,
        role=ROLE,
        command="exec sleep 3600",
        resources=models.ServiceResources(cpus=0.1, mem="32MiB"),
        volumes=[models.ServiceVolume(name="data", size="16MiB")],
    )
    applied = apply_service.sync(client=CLIENT, body=definition)
    assert applied.change == models.ServiceChange.CREATED, applied
    stored = get_service.sync(name, client=CLIENT).definition
    assert apply_service.sync(client=CLIENT, body=stored).change == models.ServiceChange.UNCHANGED
    assert delete_service.sync(name, client=CLIENT).change == models.ServiceChange.DELETED


create_volume(list_agents.sync(client=CLIENT, connected=True)[0].id)
create_service("generated")
print("generated client: reserved, created a volume and applied a service")
