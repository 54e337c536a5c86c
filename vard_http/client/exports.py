"""This module lists the names that the package `vard_http.client` exports."""

from vard_http.client.errors import ApiError as ApiError
from vard_http.client.errors import ClientError as ClientError
from vard_http.client.errors import ClusterUnavailable as ClusterUnavailable
from vard_http.client.errors import CompareFailed as CompareFailed
from vard_http.client.errors import DirectoryNotEmpty as DirectoryNotEmpty
from vard_http.client.errors import EtcdError as EtcdError
from vard_http.client.errors import EventIndexCleared as EventIndexCleared
from vard_http.client.errors import InvalidAnswer as InvalidAnswer
from vard_http.client.errors import InvalidRequest as InvalidRequest
from vard_http.client.errors import KeyNotFound as KeyNotFound
from vard_http.client.errors import NodeExists as NodeExists
from vard_http.client.errors import NotDirectory as NotDirectory
from vard_http.client.errors import NotFile as NotFile
from vard_http.client.errors import NotHeld as NotHeld
from vard_http.client.errors import OutcomeUnknown as OutcomeUnknown
from vard_http.client.errors import RaftInternal as RaftInternal
from vard_http.client.errors import RootReadOnly as RootReadOnly
from vard_http.client.errors import Unauthorized as Unauthorized
from vard_http.client.model import Health as Health
from vard_http.client.model import Member as Member
from vard_http.client.model import Node as Node
from vard_http.client.model import Response as Response
from vard_http.client.model import Result as Result
from vard_http.client.model import Role as Role
from vard_http.client.model import User as User
from vard_http.client.model import Version as Version
from vard_http.client.operations import AsyncClient as AsyncClient
from vard_http.client.operations import Client as Client
from vard_http.client.recipes.locks import AsyncElection as AsyncElection
from vard_http.client.recipes.locks import AsyncLock as AsyncLock
from vard_http.client.recipes.locks import Election as Election
from vard_http.client.recipes.locks import Lock as Lock
from vard_http.client.recipes.queueing import Leader as Leader
from vard_http.client.runtime.streams import AsyncWatch as AsyncWatch
from vard_http.client.runtime.streams import Watch as Watch
from vard_http.client.watching import Item as Item
from vard_http.client.watching import Resync as Resync
from vard_http.dial.tls import Tls as Tls

# isort: split
# `import vard_http.client` has always made these modules available as attributes.
from vard_http.client.legacy import asking as asking
from vard_http.client.legacy import faces as faces
from vard_http.client.legacy import living as living
from vard_http.client.legacy import space as space
