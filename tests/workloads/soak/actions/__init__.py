"""The kinds of steps: the manual's jobs and the faults, one module for each subject."""

from . import agents, disks, faults, keys, masters, policies, restores, services, volumes
from .step import KINDS, Skipped, Step

__all__ = [
    "KINDS",
    "Skipped",
    "Step",
    "agents",
    "disks",
    "faults",
    "keys",
    "masters",
    "policies",
    "restores",
    "services",
    "volumes",
]
