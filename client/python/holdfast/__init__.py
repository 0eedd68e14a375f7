"""A client of the Holdfast API. It follows the leader, and executes no call twice.

The modules, lowest first:

- `errors`, `schema`: the exceptions, and the types of the JSON bodies
- `_config`: the command line's contexts and environment variables
- `_leader`: leader discovery and retries
- `_events`: the event stream that resumes
- `_client`: the blocking interface
"""

from . import schema
from ._client import Cache, Client, Watch
from .errors import ConfigError, Error, Failed, OutcomeUnknown, Refused, Unavailable, WaitTimeout

__version__ = "0.7.0"

__all__ = [
    "Cache",
    "Client",
    "ConfigError",
    "Error",
    "Failed",
    "OutcomeUnknown",
    "Refused",
    "Unavailable",
    "WaitTimeout",
    "Watch",
    "schema",
]
